"""``zerostate trace import``: send trace files to an OTLP receiver."""

import asyncio
import shutil
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import (
    AbstractContextManager,
    ExitStack,
    contextmanager,
    nullcontext,
    suppress,
)
from dataclasses import dataclass, field, replace
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final, final
from urllib.parse import urlsplit

import httpx

from zerostate._base.failures import Failure, failure_of
from zerostate._base.platform.terminal import quote
from zerostate._base.url_credentials import without_credentials
from zerostate.cli.failures import EXIT_OK, exit_code_of, failure_lines, one_line
from zerostate.cli.options import DEFAULT_OTLP_URL
from zerostate.cli.output import print_json, print_lines, print_notes
from zerostate.cli.progress import Progress
from zerostate.cli.query import connection_error, open_query
from zerostate.cli.text import format_count
from zerostate.cli.trace.example_import import as_example
from zerostate.cli.trace.receiver_discovery import query_url_of
from zerostate.cli.trace.record_import import (
    ALREADY_STORED,
    DATA_POINTS,
    LOG_RECORDS,
    RecordImport,
)
from zerostate.cli.trace.stored_records import StoredRecords
from zerostate.errors import (
    ConfigError,
    InputFileError,
    QueryError,
    TraceFileError,
)
from zerostate.stack.otlp import Span, TraceBatch, read_export_response, read_status
from zerostate.stack.otlp.validation import NO_SPANS
from zerostate.stack.trace_files import (
    Portion,
    latest_time_ns,
    read_trace_file,
    requests_of,
    shifted,
)
from zerostate.telemetry import TelemetryConfig
from zerostate.telemetry.export.tls import TlsConfig
from zerostate.telemetry.settings.effective import resolve

STANDARD_INPUT: Final = Path("-")

MAX_COUNTED_TRACES: Final = 100_000
"""Maximum number of distinct trace ids to track per file."""

_MAX_SHOWN: Final = 3
"""Number of trace ids to print per file."""

TIMEOUT_S: Final = 60.0
"""Request timeout, which allows for a receiver that is busy writing."""

MAX_ATTEMPTS: Final = 60
"""Maximum number of attempts per request on retryable responses."""

MAX_RETRY_DELAY_S: Final = 10
"""Upper limit for the receiver's ``Retry-After``."""

_PATH: Final = "/v1/traces"
_OK: Final = 200
_RETRYABLE: Final = (429, 502, 503, 504)
"""Retryable response codes from the OTLP specification."""


@dataclass(slots=True)
class ImportedFile:
    """Import result of one file, updated as it is sent."""

    path: Path
    format: str = ""
    span_count: int = 0
    log_count: int = 0
    point_count: int = 0
    trace_ids: dict[str, None] = field(default_factory=dict)
    """Ordered set of the imported trace ids, limited to `MAX_COUNTED_TRACES`."""
    left_out: Counter[tuple[str, str]] = field(default_factory=Counter)
    """Counts of skipped items by kind and reason."""
    failure: Failure | None = None
    notes: dict[str, None] = field(default_factory=dict)

    def add(self, portion: Portion) -> None:
        if not self.trace_ids:
            self.format = portion.format
        self.notes |= dict.fromkeys(portion.notes)
        if (portion.left_out or portion.because) and not (
            portion.logs or portion.metrics
        ):
            self.left_out[portion.what, portion.because] += portion.left_out
        for span in _spans(portion):
            if len(self.trace_ids) < MAX_COUNTED_TRACES:
                self.trace_ids[span.trace_id.hex()] = None
        if self.trace_ids:
            # One empty request is no mistake: a run lists its instrumentations in one.
            del self.left_out["span", NO_SPANS]

    @property
    def is_empty(self) -> bool:
        return not (self.span_count or self.log_count or self.point_count)

    def fail(self, error: InputFileError) -> None:
        self.failure = replace(failure_of(error), message=f"{self.path}: {error}")

    def as_json(self) -> dict[str, object]:
        document: dict[str, object] = {
            "file": str(self.path),
            "format": self.format,
            "spans": self.span_count,
            "logs": self.log_count,
            "data_points": self.point_count,
            "trace_ids": list(self.trace_ids),
            "left_out": [
                {"count": count, "what": kind, "because": reason}
                for (kind, reason), count in self.left_out.items()
            ],
        }
        if self.notes:
            document["notes"] = list(self.notes)
        if self.failure is not None:
            document["error"] = self.failure.as_json()
        return document

    def lines(self, url: str = "") -> Iterator[tuple[str, bool]]:
        """Yield the text report as ``(line, is_error)`` pairs."""
        if self.failure is None or not self.is_empty:
            traces = format_count(len(self.trace_ids), "trace")
            if len(self.trace_ids) == MAX_COUNTED_TRACES:
                traces += " or more"
            if self.log_count:
                traces += f", {format_count(self.log_count, 'log record')}"
            if self.point_count:
                traces += f", {format_count(self.point_count, 'data point')}"
            format_note = f" ({self.format})" if self.format else ""
            yield (
                f"{self.path}: {format_count(self.span_count, 'span')}, {traces}{format_note}",
                False,
            )
        for (kind, reason), count in self.left_out.items():
            yield f"  skipped {format_count(count, kind)}: {reason}", True
        for note in self.notes:
            yield f"  note: {note}", False
        url_option = url and f" --url {quote(without_credentials(url))}"
        for trace_id in list(self.trace_ids)[: _MAX_SHOWN if self.span_count else 0]:
            yield f"  zerostate trace show {trace_id}{url_option}", False


@final
class SpanSender:
    def __init__(
        self,
        client: httpx.Client,
        url: str,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._client = client
        self._url = url
        self._sleep = sleep

    def send(self, request: bytes, path: str = _PATH) -> tuple[int, str]:
        """Send an export request to `path`, retrying while the receiver is busy.

        Returns:
            The number of items that the receiver rejected, and its reason.

        Raises:
            QueryError: The receiver is unreachable or rejected the request.
        """
        attempts = 1
        url = self._url.removesuffix(_PATH) + path
        shown = without_credentials(url)
        response = self._post(url, request)
        while response.status_code in _RETRYABLE and attempts < MAX_ATTEMPTS:
            self._sleep(_retry_delay_s(response))
            attempts += 1
            response = self._post(url, request)
        if response.status_code == _OK:
            # A web UI may respond to any path with its page, and store nothing.
            if (
                response.headers.get("Content-Type", "").startswith("text/html")
                and response.content
            ):
                raise QueryError(f"{shown} is a web page, not an OTLP receiver")
            # The responses of all signals have the same wire format.
            return read_export_response(response.content)
        detail = one_line(read_status(response.content)[:200].strip())
        error = QueryError(f"{shown} returned HTTP {response.status_code}: {detail}")
        if response.status_code in {httpx.codes.UNAUTHORIZED, httpx.codes.FORBIDDEN}:
            error.hint = "an import takes its write token from OTEL_EXPORTER_OTLP_HEADERS, not from ZEROSTATE_TOKEN"
        raise error

    def has_example(self, span: Span | None) -> bool:
        """Return whether the receiver is a stack that has the example's trace of `span`."""
        if span is None:
            return False
        return self._ask(f"/api/zs/example/{span.trace_id.hex()}") == {"stored": True}

    def ui_url(self) -> str:
        """Return the receiver's claim about the URL of its web UI, or an empty string."""
        match self._ask("/api/zs/ui"):
            case {"url": str(url)}:
                return url
        return ""

    def _ask(self, path: str) -> object:
        # Other receivers lack these routes, and the import reports any real failure.
        with suppress(httpx.HTTPError, ValueError):
            return self._client.get(self._url.removesuffix(_PATH) + path).json()
        return None

    def _post(self, url: str, request: bytes) -> httpx.Response:
        headers = {"Content-Type": "application/x-protobuf"}
        shown = without_credentials(url)
        try:
            return self._client.post(url, content=request, headers=headers)
        except (httpx.ConnectError, httpx.ConnectTimeout) as exc:
            raise connection_error(
                shown, exc, f"cannot connect to an OTLP receiver at {shown}"
            ) from exc
        except httpx.HTTPError as exc:
            reason = str(exc) or type(exc).__name__
            raise QueryError(f"request to {shown} failed: {reason}") from exc


@contextmanager
def open_sender(endpoint: str) -> Iterator[SpanSender]:
    """Open a sender for `endpoint`, a base URL or ``host:port``.

    Headers and certificates come from the ``OTEL_EXPORTER_OTLP_*`` variables.

    Raises:
        ConfigError: `endpoint` is not an HTTP(S) URL, or a certificate is invalid.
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
            f"--endpoint: expected a URL such as {DEFAULT_OTLP_URL}, got {without_credentials(endpoint)[:200]!r}"
        )
    base = url.rstrip("/").removesuffix(_PATH)
    config = resolve(TelemetryConfig(otlp_endpoint=base, protocol="http/protobuf"))
    tls = TlsConfig(
        ca_file=_text(config.ca_file),
        client_certificate_file=_text(config.client_certificate_file),
        client_key_file=_text(config.client_key_file),
    )
    with httpx.Client(
        headers=dict(config.headers),
        timeout=TIMEOUT_S,
        verify=tls.context() if base.startswith("https:") else False,
        # A proxy cannot reach this machine's loopback interface.
        trust_env=False,
    ) as client:
        yield SpanSender(client, base + _PATH)


def import_files(
    files: Sequence[Path],
    *,
    endpoint: str,
    as_json: bool,
    url: str = "",
    shift_to_now: bool = False,
    query_url: str = "",
    is_example: bool = False,
) -> int:
    """Import `files`, print a result for each, and return the exit code.

    An invalid file does not stop the remaining imports. `url` is the value of
    ``--url``, if set. `shift_to_now` adds one offset to the timestamps of all files, so
    that the latest becomes the current time. Shifted spans cannot be merged, so if the stack
    already has them, this warns. Log records that it has are skipped. The example is marked
    as such, and is rejected with `ConfigError` if the stack has it. `query_url` is the
    stack's web UI, unless `endpoint` was chosen separately.
    """
    progress = Progress()
    results: list[ImportedFile] = []
    offset_ns = 0
    with open_sender(endpoint) as sender, progress.shown(), ExitStack() as cleanup:
        own_url = query_url_of(endpoint, query_url or url, sender.ui_url)
        query_url = query_url or own_url
        # Shifted records have new times.
        known = StoredRecords(own_url) if own_url and not shift_to_now else None
        copies: dict[Path, IO[bytes]] = {}
        if shift_to_now:
            # Finding the offset takes an extra pass, but a pipe can be read only once.
            for path in dict.fromkeys(files):
                with suppress(InputFileError), _open_input(path) as stream:
                    if path == STANDARD_INPUT or not stream.seekable():
                        copies[path] = cleanup.enter_context(TemporaryFile())
                        shutil.copyfileobj(stream, copies[path])
            scans = {path: _scan(path, copies.get(path)) for path in files}
            stored = [
                p for p in scans if asyncio.run(_is_stored(query_url, scans[p][1]))
            ]
            firsts = (first for _, first in scans.values())
            if is_example and (stored or any(map(sender.has_example, firsts))):
                hint = "choose a longer time range to see it"
                raise ConfigError("the stack already has the example").with_hint(hint)
            print_notes(f"warning: {p}: its spans will be stored twice" for p in stored)
            latest_ns = max(time_ns for time_ns, _ in scans.values())
            offset_ns = time.time_ns() - latest_ns if latest_ns else 0
        for path in files:
            results.append(ImportedFile(path))
            if not import_file(
                results[-1],
                sender,
                progress,
                offset_ns=offset_ns,
                copy=copies.get(path),
                is_example=is_example,
                known=known,
            ):
                break
    if as_json:
        shift = {"shift_ns": offset_ns} if shift_to_now else {}
        print_json({"files": [result.as_json() for result in results], **shift})
    else:
        print_lines(line for result in results for line in result.lines(url))
    failures = [result.failure for result in results if result.failure is not None]
    for failure in failures:
        print_notes(failure_lines(failure))
    return exit_code_of(failures[0]) if failures else EXIT_OK


def import_file(
    imported: ImportedFile,
    sender: SpanSender,
    progress: Progress,
    *,
    offset_ns: int = 0,
    copy: IO[bytes] | None = None,
    is_example: bool = False,
    known: StoredRecords | None = None,
) -> bool:
    """Send one file and record the result in `imported`; return False if the receiver failed.

    `copy`, if given, is read instead of the file.
    """
    only_new = known.only_new if known else list
    logs = RecordImport(LOG_RECORDS, sender.send, imported.left_out, only_new)
    points = RecordImport(DATA_POINTS, sender.send, imported.left_out)

    def batches() -> Iterator[TraceBatch]:
        try:
            for original in _read(imported.path, copy):
                portion = shifted(original, offset_ns)
                portion = as_example(portion) if is_example else portion
                imported.add(portion)
                logs.add(portion.logs)
                points.add(portion.metrics)
                yield portion.batch
        except InputFileError as exc:
            imported.fail(exc)

    try:
        for request, span_count in requests_of(batches()):
            rejected, reason = sender.send(request)
            if rejected:
                imported.left_out["span", reason] += rejected
            imported.span_count += span_count - rejected
            progress.doing(f"{imported.path}: {imported.span_count:,} spans")
    except QueryError as exc:
        imported.failure = failure_of(exc)
        return False
    else:
        logs.flush()
        points.flush()
    finally:
        imported.log_count, imported.point_count = logs.count, points.count
    if imported.failure is None and imported.is_empty:
        _fail_if_nothing_is_stored(imported, logs.error or points.error)
    return True


def _fail_if_nothing_is_stored(
    imported: ImportedFile, error: QueryError | None
) -> None:
    if error:
        imported.failure = failure_of(error)
    elif (LOG_RECORDS.noun, ALREADY_STORED) not in imported.left_out:
        imported.fail(TraceFileError("no spans or log records were imported"))


def _scan(path: Path, copy: IO[bytes] | None) -> tuple[int, Span | None]:
    """Return the latest timestamp and the first span of a file."""
    latest_ns, first = 0, None
    # The import itself reports the error.
    with suppress(InputFileError):
        for portion in _read(path, copy):
            latest_ns = max(latest_ns, latest_time_ns(portion))
            first = first or next(_spans(portion), None)
    return latest_ns, first


async def _is_stored(url: str, span: Span | None) -> bool:
    if not url or span is None:
        return False
    with suppress(QueryError):  # an import needs neither the query API nor a read token
        async with open_query(url) as query:
            trace = await query.trace(span.trace_id.hex())
            return any(stored.span_id == span.span_id.hex() for stored in trace.spans)
    return False


def _spans(portion: Portion) -> Iterator[Span]:
    for resource in portion.batch.resource_spans:
        for scope in resource.scope_spans:
            yield from scope.spans


def _read(path: Path, copy: IO[bytes] | None) -> Iterator[Portion]:
    if copy is not None:
        copy.seek(0)
    with _open_input(path) if copy is None else nullcontext(copy) as stream:
        yield from read_trace_file(stream, "" if path == STANDARD_INPUT else path.name)


def _open_input(path: Path) -> AbstractContextManager[IO[bytes]]:
    if path == STANDARD_INPUT:
        return nullcontext(sys.stdin.buffer)
    try:
        return path.open("rb")
    except (OSError, ValueError) as exc:
        raise InputFileError(getattr(exc, "strerror", None) or str(exc)) from exc


def _text(path: Path | None) -> str | None:
    return None if path is None else str(path)


def _retry_delay_s(response: httpx.Response) -> int:
    retry_after = response.headers.get("Retry-After", "")
    return min(int(retry_after), MAX_RETRY_DELAY_S) if retry_after.isdecimal() else 1
