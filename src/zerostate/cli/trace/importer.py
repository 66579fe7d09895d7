"""``zerostate trace import``: files with traces, sent to a stack."""

import asyncio
import shlex
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import IO, Final, final
from urllib.parse import urlsplit

import httpx

from zerostate._base.loopback import is_loopback
from zerostate.cli.failures import EXIT_OK, Failure, failure_of, one_line
from zerostate.cli.options import DEFAULT_OTLP_URL
from zerostate.cli.output import print_json, print_lines, print_notes
from zerostate.cli.progress import Progress
from zerostate.cli.query import connection_error, open_query
from zerostate.cli.text import counted
from zerostate.errors import ConfigError, InputFileError, QueryError, TraceNotFoundError
from zerostate.stack.otlp import TraceBatch, read_export_response, read_status
from zerostate.stack.trace_files import Portion, read_trace_file, requests_of
from zerostate.telemetry import TelemetryConfig
from zerostate.telemetry.effective import resolve
from zerostate.telemetry.export.tls import TlsConfig

STANDARD_INPUT: Final = Path("-")

MAX_COUNTED_TRACES: Final = 100_000
"""Traces of a file that are counted; of more, only that there are more."""

_MAX_SHOWN: Final = 3
"""Traces of a file that are named."""

TIMEOUT_S: Final = 60.0
"""Longest wait for one answer, in seconds: the receiver may be busy storing."""

MAX_TRIES: Final = 60
"""How often a request is sent to a receiver that asks for patience."""

MAX_PAUSE_S: Final = 10
"""Longest pause between two tries, in seconds, whatever the receiver asks for."""

_PATH: Final = "/v1/traces"
_OK: Final = 200
_BUSY: Final = (429, 502, 503, 504)
"""What a sender should repeat (OTLP specification, "Retryable Response Codes")."""


@dataclass(slots=True)
class ImportedFile:
    """What came of one file; filled in while it is sent."""

    path: Path
    format: str = ""
    span_count: int = 0
    trace_ids: dict[str, None] = field(default_factory=dict)
    """In order of appearance, at most `MAX_COUNTED_TRACES`."""
    left_out: Counter[tuple[str, str]] = field(default_factory=Counter)
    """By what they were, and why."""
    failure: Failure | None = None

    def add(self, portion: Portion) -> None:
        """Note what was read."""
        self.format = self.format or portion.format
        if portion.left_out or portion.because:
            self.left_out[portion.what, portion.because] += portion.left_out
        for resource in portion.batch.resource_spans:
            for scope in resource.scope_spans:
                for span in scope.spans:
                    if len(self.trace_ids) < MAX_COUNTED_TRACES:
                        self.trace_ids[span.trace_id.hex()] = None

    def as_json(self) -> dict[str, object]:
        """Return what ``--json`` shows of it."""
        found: dict[str, object] = {
            "file": str(self.path),
            "format": self.format,
            "spans": self.span_count,
            "trace_ids": list(self.trace_ids),
            "left_out": [
                {"count": count, "what": what, "because": because}
                for (what, because), count in self.left_out.items()
            ],
        }
        if self.failure is not None:
            found["error"] = self.failure.as_json()
        return found

    def lines(self, url: str = "") -> Iterator[tuple[str, bool]]:
        """Yield what people read, each line with whether it is about an error."""
        if self.failure is None or self.span_count:
            is_more = len(self.trace_ids) == MAX_COUNTED_TRACES
            traces = counted(len(self.trace_ids), "trace") + " or more" * is_more
            known = f" ({self.format})" if self.format else ""
            yield (
                f"{self.path}: {counted(self.span_count, 'span')}, {traces}{known}",
                False,
            )
        for (what, because), count in self.left_out.items():
            yield f"  left out: {counted(count, what)}: {because}", True
        # Without a token, which would be in the terminal then.
        elsewhere = url and f" --url {shlex.quote(url.partition('?')[0])}"
        for trace_id in list(self.trace_ids)[: _MAX_SHOWN if self.span_count else 0]:
            yield f"  zerostate trace show {trace_id}{elsewhere}", False


@final
class SpanSender:
    """One receiver. Use `open_sender`."""

    def __init__(
        self,
        client: httpx.Client,
        url: str,
        pause: Callable[[float], None] = time.sleep,
    ) -> None:
        self._client = client
        self._url = url
        self._pause = pause

    def send(self, request: bytes) -> tuple[int, str]:
        """Send an ``ExportTraceServiceRequest``, again if the receiver is busy.

        Returns:
            How many of its spans were left out by the receiver, and why.

        Raises:
            QueryError: Nobody answers there, or refuses the request.
        """
        tries = 1
        response = self._post(request)
        while response.status_code in _BUSY and tries < MAX_TRIES:
            self._pause(_pause_s(response))
            tries += 1
            response = self._post(request)
        if response.status_code == _OK:
            return read_export_response(response.content)
        said = one_line(read_status(response.content)[:200].strip())
        raise QueryError(f"{self._url} said {response.status_code}: {said}")

    def _post(self, request: bytes) -> httpx.Response:
        headers = {"Content-Type": "application/x-protobuf"}
        try:
            return self._client.post(self._url, content=request, headers=headers)
        except (httpx.ConnectError, httpx.ConnectTimeout) as exc:
            raise connection_error(
                self._url, exc, f"nothing receives spans at {self._url}"
            ) from exc
        except httpx.HTTPError as exc:
            reason = str(exc) or type(exc).__name__
            raise QueryError(f"{self._url} does not answer: {reason}") from exc


@contextmanager
def open_sender(endpoint: str) -> Iterator[SpanSender]:
    """Give a sender to `endpoint`: a base URL or ``host:port``, without ``/v1/traces``.

    Headers and certificates are those of the ``OTEL_EXPORTER_OTLP_*`` variables.

    Raises:
        ConfigError: `endpoint` is not an http or https URL, or a certificate cannot be used.
    """
    url = endpoint if "://" in endpoint else f"http://{endpoint}"
    try:
        parts = urlsplit(url)
        is_url = parts.scheme in {"http", "https"} and bool(parts.hostname)
        _ = parts.port
    except ValueError:
        is_url = False
    if not is_url:
        raise ConfigError(
            f"--endpoint: {endpoint[:200]!r} is not a URL like {DEFAULT_OTLP_URL}"
        )
    base = url.rstrip("/").removesuffix(_PATH)
    sending = resolve(TelemetryConfig(otlp_endpoint=base, protocol="http/protobuf"))
    tls = TlsConfig(
        ca_file=_text(sending.ca_file),
        client_certificate_file=_text(sending.client_certificate_file),
        client_key_file=_text(sending.client_key_file),
    )
    with httpx.Client(
        headers=dict(sending.headers),
        timeout=TIMEOUT_S,
        verify=tls.context() if base.startswith("https:") else False,
        # A proxy of the environment's does not know our loopback.
        trust_env=False,
    ) as client:
        yield SpanSender(client, base + _PATH)


def receiver_of(url: str) -> str:
    """Return where the stack whose page is at `url` receives OTLP over HTTP.

    Raises:
        ConfigError: `url` is no URL.
        InvalidQueryError: The stack asks for a token that may read.
        QueryError: No stack answers there, or it has no such receiver.
    """

    async def ask() -> str:
        async with open_query(url) as query:
            try:
                about = await query.ask("/api/zs/about")
            except TraceNotFoundError:
                about = None
            return receiver_in(about, query.base_url)

    return asyncio.run(ask())


def receiver_in(about: object, page: str) -> str:
    """Return the receiver that a stack names in ``/api/zs/about``, as it is reached here.

    Raises:
        QueryError: It names none.
    """
    match about:
        case {"otlpHttp": str(endpoint)} if endpoint:
            host = urlsplit(page).hostname or ""
            if is_loopback(host):
                return endpoint
            # A stack does not know by which name other machines reach it.
            own = urlsplit(endpoint)
            return f"{own.scheme}://{f'[{host}]' if ':' in host else host}:{own.port}"
    raise QueryError(
        f"the stack at {page} names no receiver of OTLP over HTTP; give --endpoint"
    )


def import_files(
    files: Sequence[Path], *, endpoint: str, as_json: bool, url: str = ""
) -> int:
    """Send the spans in `files` and print what came of each; return the exit code.

    A file that cannot be used does not keep the others from being imported. `url` is the
    stack's page, if the user has named it.

    Raises:
        ConfigError: `endpoint` is no URL.
    """
    progress = Progress()
    found: list[ImportedFile] = []
    with open_sender(endpoint) as sender, progress.shown():
        for path in files:
            found.append(ImportedFile(path))
            if not import_file(found[-1], sender, progress):
                break
    if as_json:
        print_json({"files": [one.as_json() for one in found]})
    else:
        print_lines(line for one in found for line in one.lines(url))
    failures = [one.failure for one in found if one.failure is not None]
    for failure in failures:
        print_notes(failure.lines())
    return failures[0].exit_code if failures else EXIT_OK


def import_file(imported: ImportedFile, sender: SpanSender, progress: Progress) -> bool:
    """Send the spans of one file, and note in `imported` what came of them.

    Returns:
        Whether the receiver still takes spans.
    """
    try:
        for request, span_count in requests_of(_batches(imported)):
            rejected, because = sender.send(request)
            if rejected:
                imported.left_out["span", because] += rejected
            imported.span_count += span_count - rejected
            progress.doing(f"{imported.path}: {imported.span_count:,} spans")
    except QueryError as exc:
        imported.failure = failure_of(exc)
        return False
    return True


def _batches(imported: ImportedFile) -> Iterator[TraceBatch]:
    """Yield the file's spans, as far as it can be read."""
    try:
        with _opened(imported.path) as stream:
            for portion in read_trace_file(stream):
                imported.add(portion)
                yield portion.batch
    except InputFileError as exc:
        failure = failure_of(exc)
        imported.failure = replace(failure, message=f"{imported.path}: {exc}")


def _opened(path: Path) -> AbstractContextManager[IO[bytes]]:
    if path == STANDARD_INPUT:
        return nullcontext(sys.stdin.buffer)
    try:
        return path.open("rb")
    except (OSError, ValueError) as exc:
        raise InputFileError(getattr(exc, "strerror", None) or str(exc)) from exc


def _text(path: Path | None) -> str | None:
    return None if path is None else str(path)


def _pause_s(response: httpx.Response) -> int:
    asked = response.headers.get("Retry-After", "")
    return min(int(asked), MAX_PAUSE_S) if asked.isdecimal() else 1
