"""The provider of OpenTelemetry's Logs API, in every supported version of that API."""

import inspect
import logging

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.trace import NonRecordingSpan, SpanContext, set_span_in_context

from kit.export.fakes import FakeTarget
from zerostate.telemetry import TelemetryConfig, TelemetryHandle
from zerostate.telemetry.export import DestinationConfig
from zerostate.telemetry.log_export import logger_provider
from zerostate.telemetry.log_export.log_capture import start_capture, stop_capture
from zerostate.telemetry.log_export.logger_provider import RedactingLoggerProvider, api
from zerostate.telemetry.log_export.otlp_log_handler import OtlpLogHandler
from zerostate.telemetry.log_lines import JsonLineFormatter
from zerostate.telemetry.recorder.redaction import Redactor
from zerostate.telemetry.recorder.warn_once import OnceLogger
from zerostate.telemetry.sanitising import build_sanitiser
from zerostate.telemetry.settings.effective import resolve

SECRET = "password=hunter2"


class Logs:
    def __init__(self):
        own = logging.getLogger("test.telemetry")
        self.target = FakeTarget()
        self.handler = OtlpLogHandler(
            DestinationConfig(target=self.target, name="logs"),
            dict,
            JsonLineFormatter(service="shop"),
            own,
        )
        config = resolve(TelemetryConfig(service_name="shop", exports=False), {})
        self.telemetry = TelemetryHandle(config)
        self.provider = RedactingLoggerProvider()
        self.provider.route = logger_provider._Route(
            self.telemetry.provider,
            Redactor(build_sanitiser()),
            OnceLogger(own),
            self.handler,
        )
        self.logger = self.provider.get_logger("framework", "1.2")

    def exported(self):
        assert self.provider.force_flush(10_000)
        request = ExportLogsServiceRequest.FromString(b"".join(self.target.bodies))
        return [
            (scope.scope, record)
            for group in request.resource_logs
            for scope in group.scope_logs
            for record in scope.log_records
        ]


class Processor:
    def __init__(self, endpoint=None):
        self._endpoint = endpoint
        self.records = []

    def on_emit(self, data):
        self.records.append(data.log_record)

    emit = on_emit

    def force_flush(self, timeout_millis=0):
        return True

    def enabled(self, *args, **kwargs):
        return True

    def shutdown(self, timeout_millis=0):
        pass


@pytest.fixture
def logs():
    logs = Logs()
    yield logs
    logs.handler.pipeline.shutdown(10)


def test_exception_event_is_exported_redacted(logs):
    with logs.telemetry.get_tracer("test").start_as_current_span("GET") as span:
        logs.logger.emit(
            exception=ValueError(SECRET),
            event_name="http.server.request.exception",
            severity_number=api.SeverityNumber.ERROR,
            body={"api_key": "hunter2", "items": 2},
        )

    ((scope, record),) = logs.exported()
    values = {pair.key: pair.value.string_value for pair in record.attributes}
    assert (scope.name, scope.version) == ("framework", "1.2")
    assert record.event_name == "http.server.request.exception"
    assert record.severity_number == 17
    assert int.from_bytes(record.span_id) == span.get_span_context().span_id
    assert record.body.kvlist_value.values[1].value.int_value == 2
    assert values["exception.type"] == "ValueError"
    assert values["exception.message"] == "password=[redacted]"
    assert "hunter2" not in str(record)


def test_record_object_keeps_its_own_ids(logs):
    if "context" in inspect.signature(api.LogRecord).parameters:
        span = NonRecordingSpan(SpanContext(1, 2, is_remote=False))
        ids = {"context": set_span_in_context(span)}
    else:
        ids = {"trace_id": 1, "span_id": 2}
    logs.logger.emit(api.LogRecord(timestamp=5, body="text", **ids))

    ((_, record),) = logs.exported()
    assert (record.time_unix_nano, record.body.string_value) == (5, "text")
    assert (record.trace_id[-1], record.span_id[-1]) == (1, 2)


def test_invalid_record_is_counted(logs):
    logs.logger.emit(severity_number="high")

    assert logs.exported() == []
    assert logs.handler.ledger.snapshot().destinations["logs"].dropped == {
        "encoding": 1
    }


def test_processor_receives_redacted_records(logs):
    logs.provider.add_log_record_processor(processor := Processor())
    with logs.telemetry.get_tracer("test").start_as_current_span("GET") as span:
        logs.logger.emit(body=SECRET, exception=ValueError(SECRET))

    (record,) = processor.records
    assert record.body == "password=[redacted]"
    assert record.attributes["exception.message"] == "password=[redacted]"
    assert record.span_id == span.get_span_context().span_id
    assert len(logs.exported()) == 1


def test_second_exporter_for_the_same_endpoint_is_ignored(logs):
    logs.handler.url = "http://localhost:4318/v1/logs"
    processor = Processor("http://127.0.0.1:4318/v1/logs")
    logs.provider.add_log_record_processor(processor)
    logs.logger.emit(body="once")

    assert (len(logs.exported()), processor.records) == (1, [])


@pytest.mark.filterwarnings("ignore::DeprecationWarning")
def test_bridged_logging_record_is_exported_once(logs):
    logger = logging.getLogger("test.bridged")
    if not hasattr(sdk := logger_provider._sdk(), "LoggingHandler"):
        pytest.skip("this SDK has no bridge handler")
    bridge = sdk.LoggingHandler(logger_provider=logs.provider)
    logger.addHandler(bridge)
    start_capture(logs.handler)
    try:
        logger.error("once")
    finally:
        stop_capture(logs.handler)
        logger.removeHandler(bridge)

    assert len(logs.exported()) == 1
