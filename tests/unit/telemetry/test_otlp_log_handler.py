import contextvars
import json
import logging
from collections import deque

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.trace import (
    INVALID_SPAN,
    NonRecordingSpan,
    SpanContext,
    TraceFlags,
    use_span,
)

from kit.export.fakes import FakeTarget
from zerostate.errors import ConfigError
from zerostate.telemetry import TelemetryConfig
from zerostate.telemetry.bound_ids import bind_ids
from zerostate.telemetry.export import DestinationConfig, SpanLedger
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.log_export.escaped_errors import note_escaped
from zerostate.telemetry.log_export.otlp_log_handler import OtlpLogHandler
from zerostate.telemetry.log_lines import JsonLineFormatter
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import parent_based
from zerostate.telemetry.sanitising import build_sanitiser
from zerostate.telemetry.settings.destinations import logs_target
from zerostate.telemetry.settings.effective import resolve
from zerostate.testing import SpanRecorder


@pytest.fixture
def logger():
    logger = logging.getLogger("shop.orders")
    logger.setLevel(logging.DEBUG)
    yield logger
    logger.setLevel(logging.NOTSET)
    logger.handlers.clear()


def _sender(target, sanitise=None):
    lines = JsonLineFormatter(service="shop", sanitise=sanitise)
    destination = DestinationConfig(target=target, name="logs")
    own = logging.getLogger("shop.orders.telemetry")
    return OtlpLogHandler(destination, lambda: {"service.name": "shop"}, lines, own)


def test_record_is_exported_redacted_with_span_ids(logger):
    target = FakeTarget()
    sender = _sender(target, lambda key, value: None if key == "card" else value)
    logger.addHandler(sender)
    with (
        SpanRecorder()
        .provider.get_tracer("test")
        .start_as_current_span("order") as span
    ):
        logger.warning(
            "order %d", 5, extra={"items": 2, "card": "4111", "of": [1, "a"]}
        )
        try:
            raise KeyError("gone")
        except KeyError:
            logger.exception("failed")
    logger.debug("outside")
    assert sender.pipeline.shutdown(10)

    (body,) = target.bodies
    (group,) = ExportLogsServiceRequest.FromString(body).resource_logs
    assert group.resource.attributes[0].value.string_value == "shop"
    (scope,) = group.scope_logs
    assert scope.scope.name == "shop.orders"
    first, second, third = scope.log_records
    context = span.get_span_context()
    assert first.body.string_value == "order 5"
    assert (first.severity_number, first.severity_text) == (13, "WARNING")
    assert first.trace_id.hex() == f"{context.trace_id:032x}"
    assert first.span_id.hex() == f"{context.span_id:016x}"
    assert first.time_unix_nano == first.observed_time_unix_nano > 0
    values = {pair.key: pair.value for pair in first.attributes}
    assert values.keys() == {"items", "of"}
    assert values["items"].int_value == 2
    assert len(values["of"].array_value.values) == 2
    assert {"exception.type", "exception.message", "exception.stacktrace"} <= {
        pair.key for pair in second.attributes
    }
    assert (third.severity_number, third.trace_id, third.flags) == (5, b"", 0)
    assert sender.ledger.snapshot().destinations["logs"].exported == 3


@pytest.mark.parametrize("rate", [0, 1])
def test_record_with_only_a_message_is_encoded_like_any_other(rate, monkeypatch):
    def record(message, *args, level=logging.INFO, **fields):
        made = logging.LogRecord("shop", level, "", 0, message, args, None)
        vars(made).update(fields)
        return made

    records = [
        record("order %d", 5),
        record("password=%s \x1b[1m\ud800", "hunter2", level=35),
        record("order %d", "not a number", level=1),
        record(""),
        record({"an": "object"}),
        record("x" * 9000),
        record(json.dumps(["x" * 100] * 100)),
        record("extra", items=2),
        record("stack", stack_info="line 1"),
        record({"event": "paid", "items": 2}, _logger=None),
    ]
    recorder = RecorderProvider(
        resource={},
        sampler=parent_based(rate),
        sink=None,
        ledger=SpanLedger(),
        limits=SpanLimits(),
    )
    span = recorder.get_tracer("test").start_span("order")
    remote = NonRecordingSpan(SpanContext(5, 6, True, TraceFlags(rate)))

    def exported():
        target = FakeTarget()
        sender = _sender(target, build_sanitiser())
        for current in (span, remote, INVALID_SPAN):
            with use_span(current):
                for each in records:
                    sender.emit(each)
        with bind_ids(task_id="t1"):
            sender.emit(records[0])
        assert sender.pipeline.shutdown(10)
        return [
            each
            for body in target.bodies
            for group in ExportLogsServiceRequest.FromString(body).resource_logs
            for each in group.scope_logs[0].log_records
        ]

    actual = exported()
    monkeypatch.setattr(JsonLineFormatter, "lone_message", lambda *_: None)

    assert len(actual) == 3 * len(records) + 1
    assert actual == exported()


@pytest.mark.parametrize(
    ("outcome", "dropped"),
    [
        (PermanentFailure("400"), {"refused": 2}),
        (ExportSuccess(rejected_spans=1), {"rejected": 1}),
        (RetryableFailure("503", retry_after_s=60), {"shutdown": 2}),
    ],
)
def test_lost_records_are_counted_and_logged(logger, caplog, outcome, dropped):
    sender = _sender(FakeTarget(deque([outcome])))
    logger.addHandler(sender)
    logger.info("one")
    logger.info("two")
    sender.pipeline.force_flush(10)
    ended = sender.ledger.snapshot().ended
    logger.removeHandler(sender)
    sender.pipeline.shutdown(10)

    assert ended == 2, "the exporter's own warning is not exported"
    assert sender.ledger.snapshot().destinations["logs"].dropped == dropped
    assert "log records dropped" in caplog.text


def test_logs_target_is_derived_from_traces_endpoint():
    def target(**settings):
        return logs_target(resolve(TelemetryConfig(service_name="a", **settings), {}))

    assert target(otlp_endpoint="127.0.0.1:4318").url == "http://127.0.0.1:4318/v1/logs"
    grpc = target(otlp_endpoint="127.0.0.1:4317", protocol="grpc")
    assert grpc.method.endswith("LogsService/Export")
    config = TelemetryConfig(service_name="a")
    environ = {"OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": "http://127.0.0.1/spans"}
    with pytest.raises(ConfigError, match="does not end in /v1/traces"):
        logs_target(resolve(config, environ))


def test_record_outside_a_span_gets_the_span_that_its_exception_has_left(logger):
    target = FakeTarget()
    logger.addHandler(sender := _sender(target))
    request = SpanContext(1, 2, is_remote=False)

    def raised():
        try:
            raise KeyError("sku")  # for its traceback
        except KeyError as error:
            return error

    def serve():
        note_escaped(escaped := raised(), request)
        logger.error("same", exc_info=escaped)
        logger.error("other", exc_info=raised())
        logger.error("unraised", exc_info=KeyError("sku"))

    contextvars.Context().run(serve)

    assert sender.pipeline.shutdown()
    span_ids = [
        int.from_bytes(record.span_id)
        for body in target.bodies
        for block in ExportLogsServiceRequest.FromString(body).resource_logs
        for record in block.scope_logs[0].log_records
    ]
    assert span_ids == [2, 0, 0]
