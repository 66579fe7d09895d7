"""The lookup of a stack's OTLP/HTTP receiver through its web UI."""

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from urllib.parse import urlsplit

from zerostate._base.loopback import is_loopback
from zerostate.cli.output import print_notes
from zerostate.cli.query import open_query
from zerostate.cli.responses import parse_optional
from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    QueryError,
    TraceNotFoundError,
)
from zerostate.stack.access.variables import TOKEN_VARIABLE
from zerostate.stack.api.native.schemas import About


def discover_receiver(url: str) -> str:
    """Look up the OTLP/HTTP endpoint of the stack whose web UI is at `url`.

    Raises:
        ConfigError: `url` is invalid.
        InvalidQueryError: The stack requires a read token.
        QueryError: The stack is unreachable or has no OTLP/HTTP receiver.
    """

    async def look_up() -> str:
        async with open_query(url) as query:
            try:
                about = parse_optional(About, await query.request("/api/zs/about"))
            except TraceNotFoundError:
                about = None
            except InvalidQueryError as error:
                raise InvalidQueryError(
                    f"cannot look up the OTLP receiver: {str(error).rstrip('.')}. "
                    "Alternatively, specify the receiver with --endpoint"
                ) from error
            receiver = receiver_from_about(about, query.base_url)
            if about and _is_remapped(about, query.base_url):
                print_notes(
                    [f"sending to {receiver}; if ports are remapped, use --endpoint"]
                )
            return receiver

    return asyncio.run(look_up())


def query_url_of(endpoint: str, url: str, claimed_url: Callable[[], str]) -> str:
    """Return the URL of the web UI of the stack that receives at `endpoint`, or "".

    The candidate is `url`, or else the one that a receiver on loopback claims. It must
    name the same receiver, because it may belong to another stack.
    """

    async def receiver_of(candidate: str) -> str:
        async with open_query(candidate) as query:
            about = parse_optional(About, await query.request("/api/zs/about"))
            return receiver_from_about(about, query.base_url)

    with suppress(QueryError, ConfigError, ValueError):
        address = _address(endpoint)
        # The token must not go to an address that a server has chosen.
        if not url and address[0] == "localhost" and not os.environ.get(TOKEN_VARIABLE):
            claim = claimed_url()
            url = claim if claim and _address(claim)[0] == "localhost" else ""
        if url and _address(asyncio.run(receiver_of(url))) == address:
            return url
    return ""


def _address(url: str) -> tuple[str, int | None]:
    parts = urlsplit(url if "://" in url else f"//{url}")
    host = parts.hostname or ""
    return "localhost" if is_loopback(host) else host, parts.port


def _is_remapped(about: About, ui_url: str) -> bool:
    """Return whether the UI is reached on a port that the stack does not listen on."""
    numbers = {port["number"] for port in about.get("ports", ())}
    return bool(numbers) and urlsplit(ui_url).port not in numbers


def receiver_from_about(about: About | None, ui_url: str) -> str:
    """Return the receiver URL from an ``/api/zs/about`` response, or raise `QueryError`."""
    if about and (endpoint := about["otlpHttp"]):
        host = urlsplit(ui_url).hostname or ""
        if is_loopback(host):
            return endpoint
        # The stack does not know its externally visible host name.
        reported = urlsplit(endpoint)
        return f"{reported.scheme}://{f'[{host}]' if ':' in host else host}:{reported.port}"
    raise QueryError(f"the stack at {ui_url} has no OTLP/HTTP receiver; use --endpoint")
