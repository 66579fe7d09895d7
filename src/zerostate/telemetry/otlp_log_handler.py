"""Logging handler that exports log records over OTLP to the span receiver."""

import logging
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from struct import Struct
from typing import Final, final

from opentelemetry.context import _SUPPRESS_INSTRUMENTATION_KEY, get_value
from opentelemetry.util.types import AnyValue
from typing_extensions import override

from zerostate.telemetry.export import DestinationConfig, ExportPipeline, SpanLedger
from zerostate.telemetry.export.batch import Encoded
from zerostate.telemetry.export.snapshot import DropReason
from zerostate.telemetry.log_lines import JsonLineFormatter, JsonValue
from zerostate.telemetry.recorder.wire import (
    any_value,
    delimited,
    key_value,
    key_values,
    text_bytes,
    varint,
)
from zerostate.units import NS_PER_S


@dataclass(frozen=True, slots=True)
class _Limits:
    max_queue_spans: int = 2048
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

_HEAD: Final = frozenset(
    {"timestamp", "level", "logger", "message", "service", "exception"}
)
"""Log line fields that are not exported as attributes."""

_IDS: Final = ("trace_id", "span_id", "trace_sampled")
_pack_times: Final = Struct("<BQBQ").pack
_pack_flags: Final = Struct("<BI").pack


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
        self.ledger: Final = SpanLedger("log records")
        self.pipeline: Final = ExportPipeline(
            self._encode, [destination], _Limits(), self.ledger, logger
        )

    @override
    def emit(self, record: logging.LogRecord) -> None:
        if _is_from_export_thread(record):
            return
        self.ledger.started()
        self.ledger.ended()
        try:
            encoded = record.name, encode_record(record, self._lines.entry(record))
        except Exception:  # noqa: BLE001  # a log call must not fail its caller; counted
            self.ledger.dropped(DropReason.ENCODING)
        else:
            self.pipeline.put(encoded)

    def _encode(self, batch: Sequence[tuple[str, bytes]]) -> Encoded:
        resource = delimited(b"\x0a", key_values(b"\x0a", self._resource()))
        return Encoded(encode_request(resource, batch))


def _is_from_export_thread(record: logging.LogRecord) -> bool:
    # Exporting the report of a failed export would cause the next one.
    is_export_thread = (record.threadName or "").startswith("zerostate-")
    return is_export_thread and bool(get_value(_SUPPRESS_INSTRUMENTATION_KEY))


def encode_request(resource: bytes, batch: Sequence[tuple[str, bytes]]) -> bytes:
    """Return an ``ExportLogsServiceRequest`` for pairs of logger name and encoded record.

    `resource` is the encoded ``ResourceLogs.resource`` field.
    """
    by_logger: dict[str, list[bytes]] = {}
    for name, record in batch:
        by_logger.setdefault(name, []).append(record)
    scopes = [
        delimited(
            b"\x12",
            delimited(b"\x0a", delimited(b"\x0a", text_bytes(name)))
            + b"".join(records),
        )
        for name, records in by_logger.items()
    ]
    return delimited(b"\x0a", resource + b"".join(scopes))


def encode_record(record: logging.LogRecord, entry: Mapping[str, JsonValue]) -> bytes:
    """Encode `record` as a ``ScopeLogs.log_records`` field.

    `entry` is the result of `JsonLineFormatter.entry` for the record.
    """
    time_ns = int(record.created * NS_PER_S)
    severity = next((n for level, n in _SEVERITIES if record.levelno >= level), 1)
    parts = [
        _pack_times(0x09, time_ns, 0x59, time_ns),
        b"\x10" + varint(severity),
        delimited(b"\x1a", text_bytes(record.levelname)),
        delimited(b"\x2a", any_value(str(entry.get("message", "")))),
    ]
    parts += [
        key_value(b"\x32", key, _value(value))
        for key, value in entry.items()
        if key not in _HEAD and key not in _IDS
    ]
    exception = entry.get("exception")
    if isinstance(exception, Mapping):
        parts += [
            key_value(b"\x32", f"exception.{key}", _value(value))
            for key, value in exception.items()
        ]
    trace_id, span_id, is_sampled = map(entry.get, _IDS)
    if isinstance(trace_id, str) and isinstance(span_id, str):
        parts += [
            _pack_flags(0x45, bool(is_sampled)),
            delimited(b"\x4a", bytes.fromhex(trace_id)),
            delimited(b"\x52", bytes.fromhex(span_id)),
        ]
    return delimited(b"\x12", b"".join(parts))


def _value(value: JsonValue) -> AnyValue:
    return value
