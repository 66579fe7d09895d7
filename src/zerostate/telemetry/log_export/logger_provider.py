"""Global provider for OpenTelemetry's Logs API, which redacts every record.

Like the tracer provider, it is installed once and follows the current `TelemetryHandle`.
"""

import inspect
import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from importlib import import_module
from importlib.util import find_spec
from time import time_ns
from typing import TYPE_CHECKING, Any, Final, final

from opentelemetry.trace import (
    NonRecordingSpan,
    SpanContext,
    TraceFlags,
    get_current_span,
    set_span_in_context,
)
from opentelemetry.util.types import AnyValue, Attributes
from typing_extensions import override

from zerostate.telemetry.log_export.log_capture import is_captured
from zerostate.telemetry.log_export.otlp_log_handler import LogEntry, OtlpLogHandler
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.attributes import clean_mapping
from zerostate.telemetry.recorder.coerce import as_text, as_time_ns
from zerostate.telemetry.recorder.exporter_endpoints import (
    Endpoint,
    endpoints_of,
    parse_endpoint,
)
from zerostate.telemetry.recorder.limits import DEFAULT_COUNT
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.recorder.stacktrace import (
    format_exception,
    message_of,
    qualified_name,
)
from zerostate.telemetry.recorder.warn_once import OnceLogger

# OpenTelemetry 1.46 renamed the package, and warns if the old name is imported.
_PACKAGE: Final = "logs" if find_spec("opentelemetry.logs") else "_logs"

if TYPE_CHECKING:
    from opentelemetry import _logs as api
else:
    api = import_module(f"opentelemetry.{_PACKAGE}")


@dataclass(slots=True)
class _Route:
    """The consumers of one handle's records."""

    recorder: RecorderProvider
    redactor: Redactor
    once: OnceLogger
    handler: OtlpLogHandler | None = None
    sdk_provider: Any = None
    """Holds the application's log record processors; created with the first."""
    processor_endpoints: set[Endpoint] = field(default_factory=set)

    def emit(self, scope: tuple[str, str], fields: Mapping[str, Any]) -> None:
        handler = self.handler
        # A record that a bridge handler copies from `logging` is exported by the capture.
        if handler is not None and (
            is_captured(fields.get("timestamp"))
            or parse_endpoint(handler.url) in self.processor_endpoints
        ):
            handler = None
        if handler is not None:
            handler.put(lambda: _entry(scope, fields, self.redactor))
        if self.sdk_provider is not None:
            try:
                _emit_to_sdk(self.sdk_provider, _entry(scope, fields, self.redactor))
            except Exception as exc:  # noqa: BLE001  # third-party code; logged
                self.once.failed(
                    exc, "emit", "telemetry: a log record processor failed"
                )


@final
class RedactingLoggerProvider(api.LoggerProvider):
    """Logger provider with the additional methods of the SDK's."""

    def __init__(self) -> None:
        self.route: _Route | None = None
        self._latest: _Logger | None = None

    @property
    def resource(self) -> object:
        """The redacted resource as an SDK object; None after shutdown."""
        route = self.route
        return None if route is None else route.recorder.resource

    @override
    def get_logger(
        self,
        name: str,
        version: str | None = None,
        schema_url: str | None = None,
        attributes: Attributes = None,
    ) -> api.Logger:
        # FastAPI asks for its logger at each request.
        scope, logger = (as_text(name), as_text(version or "")), self._latest
        if logger is None or logger.scope != scope:
            logger = self._latest = _Logger(self, *scope)
        return logger

    def add_log_record_processor(self, log_record_processor: object) -> None:
        """Pass redacted records to an SDK processor, unless it duplicates our exporter."""
        route = self.route
        if route is None:
            return
        endpoints = set(endpoints_of(log_record_processor))
        if route.handler and parse_endpoint(route.handler.url) in endpoints:
            return
        if route.sdk_provider is None:
            route.sdk_provider = _sdk().LoggerProvider(resource=route.recorder.resource)
        route.processor_endpoints |= endpoints
        route.sdk_provider.add_log_record_processor(log_record_processor)

    def force_flush(self, timeout_millis: int = 30_000) -> bool:
        route, is_flushed = self.route, True
        if route is not None and route.handler is not None:
            is_flushed = route.handler.pipeline.force_flush(timeout_millis / 1000)
        if route is not None and route.sdk_provider is not None:
            is_flushed &= route.sdk_provider.force_flush(timeout_millis) is not False
        return is_flushed

    def shutdown(self) -> None:
        """Flush. Export stops with `TelemetryHandle.shutdown`."""
        self.force_flush()


@final
class _Logger(api.Logger):
    def __init__(
        self, provider: RedactingLoggerProvider, name: str, version: str
    ) -> None:
        super().__init__(name, version)
        self._provider = provider
        self.scope: Final = name, version

    @property
    def resource(self) -> object:
        """Read by the ``LoggingHandler`` of older SDKs."""
        return self._provider.resource

    @override
    def emit(self, record: Any = None, **fields: Any) -> None:
        route = self._provider.route
        if route is not None:
            route.emit(self.scope, fields if record is None else _fields_of(record))

    @override
    def enabled(self, **_: object) -> bool:
        return self._provider.route is not None


_RECORD_FIELDS: Final = (
    "attributes",
    "body",
    "context",
    "event_name",
    "exception",
    "observed_timestamp",
    "severity_number",
    "severity_text",
    "span_id",
    "timestamp",
    "trace_flags",
    "trace_id",
)
"""Attributes of a ``LogRecord``; older versions lack some."""


def _fields_of(record: object) -> dict[str, Any]:
    record = getattr(record, "log_record", record)  # the SDK's ReadWriteLogRecord
    return {name: getattr(record, name, None) for name in _RECORD_FIELDS}


def _entry(
    scope: tuple[str, str], fields: Mapping[str, Any], redactor: Redactor
) -> LogEntry:
    get: Callable[[str], Any] = fields.get
    attributes, dropped = clean_mapping(get("attributes"), DEFAULT_COUNT, None)
    if isinstance(exception := get("exception"), BaseException):
        attributes = {
            "exception.type": qualified_name(type(exception)),
            "exception.message": message_of(exception),
            "exception.stacktrace": format_exception(exception),
            **attributes,
        }
    # Under the key of a `logging` message, so that the same redaction rule applies.
    body: Mapping[str, AnyValue] = redactor.attributes(
        clean_mapping({"message": get("body")}, 1, None)[0]
    )
    span = get_current_span(get("context")).get_span_context()
    if get("trace_id") and get("span_id"):
        flags = TraceFlags(get("trace_flags") or 0)
        span = SpanContext(get("trace_id"), get("span_id"), False, flags)
    severity = get("severity_number")
    return LogEntry(
        scope=(redactor.text(scope[0]), redactor.text(scope[1])),
        time_ns=as_time_ns(get("timestamp") or 0),
        observed_time_ns=as_time_ns(get("observed_timestamp") or time_ns()),
        severity=api.SeverityNumber(severity or 0).value,
        severity_text=redactor.text(as_text(get("severity_text") or "")),
        body=body.get("message"),
        attributes=redactor.attributes(attributes),
        span=span,
        event_name=redactor.text(as_text(get("event_name") or "")),
        dropped_attributes=dropped,
    )


def _sdk() -> Any:  # noqa: ANN401  # its name depends on the version
    return import_module(f"opentelemetry.sdk.{_PACKAGE}")


def _emit_to_sdk(provider: Any, entry: LogEntry) -> None:  # noqa: ANN401  # as above
    # Before 1.39 the SDK has its own record class, whose parameters vary.
    record_class: Any = getattr(_sdk(), "LogRecord", api.LogRecord)
    accepted = inspect.signature(record_class).parameters
    fields: dict[str, object] = {
        "timestamp": entry.time_ns or None,
        "observed_timestamp": entry.observed_time_ns,
        "severity_number": api.SeverityNumber(entry.severity),
        "severity_text": entry.severity_text,
        "body": entry.body,
        "attributes": entry.attributes,
        "event_name": entry.event_name or None,
        "resource": provider.resource,
    }
    if "context" in accepted:
        fields["context"] = set_span_in_context(NonRecordingSpan(entry.span))
    else:
        ids = ("trace_id", "span_id", "trace_flags")
        fields |= {name: getattr(entry.span, name) for name in ids}
    record = record_class(**{k: v for k, v in fields.items() if k in accepted})
    provider.get_logger(*entry.scope).emit(record)


_PROVIDER: Final = RedactingLoggerProvider()


def global_logger(name: str) -> api.Logger:
    return api.get_logger(name)


def install(
    recorder: RecorderProvider,
    redactor: Redactor,
    logger: logging.Logger,
    handler: OtlpLogHandler | None,
) -> None:
    """Route the Logs API to `handler`. A third-party provider is left in place."""
    if type(api.get_logger_provider()).__name__ == "ProxyLoggerProvider":
        api.set_logger_provider(_PROVIDER)
    route = _PROVIDER.route
    if route is None or route.recorder is not recorder:
        route = _PROVIDER.route = _Route(recorder, redactor, OnceLogger(logger))
    route.handler = handler


def uninstall(recorder: RecorderProvider) -> None:
    """Discard further records. The SDK shuts down the application's processors at exit."""
    if _PROVIDER.route is not None and _PROVIDER.route.recorder is recorder:
        _PROVIDER.route = None
