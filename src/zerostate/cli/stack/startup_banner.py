"""What ``zerostate up`` says: where the stack is, who can reach it, and how to try it out."""

import logging
import shlex
import ssl
import sys
from collections.abc import Iterable, Iterator, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from zerostate.cli.options import DEFAULT_OTLP_URL, DEFAULT_UI_URL
from zerostate.cli.output import print_text
from zerostate.cli.text import columns
from zerostate.stack.access.variables import TOKEN_VARIABLE
from zerostate.stack.config.settings import StackConfig, StackUrls
from zerostate.stack.config.store_address import StoreAddress
from zerostate.stack.server.port_info import Port, Protection
from zerostate.units import NS_PER_S

_log: Final = logging.getLogger(__name__)

PLACEHOLDER: Final = "TOKEN"
"""Stands for a token where nobody shall read one."""

_WHO: Final[Mapping[Protection, str]] = {
    "none": "open to everybody",
    "token": "with a token that may write",
    "certificate": "with a client certificate",
    "bearertokenauth": "with a token of the file's bearertokenauth",
}


def report_ready(
    settings: StackConfig, named_dir: Path | None, urls: StackUrls, *, json_logs: bool
) -> None:
    """Say where the stack is and who can reach it; `named_dir` is what ``--data`` names."""
    shows_token = sys.stdout.isatty() and not json_logs
    about_access = exposure_lines(urls, named_dir, shows_token=shows_token)
    place = settings.store or settings.data_dir
    if json_logs:
        facts = {
            "ui": urls.ui,
            "otlp_http": urls.otlp_http,
            "otlp_grpc": urls.otlp_grpc,
            "data": str(place),
            "retention": urls.retention,
            "access": [line.strip() for line in about_access],
        }
        _log.info("ready", extra=facts)
        return
    token = urls.token if shows_token and urls.token else PLACEHOLDER
    lines = ready_lines(urls, place, about_access, token)
    print_text(lines)


def doctor_command(urls: StackUrls, token: str = PLACEHOLDER) -> str:
    """Return a call of ``zerostate doctor`` with all that this stack asks for.

    Args:
        urls: Where the stack is, and how its ports are protected.
        token: The one to show to the stack.
    """
    command = "zerostate doctor"
    sending = urls.otlp_http or urls.otlp_grpc
    variables = []
    if (urls.otlp_http, urls.ui) != (DEFAULT_OTLP_URL, DEFAULT_UI_URL):
        variables.append(f"OTEL_EXPORTER_OTLP_ENDPOINT={sending}")
        if not urls.otlp_http:
            variables.append("OTEL_EXPORTER_OTLP_PROTOCOL=grpc")
        command += f" --url {urls.ui}"
    if receiver := _port(urls, sending):
        variables += _for_receiver(receiver, token)
    page = _port(urls, urls.ui)
    if page and page.protection == "token":
        variables.append(f"{TOKEN_VARIABLE}={token}")
    return " ".join([*variables, command])


def ready_lines(
    urls: StackUrls,
    place: Path | StoreAddress,
    about_access: Iterable[str] = (),
    token: str = PLACEHOLDER,
) -> list[str]:
    """Return what a person who has just started a stack needs to know."""
    places = [
        f"{url} (OTLP over {protocol})"
        for url, protocol in ((urls.otlp_http, "HTTP"), (urls.otlp_grpc, "gRPC"))
        if url
    ]
    return [
        f"Look at traces   {urls.ui}",
        f"Send traces to   {places[0]}",
        *(f"                 {one}" for one in places[1:]),
        f"Traces are in    {place}",
        *_since(urls.oldest_ns),
        *([f"Retention        {urls.retention}"] if urls.retention else []),
        f"Try it out       {doctor_command(urls, token)}",
        *about_access,
        "Ctrl-C stops the stack.",
    ]


def exposure_lines(
    urls: StackUrls, data_dir: Path | None, *, shows_token: bool
) -> list[str]:
    """Return lines about ports that other machines can reach, and about tokens.

    Args:
        urls: Of the stack.
        data_dir: The data directory, if commands need it as an option.
        shows_token: Whether only a person sees the lines. Tokens do not belong in a log.
    """
    exposed = [one for one in urls.ports if one.is_exposed]
    lines = []
    if exposed:
        here = urlsplit(urls.ui).hostname
        lines.append("Other machines can reach")
        lines += [f"  {line}" for line in columns(map(_row, exposed))]
        if here in {"127.0.0.1", "::1"}:
            lines.append(
                f"  They use this machine's name or address instead of {here}."
            )
    return [*lines, *_advice(urls, exposed, data_dir, shows_token=shows_token)]


def _port(urls: StackUrls, address: str) -> Port | None:
    number = urlsplit(address if "://" in address else f"//{address}").port
    return next((one for one in urls.ports if one.number == number), None)


def _for_receiver(port: Port, token: str) -> Iterator[str]:
    if port.protection in {"token", "bearertokenauth"}:
        shown = token if port.protection == "token" else PLACEHOLDER
        yield f"OTEL_EXPORTER_OTLP_HEADERS=Authorization=Bearer%20{shown}"
    if port.tls is None:
        return
    if _vouches_for_itself(port.tls.cert_file):
        path = shlex.quote(str(port.tls.cert_file.absolute()))
        yield f"OTEL_EXPORTER_OTLP_CERTIFICATE={path}"
    if port.tls.client_ca_file is not None:
        yield "OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE=CERTIFICATE"
        yield "OTEL_EXPORTER_OTLP_CLIENT_KEY=KEY"


def _vouches_for_itself(certificate: Path) -> bool:
    """Return whether no authority has signed a certificate, so that clients must know it."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.load_verify_locations(certificate)
    return any(one["subject"] == one["issuer"] for one in context.get_ca_certs())


def _since(oldest_ns: int) -> list[str]:
    if not oldest_ns:
        return []
    oldest = datetime.fromtimestamp(oldest_ns // NS_PER_S, UTC).astimezone()
    return [f"                 They go back to {oldest:%Y-%m-%d %H:%M}."]


def _row(port: Port) -> tuple[str, ...]:
    who = _WHO[port.protection]
    if port.option == "--ui":
        who = who.replace("write", "read")
    address = f"[{port.host}]" if ":" in port.host else port.host
    encrypted = "encrypted" if port.tls else "not encrypted"
    return port.purpose, f"{address}:{port.number}", who, encrypted


def _advice(
    urls: StackUrls, exposed: list[Port], data_dir: Path | None, *, shows_token: bool
) -> Iterator[str]:
    if urls.token is not None and shows_token:
        yield f"Token            {urls.token}"
        yield "                 It may read and write until the stack stops."
    if urls.token is not None and not urls.has_lasting_tokens:
        where = f" --data {shlex.quote(str(data_dir))}" if data_dir else ""
        yield f"Lasting tokens   zerostate token add NAME --read{where}"
        yield f"                 zerostate token add NAME --write{where}"
    if any(one.protection == "none" for one in exposed):
        yield "Open ports take spans from anybody. Without --open-otlp, they ask for a token."
    if any(one.tls is None for one in exposed):
        yield "Tokens and traces can be read on their way. --tls-cert and --tls-key encrypt them."
