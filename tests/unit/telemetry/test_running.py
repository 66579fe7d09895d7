import logging
import os
from base64 import b64decode

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)
from opentelemetry.proto.trace.v1.trace_pb2 import TracesData
from opentelemetry.sdk.trace import SpanProcessor

from kit.export.fakes import FakeTarget, destination
from kit.systems import needs_fork
from zerostate.telemetry.export import SpanLedger
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.recorder import RecorderProvider, open_spans
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.running_spans import running
from zerostate.telemetry.running_spans.heartbeats import PROBE, PROBE_RESPONSE
from zerostate.telemetry.sampling import AlwaysOn
from zerostate.telemetry.sanitising import build_sanitiser
from zerostate.testing.clocks import FakeClock

STACK = ExportSuccess(0, PROBE_RESPONSE)


class Process:
    """A provider whose reporter scans only when the test advances the clock."""

    def __init__(self, *outcomes, is_forced=False):
        self.clock = FakeClock()
        self.target = FakeTarget.returning(*outcomes)
        self.provider = RecorderProvider(
            resource={"service.name": "shop"},
            sampler=AlwaysOn(),
            sink=None,
            ledger=SpanLedger(),
            limits=SpanLimits(),
        )
        self.reporter = running.RunningSpanReporter(
            self.provider,
            [destination(self.target)],
            build_sanitiser(None),
            logging.getLogger("test.running"),
            is_forced=is_forced,
            clock=self.clock,
        )

    def start(self, name="work", **attributes):
        return self.provider.get_tracer("tests").start_span(
            name, attributes=attributes, start_time=self.clock.wall_ns()
        )

    def run(self, seconds):
        for _ in range(seconds):
            self.clock.advance(1)
            self.reporter.scan()

    def heartbeats(self):
        """Shut down, and return the event and the span of each log record."""
        self.reporter.shutdown(5)
        request = ExportLogsServiceRequest.FromString(b"".join(self.target.bodies))
        return [
            (
                attributes_of(record)["partial.event"],
                TracesData.FromString(b64decode(record.body.string_value))
                .resource_spans[0]
                .scope_spans[0]
                .spans[0],
            )
            for resource in request.resource_logs
            for scope in resource.scope_logs
            for record in scope.log_records
        ]


def attributes_of(message):
    return {pair.key: pair.value.string_value for pair in message.attributes}


def elapsed_s(span):
    return (span.end_time_unix_nano - span.start_time_unix_nano) / 1e9


@pytest.fixture(autouse=True)
def idle_thread(monkeypatch):
    monkeypatch.setattr(running, "SCAN_INTERVAL_S", 3600)


def test_span_is_reported_after_two_seconds_then_every_five_and_at_its_end():
    process = Process(STACK)
    span = process.start(step="first")
    process.run(3)
    span.set_attribute("step", "second")
    process.run(5)
    span.end(process.clock.wall_ns())
    process.run(10)
    assert [
        (event, elapsed_s(sent), attributes_of(sent)["step"])
        for event, sent in process.heartbeats()
    ] == [("heartbeat", 2, "first"), ("heartbeat", 7, "second"), ("stop", 8, "second")]


def test_announced_span_is_reported_at_its_start_then_every_five_seconds(monkeypatch):
    process = Process(STACK)
    span = process.start()
    with monkeypatch.context() as patch:
        patch.setattr(running, "_scan_once", lambda _: None)  # the test scans instead
        running.announce_span(span)
    process.reporter.scan()
    process.run(6)
    assert [elapsed_s(sent) for _, sent in process.heartbeats()] == [0, 5]


def test_short_span_causes_no_request():
    process = Process(STACK)
    span = process.start()
    process.run(1)
    span.end()
    process.run(9)
    assert (process.heartbeats(), process.target.opened) == ([], 0)


@pytest.mark.parametrize("outcome", [ExportSuccess(), PermanentFailure("404")])
def test_other_receiver_gets_only_one_probe(outcome):
    process = Process(outcome)
    _span = process.start()
    process.run(60)
    assert (process.heartbeats(), len(process.target.timeouts)) == ([], 1)


def test_unreachable_stack_is_probed_again():
    process = Process(RetryableFailure("connection"), STACK)
    _span = process.start()
    process.run(7)
    assert [elapsed_s(span) for _, span in process.heartbeats()] == [7]


def test_forced_reporter_does_not_probe():
    process = Process(is_forced=True)
    _span = process.start()
    process.run(2)
    assert len(process.heartbeats()) == 1
    assert PROBE not in process.target.bodies


def test_heartbeat_is_sanitised_and_bounded():
    process = Process(STACK)
    span = process.start(password="hunter2hunter2", route="/cart")
    process.run(2)
    span.set_attributes({f"text{n}": "some text " * 400 for n in range(40)})
    process.run(5)
    (_, first), (_, second) = process.heartbeats()
    assert b"hunter2" not in first.SerializeToString()
    assert attributes_of(second)["route"] == "/cart"
    assert second.dropped_attributes_count == 40


def test_attributes_are_withheld_if_a_processor_could_scrub_them():
    class Scrubber(SpanProcessor):
        def _on_ending(self, span):
            span.set_attribute("customer", "")

    process = Process(STACK)
    process.provider.add_span_processor(Scrubber())
    _span = process.start(customer="4711")
    process.run(2)
    [(_, span)] = process.heartbeats()
    assert (span.name, attributes_of(span)) == ("work", {})
    process.provider.shutdown()


def test_span_that_the_application_lost_is_no_longer_reported():
    process = Process(STACK)
    span = process.start()
    process.run(2)
    del span
    process.run(20)
    assert len(process.heartbeats()) == 1
    assert not process.provider.open_spans.owners


def test_full_registry_keeps_the_oldest_spans(monkeypatch):
    monkeypatch.setattr(open_spans, "MAX_OPEN_SPANS", 8)
    monkeypatch.setattr(open_spans, "_KEPT_WHEN_FULL", 6)
    process = Process()
    spans = [process.start() for _ in range(9)]
    assert process.provider.open_spans.spans() == spans[:6]
    for span in spans:
        span.end()
    assert not process.provider.open_spans.owners
    process.reporter.shutdown(5)


def test_snapshot_of_one_trace_can_be_forwarded_by_another_process():
    executor, requester = Process(), Process(STACK)
    span = executor.provider.get_tracer("tests").start_span("a")
    copies = [running.copy_open_span(span, span.start_time + 1)]
    payload = running.SpanEncoder({}).encode(copies).payload
    running.forward_heartbeat(requester.provider, payload)
    requester.run(1)
    assert [sent.name for _, sent in requester.heartbeats()] == ["a"]
    assert span.is_recording()
    executor.reporter.shutdown(5)


@pytest.mark.filterwarnings("ignore:.*fork:DeprecationWarning")
@needs_fork
def test_forked_child_reports_only_its_own_spans():
    process = Process(is_forced=True)
    _inherited = process.start("parent")
    process.run(2)
    if (pid := os.fork()) == 0:
        names = None
        try:
            process.target.bodies.clear()
            _own = process.start("child")
            process.run(6)
            names = [span.name for _, span in process.heartbeats()]
        finally:
            os._exit(names != ["child"])
    process.reporter.shutdown(5)
    assert os.waitpid(pid, 0)[1] == 0
