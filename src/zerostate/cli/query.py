"""Asks a tracing stack's query API, which may be encrypted and ask for a token."""

import asyncio
import json
import os
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, final
from urllib.parse import parse_qs, urlsplit

from zerostate.cli.failures import one_line
from zerostate.cli.options import DEFAULT_UI_URL
from zerostate.cli.output import print_notes
from zerostate.errors import (
    ConfigError,
    InvalidQueryError,
    QueryError,
    TraceNotFoundError,
)
from zerostate.ids import parse_trace_prefix
from zerostate.stack.access.variables import TOKEN_VARIABLE
from zerostate.verification.traces import Trace, parse_trace

if TYPE_CHECKING:
    import ssl

    import httpx

TIMEOUT_S: Final = 10.0
"""Longest wait for one answer, in seconds."""

SEARCH_TIMEOUT_S: Final = 40.0
"""Longest wait for a question about many traces, in seconds: the stack itself ends a
search after 30 s and answers what it has found."""

MAX_ANSWER_BYTES: Final = 64 << 20
"""Largest answer read, in bytes: some 100,000 spans."""

FIRST_PAUSE_S: Final = 0.03
"""Pause after the first look for a whole trace, in seconds; doubled each time."""

MAX_PAUSE_S: Final = 0.5
"""Longest pause between two looks, in seconds."""

AUTHORITY_VARIABLES: Final = (
    "OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE",
    "OTEL_EXPORTER_OTLP_CERTIFICATE",
)
"""Name the file with the authority that signed the stack's certificate. The same as for
sending, because all ports of a stack may have one certificate."""

_BAD_REQUEST: Final = 400
_UNAUTHORIZED: Final = 401
_FORBIDDEN: Final = 403
_NOT_FOUND: Final = 404
_OK: Final = 200


@dataclass(frozen=True, slots=True)
class LinkedTrace:
    """Another trace that points to this one, or that this one points to."""

    trace_id: str
    root: str
    """Name of its root span."""
    service: str
    span_names: tuple[str, ...]


@final
class QueryClient:
    """One stack's query API. Use `open_query`."""

    def __init__(self, client: "httpx.AsyncClient", base_url: str) -> None:
        self._client = client
        self.base_url: Final = base_url
        """Address of the stack's page, without a token."""
        self.warning = ""
        """The stack's latest warning that stored files are damaged, if any."""

    async def ask(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        *,
        max_bytes: int = MAX_ANSWER_BYTES,
        content: str | None = None,
        timeout_s: float = SEARCH_TIMEOUT_S,
    ) -> object:
        """Return what the API answers, as JSON has it.

        With `content`, that is sent to it by POST.

        Raises:
            InvalidQueryError: It does not take the parameters; says why.
            TraceNotFoundError: The trace that was asked for is not there.
            QueryError: No stack answers there, or not as one.
        """
        status, body = await self._get(path, params, max_bytes, timeout_s, content)
        if status == _BAD_REQUEST:
            refusal = _api_error(body) or body[:1000].decode("utf-8", "replace")
            raise InvalidQueryError(refusal)
        if status == _NOT_FOUND and (problem := _api_error(body)) is not None:
            raise TraceNotFoundError(problem)
        return self._document(status, body)

    async def trace(self, trace_id: str) -> Trace:
        """Return a stored trace.

        Args:
            trace_id: Its id, or as many of its first digits as identify it.

        Raises:
            TraceNotFoundError: The stack has no span of it.
            InvalidQueryError: Several traces begin so; names them.
            QueryError: No stack answers there, or not as one.
        """
        status, body = await self._get(f"/api/v3/traces/{trace_id}")
        if status == _NOT_FOUND and _api_error(body) is not None:
            raise TraceNotFoundError(self._no_trace(trace_id))
        if status == _BAD_REQUEST and (refusal := _api_error(body)) is not None:
            raise InvalidQueryError(refusal)
        trace = parse_trace(self._document(status, body), trace_id)
        if not trace.spans:
            raise TraceNotFoundError(self._no_trace(trace_id))
        return trace

    async def linked_traces(self, trace_id: str) -> tuple[LinkedTrace, ...]:
        """Return the traces linked with this one, in either direction, each once."""
        status, body = await self._get(f"/api/zs/links/{trace_id}")
        return (
            () if status == _NOT_FOUND else _parse_links(self._document(status, body))
        )

    async def losses(self) -> list[str]:
        """Return what the stack's counters say of lost spans since it started, in words.

        Empty when there are none, or when the stack does not count them.

        Raises:
            QueryError: The stack does not answer.
        """
        status, body = await self._get("/api/zs/ledger")
        return [] if status == _NOT_FOUND else _losses(self._document(status, body))

    async def whole_trace(
        self, trace_id: str, *, timeout_s: float
    ) -> tuple[Trace | None, bool]:
        """Look until the trace has a root and no parent is missing, or time is up.

        Returns:
            The trace as last seen (None: no span came), and whether it is whole.

        Raises:
            QueryError: The stack does not answer.
        """
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout_s
        pause_s = FIRST_PAUSE_S
        trace: Trace | None = None
        while True:
            try:
                trace = await self.trace(trace_id)
            except TraceNotFoundError:
                trace = None
            if trace is not None and trace.roots() and not trace.missing_parents():
                return trace, True
            if loop.time() + pause_s > deadline:
                return trace, False
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, MAX_PAUSE_S)

    def page_url(self, trace_id: str) -> str:
        """Return the address of the page that shows the trace."""
        return f"{self.base_url}/trace/{trace_id}"

    async def _get(
        self,
        path: str,
        params: Mapping[str, str] | None = None,
        max_bytes: int = MAX_ANSWER_BYTES,
        timeout_s: float = TIMEOUT_S,
        content: str | None = None,
    ) -> tuple[int, bytes]:
        import httpx  # noqa: PLC0415  # a quarter of a second; not for --help

        asking = self._client.stream(
            "GET" if content is None else "POST",
            path,
            params=params,
            content=content,
            timeout=timeout_s,
        )
        try:
            async with asking as response:
                body = await _read_bounded(response, max_bytes)
        except (httpx.ConnectError, httpx.ConnectTimeout) as exc:
            raise connection_error(
                self.base_url, exc, f"no tracing stack answers at {self.base_url}"
            ) from exc
        except httpx.HTTPError as exc:
            reason = str(exc) or type(exc).__name__
            if isinstance(exc, httpx.RemoteProtocolError) and self.base_url.startswith(
                "http:"
            ):
                reason += " If the stack is encrypted, its address begins with https://"
            raise QueryError(f"{self.base_url} does not answer: {reason}") from exc
        warning = one_line(response.headers.get("ZeroState-Partial", ""))
        if warning and warning != self.warning:
            self.warning = warning
            print_notes([f"warning: {warning}"])
        return response.status_code, body

    def _document(self, status: int, body: bytes) -> object:
        if status == _NOT_FOUND:
            raise QueryError(
                f"{self.base_url} is no query API: name the page's address, as the "
                "stack printed it"
            )
        if status == _UNAUTHORIZED:
            raise InvalidQueryError(
                f"{self.base_url} needs a token: set {TOKEN_VARIABLE} to one that may read; "
                "`zerostate token add NAME --read` on the stack's machine makes one"
            )
        said = one_line(body[:200].decode("utf-8", "replace").strip())
        if status == _FORBIDDEN:
            raise InvalidQueryError(f"{self.base_url} refuses: {said}")
        if status != _OK:
            raise QueryError(f"{self.base_url} said {status}: {said}")
        try:
            answer: object = json.loads(body)
        except (RecursionError, ValueError) as exc:
            raise QueryError(f"{self.base_url} is not a tracing stack") from exc
        return answer

    def _no_trace(self, trace_id: str) -> str:
        return f"the stack at {self.base_url} has no trace {trace_id}"


def trace_prefix(trace_id: str) -> str:
    """Return a trace id that a user typed, or its first digits, as the API takes it.

    Raises:
        InvalidQueryError: It is neither.
    """
    try:
        return parse_trace_prefix(trace_id)
    except ValueError as exc:
        hint = "; zerostate task result --details shows the trace of a task"
        raise InvalidQueryError(str(exc) + hint * trace_id.startswith("task-")) from exc


@asynccontextmanager
async def open_query(url: str) -> AsyncIterator[QueryClient]:
    """Give a client of the stack whose page is at `url`.

    Args:
        url: As the stack printed it; ``http://`` may be left out. Where it needs a token,
            that is in the environment, or follows as ``?token=``. Only the loopback or host
            named there is contacted; proxies are not asked.

    Raises:
        ConfigError: `url` is no address of a web page.
    """
    import httpx  # noqa: PLC0415  # a quarter of a second; not for --help

    base_url, headers = _split_token(url)
    async with httpx.AsyncClient(
        base_url=base_url,
        headers=headers,
        timeout=TIMEOUT_S,
        verify=trusting(base_url),
        # A proxy of the environment's does not know our loopback.
        trust_env=False,
    ) as client:
        yield QueryClient(client, base_url)


def token_headers(
    token: str = "", environ: Mapping[str, str] = os.environ
) -> dict[str, str]:
    """Return the headers that show `token`, or else the one in the environment."""
    secret = token or environ.get(TOKEN_VARIABLE, "").strip()
    return {"Authorization": f"Bearer {secret}"} if secret else {}


def trusting(
    url: str, environ: Mapping[str, str] = os.environ
) -> "ssl.SSLContext | bool":
    """Return whom to trust at `url`: the system's authorities, and those of variables.

    Raises:
        ConfigError: A file cannot be read.
    """
    if not url.startswith("https:"):
        # Nobody. Loading the system's authorities takes a while.
        return False
    import ssl  # noqa: PLC0415  # see above

    context = ssl.create_default_context()
    for variable in AUTHORITY_VARIABLES:
        if path := environ.get(variable, "").strip():
            try:
                context.load_verify_locations(path)
            except OSError as error:
                reason = error.strerror or "has no certificate in PEM"
                raise ConfigError(f"{variable}: {path}: {reason}") from error
            break
    return context


def connection_error(url: str, error: Exception, message: str) -> QueryError:
    """Return the error for a failed connection: an untrusted certificate, or `message`."""
    # httpx passes on only the text of OpenSSL's error.
    if "CERTIFICATE_VERIFY_FAILED" not in str(error):
        return QueryError(message)
    reason = str(error).partition("verify failed: ")[2].partition(" (")[0]
    return QueryError(
        f"the certificate of {url} is not trusted ({reason or error}); "
        f"{AUTHORITY_VARIABLES[-1]} names the file with the authority that signed it"
    ).with_hint(
        "a self-signed certificate is its own authority: copy the stack's --tls-cert"
        " file (not the key), and name the copy"
    )


def _split_token(url: str) -> tuple[str, Mapping[str, str]]:
    problem = f"--url: {url[:200]!r} is not a URL like {DEFAULT_UI_URL}"
    try:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        _ = parts.port
    except ValueError as exc:
        raise ConfigError(problem) from exc
    if parts.scheme not in {"http", "https"} or not parts.hostname:
        raise ConfigError(problem)
    token = parse_qs(parts.query).get("token", [""])[0]
    return f"{parts.scheme}://{parts.netloc}", token_headers(token)


async def _read_bounded(response: "httpx.Response", max_bytes: int) -> bytes:
    body = bytearray()
    async for chunk in response.aiter_bytes():
        body += chunk
        if len(body) > max_bytes:
            raise QueryError(f"the answer is larger than {max_bytes >> 20} MiB")
    return bytes(body)


def _api_error(body: bytes) -> str | None:
    """Return what the query API says is wrong; None if it is another server's error."""
    try:
        answer = json.loads(body)
    except (RecursionError, ValueError):
        return None
    match answer:
        case {"error": {**error}}:
            return str(error.get("message"))
        case {"errors": [{"msg": str(message)}, *_]}:
            return message
    return None


def _losses(counters: object) -> list[str]:
    lost = []
    match counters:
        case {"store": {"failedWrites": int(failed)}} if failed:
            lost.append(f"the disk refused {failed} writes")
    for key, what in (
        ("droppedSpans", "spans dropped"),
        ("refusedRequests", "requests refused"),
    ):
        counts = counters.get(key) if isinstance(counters, dict) else None
        if isinstance(counts, dict) and counts:
            reasons = ", ".join(f"{reason} {count}" for reason, count in counts.items())
            lost.append(f"{what}: {one_line(reasons)}")
    return lost


def _parse_links(answer: object) -> tuple[LinkedTrace, ...]:
    match answer:
        case {"links": list(links)}:
            parsed = [_parse_link(each) for each in links]
        case _:
            raise QueryError("the answer is not a list of links")
    merged: dict[str, LinkedTrace] = {}
    for link in parsed:
        first = merged.setdefault(link.trace_id, link)
        names = dict.fromkeys(first.span_names + link.span_names)
        merged[link.trace_id] = LinkedTrace(
            first.trace_id, first.root, first.service, tuple(names)
        )
    return tuple(merged.values())


def _parse_link(raw: object) -> LinkedTrace:
    match raw:
        case {"traceId": str(trace_id), **rest}:
            names = rest.get("spanNames") or []
            if isinstance(names, list):
                root, service = (
                    rest.get("rootOperationName"),
                    rest.get("rootServiceName"),
                )
                return LinkedTrace(
                    trace_id,
                    str(root or ""),
                    str(service or ""),
                    tuple(map(str, names)),
                )
    raise QueryError("the answer is not a list of links")
