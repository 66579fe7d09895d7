"""`DeliveryWorker`, driven step by step with a fake clock."""

import logging
import math

import pytest

from kit.export.bench import DOWN, Bench
from kit.export.fakes import FakeTarget, FakeTransport, decode
from zerostate.telemetry.export import RetryConfig
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    PermanentFailure,
    RetryableFailure,
)
from zerostate.telemetry.export.delivery import DRAIN_ATTEMPTS, DRAIN_WAIT_S
from zerostate.telemetry.export.durations import MAX_WAIT_S
from zerostate.units import NS_PER_S


def test_batches_are_sent_in_order_and_counted() -> None:
    target = FakeTarget()
    bench = Bench(target)
    bench.offer(1, 2)
    bench.offer(3)

    assert bench.work() is None

    assert target.received == [1, 2, 3]
    assert (bench.at.exported, bench.at.queued, bench.at.pending_bytes) == (3, 0, 0)


@pytest.mark.parametrize(
    "limit", [{"max_batch_spans": 3}, {"max_batch_spans": 100, "max_request_bytes": 30}]
)
def test_pending_batches_are_merged_up_to_limit(limit) -> None:
    target = FakeTarget()
    bench = Bench(target, **limit)
    for spans in ([1], [2, 3], [4], [5], [6, 7]):
        bench.offer(*spans)

    bench.work()

    assert [decode(body) for body in target.bodies] == [[1, 2, 3], [4, 5], [6, 7]]
    assert (bench.at.exported, bench.at.queued, bench.at.pending_bytes) == (7, 0, 0)


def test_flush_waits_for_merged_batch() -> None:
    bench = Bench(FakeTarget.returning(DOWN), max_batch_spans=10)
    bench.offer(1)
    mark = bench.delivery.mark()
    bench.offer(2)

    wait_s = bench.work()
    assert not bench.delivery.wait_for(mark, 0)

    bench.clock.advance(wait_s)
    bench.work()
    assert bench.delivery.wait_for(mark, 0)


def test_retried_batch_is_not_merged() -> None:
    """Receivers deduplicate retried requests by their bytes."""
    target = FakeTarget.returning(DOWN)
    bench = Bench(target, max_batch_spans=10)
    bench.offer(1)
    wait_s = bench.work()
    bench.offer(2)
    bench.offer(3)

    bench.clock.advance(wait_s)
    bench.work()

    assert [decode(body) for body in target.bodies] == [[1], [2, 3]]


def test_retry_uses_exponential_backoff() -> None:
    target = FakeTarget.returning(DOWN, DOWN, DOWN)
    bench = Bench(target, retry=RetryConfig(initial_s=1, max_s=30))
    bench.offer(1)
    waits = []

    while (wait_s := bench.work()) is not None:
        waits.append(wait_s)
        bench.clock.advance(wait_s)

    assert waits == [1, 2, 4]
    assert target.received == [1]


def test_retry_after_is_honoured() -> None:
    target = FakeTarget.returning(RetryableFailure("429", retry_after_s=17))
    bench = Bench(target)
    bench.offer(1)

    assert bench.work() == 17
    bench.delivery.skip_backoff()
    assert bench.work() == 17
    bench.clock.advance(17)
    assert bench.work() is None
    assert target.received == [1]


def test_skip_backoff_applies_once() -> None:
    bench = Bench(FakeTarget.returning(DOWN, DOWN))
    bench.offer(1)
    bench.work()

    bench.delivery.skip_backoff()

    assert bench.work() == 2
    assert bench.at.queued == 1


def test_batch_is_dropped_after_max_elapsed_time() -> None:
    target = FakeTarget.returning(DOWN, DOWN, DOWN)
    bench = Bench(target, retry=RetryConfig(initial_s=1, max_s=1, max_elapsed_s=2.5))
    bench.offer(1)
    bench.offer(2)

    while (wait_s := bench.work()) is not None:
        bench.clock.advance(wait_s)

    assert target.received == [2]
    assert bench.at.dropped == {"gave_up": 1}


def test_zero_max_elapsed_disables_retries() -> None:
    bench = Bench(FakeTarget.returning(DOWN), retry=RetryConfig(max_elapsed_s=0))
    bench.offer(1)

    bench.work()

    assert bench.at.dropped == {"gave_up": 1}


def test_permanent_failure_is_not_retried() -> None:
    target = FakeTarget.returning(PermanentFailure("400", "HTTP 400: no"))
    bench = Bench(target)
    bench.offer(1, 2)
    bench.offer(3)

    assert bench.work() is None

    assert target.received == [3]
    assert bench.at.dropped == {"refused": 2}


def test_partially_rejected_spans_are_counted(caplog) -> None:
    bench = Bench(FakeTarget.returning(ExportSuccess(2, "too old")))
    bench.offer(1, 2, 3)

    bench.work()

    assert (bench.at.exported, bench.at.dropped) == (1, {"rejected": 2})
    assert [r.getMessage() for r in caplog.records] == ["telemetry: otlp: too old"]


def test_batches_over_memory_limit_are_dropped() -> None:
    target = FakeTarget.returning(DOWN)
    bench = Bench(target, max_pending_bytes=50, max_request_bytes=50)
    bench.offer(1, 2, 3)
    bench.work()
    bench.offer(4, 5)
    bench.offer(6)

    assert bench.at.pending_bytes == 50
    assert bench.at.dropped == {"bytes_full": 1}
    bench.clock.advance(60)
    bench.work()
    assert target.received == [1, 2, 3, 4, 5]
    assert bench.at.pending_bytes == 0


def test_failure_and_recovery_are_logged_once(caplog) -> None:
    caplog.set_level(logging.INFO)
    bench = Bench(FakeTarget.returning(DOWN, DOWN, DOWN))
    bench.offer(1)

    while (wait_s := bench.work()) is not None:
        bench.clock.advance(wait_s)

    assert [record.getMessage() for record in caplog.records] == [
        "telemetry: otlp: failed to export spans: HTTP 503",
        "telemetry: otlp: export of spans resumed",
    ]


def test_failure_log_includes_url_without_query(caplog) -> None:
    target = FakeTarget.returning(PermanentFailure("404", "HTTP 404"))
    target.url = "http://127.0.0.1:4318/traces?api-key=secret"
    bench = Bench(target)
    bench.offer(1)

    bench.work()

    assert [record.getMessage() for record in caplog.records] == [
        "telemetry: otlp at http://127.0.0.1:4318/traces: failed to export spans: HTTP 404"
    ]


def test_drain_stops_after_sending_everything() -> None:
    target = FakeTarget()
    bench = Bench(target)
    bench.offer(1)

    bench.delivery.drain(bench.clock.monotonic_ns() + 10 * NS_PER_S)
    bench.work()

    assert bench.delivery.is_stopped
    assert target.received == [1]


def test_drain_gives_up_on_unavailable_receiver() -> None:
    bench = Bench(FakeTarget.returning(*[DOWN] * 50))
    bench.offer(1)
    bench.offer(2)
    bench.work()

    bench.delivery.drain(bench.clock.monotonic_ns() + 30 * NS_PER_S)
    for _ in range(DRAIN_ATTEMPTS):
        bench.clock.advance(bench.work() or 0)

    assert bench.delivery.is_stopped
    assert bench.at.dropped == {"shutdown": 2}
    assert bench.now_s() < 30


def test_drain_caps_backoff_after_long_outage() -> None:
    bench = Bench(FakeTarget.returning(*[DOWN] * 50))
    bench.offer(1)
    for _ in range(6):
        bench.clock.advance(bench.work() or 0)
    started_s = bench.now_s()

    bench.delivery.drain(bench.clock.monotonic_ns() + 30 * NS_PER_S)
    while not bench.delivery.is_stopped:
        bench.clock.advance(bench.work() or 0)

    assert bench.now_s() - started_s <= DRAIN_ATTEMPTS * DRAIN_WAIT_S


def test_drain_gives_up_if_retry_is_past_deadline() -> None:
    bench = Bench(FakeTarget.returning(RetryableFailure("503", retry_after_s=60)))
    bench.offer(1)
    bench.work()

    bench.delivery.drain(bench.clock.monotonic_ns() + 5 * NS_PER_S)
    bench.work()

    assert bench.delivery.is_stopped
    assert bench.at.dropped == {"shutdown": 1}


def test_batch_offered_after_stop_is_counted() -> None:
    bench = Bench(FakeTarget())
    bench.delivery.abandon()

    bench.offer(1)

    assert bench.at.dropped == {"shutdown": 1}


def test_abandon_aborts_transport() -> None:
    target = FakeTarget()
    bench = Bench(target)

    bench.delivery.abandon()

    assert target.is_aborted


def test_wait_for_ignores_later_batches() -> None:
    bench = Bench(FakeTarget())
    bench.offer(1)
    mark = bench.delivery.mark()
    bench.offer(2)

    assert not bench.delivery.wait_for(mark, 0)
    bench.step()
    assert bench.delivery.wait_for(mark, 0)
    assert not bench.delivery.wait_for(bench.delivery.mark(), 0)


def test_repeated_warning_is_rate_limited(caplog) -> None:
    bench = Bench(FakeTarget.returning(*[PermanentFailure("401", "HTTP 401")] * 12))

    for span in range(10):
        bench.offer(span)
        bench.work()
    assert len(caplog.records) == 1
    bench.clock.advance(60)
    for span in range(2):
        bench.offer(span)
        bench.work()

    assert [record.getMessage() for record in caplog.records] == [
        "telemetry: otlp: failed to export spans: HTTP 401"
    ] * 2
    assert bench.at.dropped == {"refused": 12}


@pytest.mark.parametrize("endless", [math.inf, 1e10])
def test_infinite_max_elapsed_retries_forever(endless: float) -> None:
    target = FakeTarget.returning(*[DOWN] * 10)
    bench = Bench(target, retry=RetryConfig(max_s=endless, max_elapsed_s=endless))
    bench.offer(1)

    for _ in range(10):
        wait_s = bench.work()
        assert wait_s is not None
        bench.clock.advance(wait_s)
    assert bench.work() is None

    assert target.received == [1]


@pytest.mark.parametrize("endless", [math.inf, 1e10])
def test_attempt_timeout_is_clamped(endless: float) -> None:
    target = FakeTarget()
    bench = Bench(target, timeout_s=endless)
    bench.offer(1)
    bench.work()

    assert target.timeouts == [MAX_WAIT_S]


def test_shutdown_during_attempt_reports_timeout_and_leaves_closing_to_worker(
    monkeypatch, caplog
) -> None:
    bench, events = Bench(FakeTarget()), []

    def send_until_shutdown(*_):
        bench.delivery.abandon()
        bench.delivery.close()
        events.append("returned")
        return RetryableFailure("connection", "connection closed")

    monkeypatch.setattr(FakeTransport, "send", send_until_shutdown)
    monkeypatch.setattr(FakeTransport, "close", lambda _: events.append("closed"))
    bench.offer(1)

    bench.step()

    assert events == ["returned", "closed"]
    [message] = caplog.messages
    assert message.endswith("spans: no response before the shutdown timeout expired")
    assert bench.at.dropped == {"shutdown": 1}
