"""Bursts and outages: data stays until memory is full, and a trace shows what it has lost."""

import logging
import math
import threading
from contextlib import contextmanager

import pytest

from kit.export.bench import DOWN, Bench, pipeline_to
from kit.export.fakes import FakeTarget, FakeTransport, Limits, destination, put_all
from kit.stack.temp_store import query_client
from zerostate import TelemetryConfig, init_tracer
from zerostate.cli.trace.findings import trace_finding_lines
from zerostate.stack.findings import ranking
from zerostate.stack.otlp import decode_protobuf
from zerostate.telemetry import BatchConfig
from zerostate.telemetry.export import ExportPipeline, HttpTarget
from zerostate.telemetry.export.awaited import AwaitedReceiver, AwaitedTarget
from zerostate.telemetry.export.batch import ExportSuccess, PermanentFailure
from zerostate.telemetry.export.delivery import RETRY_TIMEOUT_S
from zerostate.telemetry.export.lost_spans import MARKER
from zerostate.telemetry.settings.destinations import logs_destination
from zerostate.telemetry.settings.effective import resolve

TIMEOUT_S = 20


@contextmanager
def starved_encoder():
    resumed, cycle = threading.Event(), ExportPipeline._cycle

    def late_cycle(self, *, is_due):
        assert resumed.wait(TIMEOUT_S)
        cycle(self, is_due=is_due)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ExportPipeline, "_cycle", late_cycle)
        try:
            yield
        finally:
            resumed.set()


def tracing(target, batch=None, **settings):
    destinations = (destination(target, **settings),)
    return init_tracer(
        TelemetryConfig(service_name="shop", destinations=destinations, batch=batch)
    )


def record_rows(telemetry, count, text=""):
    for _ in range(count):
        telemetry.get_tracer("shop").start_span("row", attributes={"text": text}).end()


def findings_of(target, root):
    client = query_client(*(decode_protobuf(body).batch for body in target.bodies))
    trace_id = root.get_span_context().trace_id
    return client.get(f"/api/zs/traces/{trace_id:032x}/findings").json()


def test_burst_beyond_the_usual_queue_is_exported():
    with tracing(FakeTarget()) as telemetry, starved_encoder():
        record_rows(telemetry, 5000)

    assert telemetry.stats().destinations["otlp"].exported == 5000


def test_burst_is_limited_in_bytes_and_the_limit_is_released():
    with tracing(FakeTarget(), max_pending_bytes=1 << 20) as telemetry:
        for _ in range(2):
            with starved_encoder():
                telemetry.force_flush(0)
                record_rows(telemetry, 2048)
                record_rows(telemetry, 200, "x" * 10_000)
                assert 90 < telemetry.stats().queue_spans - 2048 < 110
            telemetry.force_flush(TIMEOUT_S)


def test_burst_of_log_records_is_queued_and_extends_the_flush():
    config = TelemetryConfig(destinations=(destination(FakeTarget()),))
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(HttpTarget, "open", lambda _: FakeTransport(FakeTarget()))
        with init_tracer(config) as telemetry, starved_encoder():
            telemetry.send_logs()
            for _ in range(5000):
                telemetry._logs.emit(
                    logging.makeLogRecord({"name": "shop", "msg": "row", "levelno": 20})
                )
            assert telemetry.log_stats().queue_spans == 5000
            assert telemetry._logs_timeout_s() == 3


@pytest.mark.parametrize("max_read_spans", [5, 1000])
def test_trace_reports_the_spans_that_a_full_queue_dropped(max_read_spans, monkeypatch):
    monkeypatch.setattr(ranking, "MAX_READ_SPANS", max_read_spans)
    target, batch = FakeTarget(), BatchConfig(max_queue_spans=10, max_batch_spans=10)
    with tracing(target, batch) as telemetry:
        with telemetry.get_tracer("shop").start_as_current_span("import") as root:
            with starved_encoder():
                record_rows(telemetry, 25)
            telemetry.force_flush(TIMEOUT_S)

    assert telemetry.stats().destinations["otlp"].exported == 11
    response = findings_of(target, root)
    assert [each["kind"] for each in response["findings"]] == ["incomplete_trace"]
    assert "dropped at least 15 spans" in trace_finding_lines(response)[-1]


def test_trace_reports_a_batch_that_its_destination_lost():
    target = FakeTarget.returning(PermanentFailure("400"))
    with tracing(target) as telemetry:
        with telemetry.get_tracer("shop").start_as_current_span("import") as root:
            record_rows(telemetry, 3)
            assert not telemetry.force_flush(TIMEOUT_S)

    [finding] = findings_of(target, root)["findings"]
    assert "dropped at least 3 spans" in finding["evidence"]


def test_trace_that_is_lost_entirely_gets_no_marker():
    target = FakeTarget.returning(PermanentFailure("400"))
    with tracing(target) as telemetry:
        with telemetry.get_tracer("shop").start_as_current_span("import"):
            record_rows(telemetry, 3)
        telemetry.force_flush(TIMEOUT_S)
        record_rows(telemetry, 1)

    assert target.bodies
    assert MARKER.encode() not in b"".join(target.bodies)


def fail_for_long(bench):
    for _ in range(3):
        bench.work()
        bench.clock.advance(RETRY_TIMEOUT_S)


def test_batch_outlasts_a_long_outage_while_memory_is_free():
    target = FakeTarget.returning(DOWN, DOWN, DOWN)
    bench = Bench(target)
    bench.offer(1)

    fail_for_long(bench)
    bench.work()

    assert (target.received, bench.at.dropped) == ([1], {})


def test_failing_batch_makes_way_in_a_full_queue():
    target = FakeTarget.returning(DOWN, DOWN)
    bench = Bench(target, max_pending_bytes=20, max_request_bytes=20)
    for span in (1, 2, 3):
        bench.offer(span)

    fail_for_long(bench)

    assert (target.received, bench.at.dropped) == ([2], {"bytes_full": 1, "gave_up": 1})


def test_overflow_that_has_cleared_does_not_limit_a_later_outage():
    target = FakeTarget.returning(ExportSuccess(), ExportSuccess(), DOWN, DOWN, DOWN)
    bench = Bench(target, max_pending_bytes=20, max_request_bytes=20)
    for span in (1, 2, 3):
        bench.offer(span)
    bench.work()
    assert bench.at.dropped == {"bytes_full": 1}
    bench.offer(4)

    fail_for_long(bench)
    bench.work()

    assert (target.received, bench.at.dropped) == ([1, 2, 4], {"bytes_full": 1})


def test_log_records_use_the_spool(tmp_path):
    spool = logs_destination(resolve(TelemetryConfig(spool_dir=tmp_path))).spool

    assert spool.directory == str(tmp_path)


def awaited(find):
    template = HttpTarget(url="http://127.0.0.1:1/v1/traces")
    return AwaitedTarget(template, AwaitedReceiver(find, searched_s=-math.inf))


def test_absent_receiver_causes_no_wait_and_no_warning(caplog):
    with pipeline_to(awaited(str), limits=Limits()) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])

        assert pipeline.force_flush(TIMEOUT_S)
        assert pipeline.shutdown(TIMEOUT_S)
    assert caplog.records == []
