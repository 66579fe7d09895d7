"""HTTP client for the stack's query API, with TLS and token support."""

import asyncio
import json
import os
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, final
from urllib.parse import parse_qs, urlsplit

from zerostate._base.backoff import Backoff
from zerostate._base.url_credentials import (
    TOKEN_HEADER,
    credential_headers,
    without_credentials,
)
from zerostate.cli.failures import one_line
from zerostate.cli.options import DEFAULT_UI_URL
from zerostate.cli.output import print_notes
from zerostate.cli.responses import parse_optional, parse_response
from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    QueryError,
    TraceNotFoundError,
)
from zerostate.ids import parse_trace_prefix
from zerostate.stack.access.local_token import find_local_token
from zerostate.stack.access.variables import TOKEN_VARIABLE
from zerostate.stack.api.native.schemas import LedgerCounts, Links
from zerostate.stack.server.public_url import possible_prefixes
from zerostate.verification.traces import Trace, parse_trace

if TYPE_CHECKING:
    import ssl

    import httpx

TIMEOUT_S: Final = 10.0

SEARCH_TIMEOUT_S: Final = 40.0
"""Timeout for searches. The stack stops a search after 30 s and returns partial results."""

MAX_RESPONSE_BYTES: Final = 64 << 20
"""Maximum response size, enough for about 100,000 spans."""

INITIAL_BACKOFF_S: Final = 0.03

MAX_BACKOFF_S: Final = 0.5

CA_FILE_VARIABLES: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
)
"""Environment variables for the CA file, shared with the OTLP exporters."""

_TRACE_LINK: Final = re.compile(
    r"(?:[^?#]*/(?:trace|job)/)?(?:0x)?(?P<id>[0-9a-fA-F]{1,32})/?(?:[?#].*)?"
)
"""A link to the page of a trace or job, or its end from the id onwards."""

_PERMISSIONS: Final = (
    ("/api/zs/delete", "delete"),
    ("/api/zs/triage", "triage"),
    ("/api/zs/destinations/", "notify"),
)
"""The permissions other than read, by the start of the path."""

_LOCAL_REMEDY: Final = (
    f"run the command as the stack's user on its machine, without {TOKEN_VARIABLE}, or "
)

_BAD_REQUEST: Final = 400
_UNAUTHORIZED: Final = 401
_FORBIDDEN: Final = 403
_NOT_FOUND: Final = 404
_OK: Final = 200


@dataclass(frozen=True, slots=True)
class LinkedTrace:
    trace_id: str
    root: str
    """Name of the linked trace's root span."""
    service: str
    span_names: tuple[str, ...]


@final
class QueryClient:
    def __init__(self, client: "httpx.AsyncClient", base_url: str) -> None:
        self._client = client
        self.base_url: Final = base_url
        """URL of the web UI, without credentials."""
        self.warning = ""
        """The stack's latest warning that stored files are damaged, if any."""

    async def request(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        max_bytes: int = MAX_RESPONSE_BYTES,
        content: str | None = None,
        timeout_s: float = SEARCH_TIMEOUT_S,
        headers: Mapping[str, str] | None = None,
    ) -> object:
        """Send a GET request, or a POST with `content`, and return the decoded JSON.

        Raises:
            InvalidQueryError: The stack rejected the parameters.
            TraceNotFoundError: The requested trace does not exist.
            QueryError: The stack is unreachable or the response is invalid.
        """
        status, body = await self._get(
            path, params, max_bytes, timeout_s, content, headers=headers
        )
        if status == _BAD_REQUEST:
            message = _api_error(body) or body[:1000].decode("utf-8", "replace")
            raise InvalidQueryError(message)
        if status == _NOT_FOUND and (problem := _api_error(body)) is not None:
            raise TraceNotFoundError(problem)
        needed = (name for start, name in _PERMISSIONS if path.startswith(start))
        return self._document(status, body, next(needed, "read"))

    async def trace(self, trace_id: str, *, with_running: bool = False) -> Trace:
        """Fetch a trace by its id or a unique id prefix.

        `with_running` includes the spans that have not finished.

        Raises:
            TraceNotFoundError: No such trace is stored.
            InvalidQueryError: The prefix is ambiguous; lists the candidates.
            QueryError: The stack is unreachable or the response is invalid.
        """
        status, body = await self._get(
            f"/api/v3/traces/{trace_id}", {"running": "true"} if with_running else None
        )
        if status == _NOT_FOUND and _api_error(body) is not None:
            raise TraceNotFoundError(self._no_trace(trace_id))
        if status == _BAD_REQUEST and (message := _api_error(body)) is not None:
            raise InvalidQueryError(message)
        trace = parse_trace(self._document(status, body), trace_id)
        if not trace.spans:
            raise TraceNotFoundError(self._no_trace(trace_id))
        return trace

    async def linked_traces(self, trace_id: str) -> tuple[LinkedTrace, ...]:
        """Return the distinct traces that link to, or are linked from, the given trace."""
        status, body = await self._get(f"/api/zs/links/{trace_id}")
        return (
            () if status == _NOT_FOUND else _parse_links(self._document(status, body))
        )

    async def losses(self) -> list[str]:
        """Describe the span losses that the stack has counted since it started.

        The list is empty if there are none or the backend does not count them.
        """
        status, body = await self._get("/api/zs/ledger")
        return [] if status == _NOT_FOUND else _losses(self._document(status, body))

    async def wait_for_trace(
        self, trace_id: str, *, timeout_s: float
    ) -> tuple[Trace | None, bool]:
        """Poll until the trace has a root and no missing parents, or `timeout_s` expires.

        Returns:
            The last version of the trace (None if no span arrived), and whether it is
                complete.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        trace: Trace | None = None
        while True:
            try:
                trace = await self.trace(trace_id)
            except TraceNotFoundError:
                trace = None
            if trace is not None and trace.roots() and not trace.missing_parents():
                return trace, True
            backoff_s = backoff.next_s()
            if loop.time() + backoff_s > deadline:
                return trace, False
            await asyncio.sleep(backoff_s)

    def trace_url(self, trace_id: str) -> str:
        return f"{self.base_url}/trace/{trace_id}"

    async def _get(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        max_bytes: int = MAX_RESPONSE_BYTES,
        timeout_s: float = TIMEOUT_S,
        content: str | None = None,
        *,
        headers: Mapping[str, str] | None = None,
    ) -> tuple[int, bytes]:
        import httpx  # noqa: PLC0415  # would add 0.25 s to --help

        stream = self._client.stream(
            "GET" if content is None else "POST",
            path,
            params=params,
            content=content,
            headers=headers,
            timeout=timeout_s,
        )
        try:
            async with stream as response:
                body = await _read_bounded(response, max_bytes)
        except (httpx.ConnectError, httpx.ConnectTimeout) as exc:
            raise connection_error(
                self.base_url,
                exc,
                f"cannot connect to a tracing stack at {self.base_url}",
            ) from exc
        except httpx.HTTPError as exc:
            reason = str(exc) or type(exc).__name__
            if isinstance(exc, httpx.RemoteProtocolError) and self.base_url.startswith(
                "http:"
            ):
                reason += " If the stack uses TLS, the URL must start with https://"
            raise QueryError(f"request to {self.base_url} failed: {reason}") from exc
        challenge = response.headers.get("WWW-Authenticate", "").lower()
        if response.status_code == _UNAUTHORIZED and challenge.startswith("basic"):
            raise self._password_error()
        warning = one_line(response.headers.get("ZeroState-Partial", ""))
        if warning and warning != self.warning:
            self.warning = warning
            print_notes([f"warning: {warning}"])
        return response.status_code, body

    def _password_error(self) -> InvalidQueryError:
        proxy = f"the proxy at {self.base_url}"
        if self._client.headers.get("Authorization", "").startswith("Basic "):
            return InvalidQueryError(f"{proxy} rejected the user or the password")
        example = self.base_url.replace("://", "://USER:PASSWORD@", 1)
        return InvalidQueryError(
            f"{proxy} requires basic authentication; set ZEROSTATE_URL to {example}"
        )

    def _has_token(self) -> bool:
        headers = self._client.headers
        is_bearer = headers.get("Authorization", "").startswith("Bearer ")
        return is_bearer or TOKEN_HEADER in headers

    def _document(self, status: int, body: bytes, permission: str = "read") -> object:
        if status == _NOT_FOUND:
            raise QueryError(
                f"{self.base_url} does not serve the query API; use the web UI URL that "
                "the stack printed"
            )
        if status == _UNAUTHORIZED and b" expired at " not in body:
            problem = "rejected the token" if self._has_token() else "requires a token"
            local = _LOCAL_REMEDY if permission == "delete" else ""
            raise InvalidQueryError(
                f"{self.base_url} {problem}; {local}set {TOKEN_VARIABLE} to a "
                f"{permission} token, created on the stack's machine with "
                f"`zerostate token add NAME --{permission}`"
            )
        detail = one_line(body[:200].decode("utf-8", "replace").strip())
        if status in {_UNAUTHORIZED, _FORBIDDEN}:
            raise InvalidQueryError(f"{self.base_url} denied access: {detail}")
        if status != _OK:
            raise QueryError(f"{self.base_url} returned HTTP {status}: {detail}")
        try:
            document: object = json.loads(body)
        except (RecursionError, ValueError) as exc:
            raise QueryError(f"{self.base_url} is not a tracing stack") from exc
        return document

    def _no_trace(self, trace_id: str) -> str:
        return f"the stack at {self.base_url} has no trace {trace_id}"


def trace_prefix(trace_id: str) -> str:
    """Normalise a trace id or id prefix, or extract it from a link to the web UI.

    Only the id of a link is used: its host and token do not select the stack.

    Raises:
        InvalidQueryError: `trace_id` is none of these.
    """
    link = _TRACE_LINK.fullmatch(trace_id.strip())
    try:
        return parse_trace_prefix(link["id"] if link else trace_id)
    except ValueError as exc:
        message = str(exc)
        if trace_id.startswith("task-"):
            message += "; zerostate task result --details shows the trace of a task"
        raise InvalidQueryError(message) from exc


@asynccontextmanager
async def open_query(url: str, *, deletes: bool = False) -> AsyncIterator[QueryClient]:
    """Open a client for the stack whose web UI is at `url`.

    The scheme defaults to ``http://``. A token is read from ``?token=`` or the
    environment. Without one, a client that `deletes` uses that of the user's own stack.
    Proxies are never used.

    Raises:
        ConfigError: `url` is not a valid HTTP URL.
    """
    import httpx  # noqa: PLC0415  # would add 0.25 s to --help

    base_urls, headers = _split_token(url, deletes=deletes)
    async with httpx.AsyncClient(
        headers=headers,
        timeout=TIMEOUT_S,
        verify=ssl_context_for(base_urls[0]),
        # A proxy cannot reach this machine's loopback interface.
        trust_env=False,
    ) as client:
        base_url = await _find_base_url(client, base_urls)
        client.base_url = httpx.URL(base_url)
        yield QueryClient(client, base_url)


async def _find_base_url(client: "httpx.AsyncClient", candidates: list[str]) -> str:
    """Return the first candidate that serves the API. A single one needs no request."""
    import httpx  # noqa: PLC0415  # would add 0.25 s to --help

    if len(candidates) == 1:
        return candidates[0]
    denied = ""
    for base_url in candidates:
        try:
            async with client.stream("GET", f"{base_url}/api/zs/about") as response:
                body = await _read_bounded(response, MAX_RESPONSE_BYTES)
        except httpx.HTTPError:
            return denied or base_url  # The command's request reports a failure.
        if response.status_code == _FORBIDDEN and b"lacks the read permission" in body:
            # Such a token is denied on any path, so the shortest one is the stack's root.
            denied = base_url
        elif response.status_code != _NOT_FOUND:
            return denied or base_url
    return denied or candidates[-1]


def ssl_context_for(
    url: str, environ: Mapping[str, str] = os.environ
) -> "ssl.SSLContext | bool":
    """Return httpx's ``verify`` argument: the system CAs plus the configured CA file.

    Raises:
        ConfigError: The CA file is unreadable or invalid.
    """
    if not url.startswith("https:"):
        # Plain HTTP needs no CAs, and loading them is slow.
        return False
    import ssl  # noqa: PLC0415  # see above

    context = ssl.create_default_context()
    for variable in CA_FILE_VARIABLES:
        if path := environ.get(variable, "").strip():
            try:
                context.load_verify_locations(path)
            except OSError as error:
                reason = error.strerror or "contains no PEM certificate"
                raise ConfigError(f"{variable}: {path}: {reason}") from error
            break
    return context


def connection_error(url: str, error: Exception, message: str) -> QueryError:
    """Build a connection error with `message`, or a specific error for an untrusted certificate."""
    # httpx exposes only the text of OpenSSL's error.
    if "CERTIFICATE_VERIFY_FAILED" not in str(error):
        return QueryError(message)
    reason = str(error).partition("verify failed: ")[2].partition(" (")[0]
    return QueryError(
        f"the certificate of {url} is not trusted ({reason or error}); "
        f"set {CA_FILE_VARIABLES[-1]} to the CA certificate that signed it"
    ).with_hint(
        "a self-signed certificate is its own CA: copy the stack's --tls-cert file (not"
        " the key) and set the variable to the copy"
    )


def _split_token(url: str, *, deletes: bool) -> tuple[list[str], Mapping[str, str]]:
    problem = f"--url: expected a URL such as {DEFAULT_UI_URL}, got {without_credentials(url)[:200]!r}"
    if "@" in url:
        problem += "; percent-encode any /, ? or # in its password"
    url = url if "://" in url else f"http://{url}"
    try:
        parts = urlsplit(url)
        _ = parts.port
    except ValueError:
        # The cause may quote the start of a password as the port.
        raise ConfigError(problem) from None
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise ConfigError(problem)
    token = parse_qs(parts.query).get("token", [""])[0]
    token = token or os.environ.get(TOKEN_VARIABLE, "").strip()
    origin = f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}"
    if deletes and not token and (local := find_local_token(origin)):
        token, origin = local
    base_urls = [origin + prefix for prefix in possible_prefixes(parts.path)]
    return base_urls, credential_headers(url, token)


async def _read_bounded(response: "httpx.Response", max_bytes: int) -> bytes:
    body = bytearray()
    async for chunk in response.aiter_bytes():
        body += chunk
        if len(body) > max_bytes:
            raise QueryError(f"the response exceeds {max_bytes >> 20} MiB")
    return bytes(body)


def _api_error(body: bytes) -> str | None:
    """Extract the message of a query API error; return None for any other body."""
    try:
        response = json.loads(body)
    except (RecursionError, ValueError):
        return None
    match response:
        case {"error": {**error}}:
            return str(error.get("message"))
        case {"errors": [{"msg": str(message)}, *_]}:
            return message
    return None


def _losses(response: object) -> list[str]:
    ledger = parse_optional(LedgerCounts, response)
    if ledger is None:
        return []
    failed = ledger["store"].get("failedWrites")
    lost = [f"{failed} disk writes failed"] if failed else []
    for counts, label in (
        (ledger["droppedSpans"], "spans dropped"),
        (ledger["refusedRequests"], "requests rejected"),
    ):
        if counts:
            reasons = ", ".join(f"{reason} {count}" for reason, count in counts.items())
            lost.append(f"{label}: {one_line(reasons)}")
    return lost


def _parse_links(response: object) -> tuple[LinkedTrace, ...]:
    merged: dict[str, LinkedTrace] = {}
    for link in parse_response(Links, response, "a list of links", "stack")["links"]:
        trace_id = link["traceId"]
        known = merged[trace_id].span_names if trace_id in merged else ()
        names = tuple(dict.fromkeys([*known, *link["spanNames"]]))
        merged[trace_id] = LinkedTrace(
            trace_id,
            link.get("title", link["rootOperationName"]),
            link["rootServiceName"],
            names,
        )
    return tuple(merged.values())
