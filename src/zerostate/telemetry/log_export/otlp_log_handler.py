"""Logging handler that exports log records over OTLP to the span receiver."""

import functools
import logging
import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from struct import Struct
from time import time_ns
from typing import Final, NamedTuple, TypeVar, final

from opentelemetry.context import _SUPPRESS_INSTRUMENTATION_KEY
from opentelemetry.trace import SpanContext, get_current_span
from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.export import DestinationConfig, ExportPipeline, SpanLedger
from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.log_export.escaped_errors import span_of
from zerostate.telemetry.log_lines import JsonLineFormatter, JsonValue
from zerostate.telemetry.recorder.bits import SAMPLED
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.telemetry.recorder.unrecorded import UnrecordedSpan
from zerostate.telemetry.recorder.wire import (
    any_value,
    delimited,
    key_values,
    text_bytes,
    varint,
)
from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.real_time import has_freezer
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context
from zerostate.units import NS_PER_S


@dataclass(frozen=True, slots=True)
class _Limits:
    max_queue_spans: int | None = None
    max_batch_spans: int = 512
    delay_s: float = 1.0


_SEVERITIES: Final = (
    (logging.CRITICAL, 21),
    (logging.ERROR, 17),
    (logging.WARNING, 13),
    (logging.INFO, 9),
    (logging.DEBUG, 5),
)
"""Minimum logging level of each ``SeverityNumber`` (OpenTelemetry, "Logs Data Model")."""

_RECORD_OVERHEAD_BYTES: Final = 200
"""Memory of the Python objects around a queued record."""

_MAX_LEVELS: Final = 64
"""Size of the cache of encoded levels; a program has about six."""

_NOT_ATTRIBUTES: Final = frozenset(
    {"timestamp", "level", "logger", "message", "service", "exception"}
    | {"trace_id", "span_id", "trace_sampled"}
)
"""Log line fields that are not exported as attributes."""

_pack_times: Final = Struct("<BQBQ").pack
_pack_span: Final = Struct("<BI2s16s2s8s").pack


_Scope = tuple[str, str]
_Source = TypeVar("_Source")


class LogEntry(NamedTuple):
    """A redacted log record, from `logging` or from OpenTelemetry's Logs API."""

    scope: _Scope
    """Name and version of the logger."""
    time_ns: int
    observed_time_ns: int
    severity: int
    severity_text: str
    body: AnyValue
    attributes: Mapping[str, AnyValue]
    span: SpanContext
    event_name: str = ""
    dropped_attributes: int = 0


@final
class OtlpLogHandler(logging.Handler):
    """Handler that encodes log records and queues them in a dedicated export pipeline.

    Never blocks or fails the caller. Retries, forks and the exit of the process are
    handled as for spans.

    Args:
        destination: Export destination.
        resource: Returns the redacted resource, which changes after a fork.
        lines: Selects and redacts the fields of a record.
        logger: Receives the pipeline's own messages, which are not exported.
    """

    def __init__(
        self,
        destination: DestinationConfig,
        resource: Callable[[], Mapping[str, AnyValue]],
        lines: JsonLineFormatter,
        logger: logging.Logger,
    ) -> None:
        super().__init__()
        self._resource = resource
        self._lines = lines
        self.url: Final[str] = getattr(destination.target, "url", "")
        self.ledger: Final = SpanLedger("log records")
        self.pipeline: Final = ExportPipeline(
            self._encode,
            [destination],
            _Limits(),
            self.ledger,
            logger,
            size_of=_queued_bytes,
        )

    @override
    def emit(self, record: logging.LogRecord) -> None:
        self._put(self._encode_logged, record)

    def put(self, build: Callable[[], LogEntry]) -> None:
        """Queue the result of `build`; if it raises, count the record as dropped."""
        self._put(_encode_built, build)

    def _put(
        self, encode: Callable[[_Source], tuple[_Scope, bytes]], source: _Source
    ) -> None:
        if _is_export_thread():
            return
        self.ledger.started()
        self.ledger.ended()
        try:
            encoded = encode(source)
        except Exception:  # noqa: BLE001  # a log call must not fail its caller; counted
            self.ledger.dropped(DropReason.ENCODING)
        else:
            self.pipeline.put(encoded)

    def _encode_logged(self, record: logging.LogRecord) -> tuple[_Scope, bytes]:
        # Most records have only a message, and need none of the other fields of a line.
        message = self._lines.lone_message(record)
        if message is None:
            entry = _entry(record, self._lines.entry(record))
            return entry.scope, _encode_record(entry)
        created_ns = _created_ns(record)
        body = (
            _pack_times(0x09, created_ns, 0x59, created_ns)
            + _level_fields(record.levelno, record.levelname)
            + delimited(b"\x2a", any_value(message))
            + _current_span_fields()
        )
        return (record.name, ""), delimited(b"\x12", body)

    def _encode(self, batch: Sequence[tuple[_Scope, bytes]]) -> Encoded:
        resource = delimited(b"\x0a", key_values(b"\x0a", self._resource()))
        return Encoded(_encode_request(resource, batch))


def _queued_bytes(record: tuple[_Scope, bytes]) -> int:
    return _RECORD_OVERHEAD_BYTES + len(record[1])


def _is_export_thread() -> bool:
    # Exporting the report of a failed export would cause the next one.
    if not get_context().get(_SUPPRESS_INSTRUMENTATION_KEY):
        return False
    name = threading.current_thread().name
    return native.is_own_thread() or name.startswith("zerostate-")


def _encode_request(resource: bytes, batch: Sequence[tuple[_Scope, bytes]]) -> bytes:
    """Return an ``ExportLogsServiceRequest``; `resource` is its encoded resource field."""
    by_scope: dict[_Scope, list[bytes]] = {}
    for scope, record in batch:
        by_scope.setdefault(scope, []).append(record)
    scopes = [
        delimited(
            b"\x12",
            delimited(b"\x0a", _text(b"\x0a", name) + _text(b"\x12", version))
            + b"".join(records),
        )
        for (name, version), records in by_scope.items()
    ]
    return delimited(b"\x0a", resource + b"".join(scopes))


def _entry(record: logging.LogRecord, line: Mapping[str, JsonValue]) -> LogEntry:
    attributes: dict[str, AnyValue] = {
        key: value for key, value in line.items() if key not in _NOT_ATTRIBUTES
    }
    if isinstance(exception := line.get("exception"), Mapping):
        attributes |= {f"exception.{key}": value for key, value in exception.items()}
    created_ns = _created_ns(record)
    return LogEntry(
        scope=(record.name, ""),
        time_ns=created_ns,
        observed_time_ns=created_ns,
        severity=_severity(record.levelno),
        severity_text=record.levelname,
        body=str(line.get("message", "")),
        attributes=attributes,
        span=span_of(record),
    )


def _created_ns(record: logging.LogRecord) -> int:
    return time_ns() if has_freezer() else int(record.created * NS_PER_S)


def _severity(level: int) -> int:
    return next((number for least, number in _SEVERITIES if level >= least), 1)


@functools.lru_cache(_MAX_LEVELS)
def _level_fields(level: int, name: str) -> bytes:
    return b"\x10" + varint(_severity(level)) + _text(b"\x1a", name)


def _current_span_fields() -> bytes:
    span = get_context().get(SPAN_KEY)
    # Their span context is built on demand, which takes longer than encoding it.
    if type(span) is RecordedSpan or type(span) is UnrecordedSpan:
        return _span_fields(span.trace_id, span.span_id, span.bits & SAMPLED)
    return _context_fields(get_current_span().get_span_context())


def _context_fields(span: SpanContext) -> bytes:
    if not span.is_valid:
        return b""
    return _span_fields(span.trace_id, span.span_id, span.trace_flags.sampled)


def _span_fields(trace_id: int, span_id: int, flags: int) -> bytes:
    trace, span = trace_id.to_bytes(16, "big"), span_id.to_bytes(8, "big")
    return _pack_span(0x45, flags, b"\x4a\x10", trace, b"\x52\x08", span)


def _encode_built(build: Callable[[], LogEntry]) -> tuple[_Scope, bytes]:
    entry = build()
    return entry.scope, _encode_record(entry)


def _encode_record(entry: LogEntry) -> bytes:
    """Encode `entry` as a ``ScopeLogs.log_records`` field."""
    parts = [
        _pack_times(0x09, entry.time_ns, 0x59, entry.observed_time_ns),
        b"\x10" + varint(entry.severity),
        _text(b"\x1a", entry.severity_text),
        delimited(b"\x2a", any_value(entry.body)),
        key_values(b"\x32", entry.attributes),
        _text(b"\x62", entry.event_name),
    ]
    if entry.dropped_attributes:
        parts.append(b"\x38" + varint(entry.dropped_attributes))
    parts.append(_context_fields(entry.span))
    return delimited(b"\x12", b"".join(parts))


def _text(tag: bytes, text: str) -> bytes:
    return delimited(tag, text_bytes(text)) if text else b""
