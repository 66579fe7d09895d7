"""`ExportPipeline` with real threads and a fake transport."""

import gc
import logging
import threading
import weakref

import pytest
from opentelemetry import context

from kit.export.bench import pipeline_to
from kit.export.fakes import (
    BYTES_PER_SPAN,
    LOGGER,
    FakeTarget,
    FakeTransport,
    Limits,
    destination,
    encode,
    put_all,
)
from zerostate.errors import ConfigError
from zerostate.telemetry.export import Encoded, ExportPipeline, SpanLedger
from zerostate.telemetry.export.batch import Outcome, PermanentFailure, RetryableFailure

LONG_S = 20
"""Longer than any test, so that threads never wake by timeout."""


class BlockingTransport(FakeTransport):
    """Transport that blocks each request until it is released or aborted."""

    def __init__(self, target: "BlockingTarget") -> None:
        super().__init__(target)
        self._held = target

    def send(self, body: bytes, timeout_s: float) -> Outcome:
        self._held.is_sending.set()
        assert self._held.may_respond.wait(LONG_S)
        if self._held.is_aborted:
            return RetryableFailure("connection")
        return super().send(body, timeout_s)

    def abort(self) -> None:
        super().abort()
        self._held.may_respond.set()


class BlockingTarget(FakeTarget):
    def __init__(self) -> None:
        super().__init__()
        self.is_sending = threading.Event()
        self.may_respond = threading.Event()

    def open(self) -> BlockingTransport:
        return BlockingTransport(self)


def test_spans_are_encoded_once_for_all_destinations() -> None:
    first, second = FakeTarget(), FakeTarget()
    sizes = []

    def counted(spans) -> Encoded:
        sizes.append(len(spans))
        return encode(spans)

    with pipeline_to(first, second, encoder=counted) as (pipeline, ledger):
        put_all(pipeline, ledger, range(1300))

        assert pipeline.force_flush(LONG_S)

        assert first.received == second.received == list(range(1300))
        assert sum(sizes) == 1300
        assert max(sizes) <= 512
        for at in ledger.snapshot().destinations.values():
            assert (at.exported, at.queued, at.dropped) == (1300, 0, {})


def test_full_batch_is_sent_before_delay() -> None:
    target = BlockingTarget()

    with pipeline_to(target) as (pipeline, ledger):
        put_all(pipeline, ledger, range(512))

        assert target.is_sending.wait(LONG_S)
        target.may_respond.set()


def test_partial_batch_is_sent_after_delay() -> None:
    target = BlockingTarget()

    with pipeline_to(target, limits=Limits(delay_s=0.01)) as (pipeline, ledger):
        put_all(pipeline, ledger, range(3))

        assert target.is_sending.wait(LONG_S)
        target.may_respond.set()
        assert pipeline.force_flush(LONG_S)
        assert target.received == [0, 1, 2]


def test_full_queue_drops_and_counts_newest_spans() -> None:
    stuck = threading.Event()

    def encoder(spans) -> Encoded:
        assert stuck.wait(LONG_S)
        return encode(spans)

    target = FakeTarget()
    limits = Limits(max_queue_spans=100, max_batch_spans=10)
    with pipeline_to(target, encoder=encoder, limits=limits) as (pipeline, ledger):
        put_all(pipeline, ledger, range(500))
        snapshot = ledger.snapshot()
        assert snapshot.imbalance() == {}
        dropped = snapshot.destinations["d0"].dropped["queue_full"]
        assert 390 <= dropped <= 400  # the encoder may have taken a batch meanwhile
        stuck.set()
        assert not pipeline.force_flush(0)
        assert pipeline.force_flush(LONG_S)
        assert len(target.received) == 500 - dropped
        assert target.received[:100] == list(range(100))


def test_slow_destination_does_not_block_others() -> None:
    slow, quick = BlockingTarget(), FakeTarget()

    with pipeline_to(slow, quick) as (pipeline, ledger):
        put_all(pipeline, ledger, range(2000))
        assert not pipeline.force_flush(0.05)

        pipeline._deliveries[1].wait_for(4, LONG_S)
        assert quick.received == list(range(2000))
        slow.may_respond.set()
        assert pipeline.force_flush(LONG_S)
        assert slow.received == list(range(2000))


def test_destinations_are_counted_separately() -> None:
    good, bad = FakeTarget(), FakeTarget.returning(PermanentFailure("401"))

    with pipeline_to(good, bad) as (pipeline, ledger):
        put_all(pipeline, ledger, range(10))

        assert not pipeline.force_flush(LONG_S)

        at = ledger.snapshot().destinations
        assert (at["d0"].exported, at["d0"].dropped) == (10, {})
        assert (at["d1"].exported, at["d1"].dropped) == (0, {"refused": 10})


def test_unencodable_span_is_counted() -> None:
    target = FakeTarget()

    def encoder(spans) -> Encoded:
        good = [span for span in spans if span % 2]
        return Encoded(encode(good).payload, len(spans) - len(good))

    with pipeline_to(target, encoder=encoder) as (pipeline, ledger):
        put_all(pipeline, ledger, range(10))
        pipeline.force_flush(LONG_S)

        at = ledger.snapshot().destinations["d0"]
        assert (at.exported, at.dropped) == (5, {"encoding": 5})
        assert target.received == [1, 3, 5, 7, 9]


def test_empty_batch_is_not_sent() -> None:
    target = FakeTarget()

    with pipeline_to(target, encoder=lambda s: Encoded(b"", len(s))) as (p, ledger):
        put_all(p, ledger, range(3))
        p.force_flush(LONG_S)

        assert target.bodies == []
        assert ledger.snapshot().destinations["d0"].dropped == {"encoding": 3}


def test_encoder_exception_drops_only_its_batch(caplog) -> None:
    target = FakeTarget()

    def encoder(spans) -> Encoded:
        if spans[0] == 0:
            raise RuntimeError("bug")
        return encode(spans)

    with pipeline_to(target, encoder=encoder) as (pipeline, ledger):
        put_all(pipeline, ledger, range(3))
        assert not pipeline.force_flush(LONG_S)
        put_all(pipeline, ledger, range(3, 6))
        assert pipeline.force_flush(LONG_S)

        assert target.received == [3, 4, 5]
        assert ledger.snapshot().destinations["d0"].dropped == {"encoding": 3}
    assert "failed to encode 3 spans" in caplog.text


def test_transport_exception_drops_only_its_batch(caplog) -> None:
    class Broken(FakeTransport):
        def send(self, body: bytes, timeout_s: float) -> Outcome:
            raise RuntimeError("bug")

    class BrokenTarget(FakeTarget):
        def open(self) -> Broken:
            return Broken(self)

    with pipeline_to(BrokenTarget()) as (pipeline, ledger):
        put_all(pipeline, ledger, range(3))
        pipeline.force_flush(LONG_S)

        assert ledger.snapshot().destinations["d0"].dropped == {"internal": 3}
    assert "export failed" in caplog.text


def test_oversized_batch_is_split() -> None:
    target = FakeTarget()
    bound = 3 * BYTES_PER_SPAN

    with pipeline_to(target, max_request_bytes=bound) as (pipeline, ledger):
        put_all(pipeline, ledger, range(10))
        assert pipeline.force_flush(LONG_S)

    assert target.received == list(range(10))
    assert max(len(body) for body in target.bodies) <= bound


def test_oversized_span_is_dropped_and_counted() -> None:
    target = FakeTarget()

    def encoder(spans) -> Encoded:
        return Encoded(b"".join(b"%010d" % s * (9 if s == 4 else 1) for s in spans))

    with pipeline_to(target, encoder=encoder, max_request_bytes=50) as (p, ledger):
        put_all(p, ledger, range(8))
        p.force_flush(LONG_S)

        assert ledger.snapshot().destinations["d0"].dropped == {"too_large": 1}
    assert target.received == [0, 1, 2, 3, 5, 6, 7]


def test_shutdown_flushes_and_counts_later_spans() -> None:
    target = FakeTarget()

    with pipeline_to(target) as (pipeline, ledger):
        put_all(pipeline, ledger, range(700))
        assert pipeline.shutdown(LONG_S)
        assert pipeline.shutdown(LONG_S)
        assert pipeline.force_flush(LONG_S)
        put_all(pipeline, ledger, range(5))

        assert target.received == list(range(700))
        at = ledger.snapshot().destinations["d0"]
        assert (at.exported, at.queued, at.dropped) == (700, 0, {"shutdown": 5})


def test_shutdown_before_first_span_starts_no_thread() -> None:
    before = threading.active_count()

    with pipeline_to(FakeTarget()) as (pipeline, _):
        assert pipeline.force_flush(0)
        assert pipeline.shutdown(0)
        assert threading.active_count() == before


def test_shutdown_honours_timeout_and_counts_every_span() -> None:
    target = BlockingTarget()

    with pipeline_to(target) as (pipeline, ledger):
        put_all(pipeline, ledger, range(700))
        assert target.is_sending.wait(LONG_S)

        assert not pipeline.shutdown(0.05)

        at = ledger.snapshot().destinations["d0"]
        assert (at.exported, at.queued, at.dropped) == (0, 0, {"shutdown": 700})


def test_shutdown_honours_timeout_when_encoder_hangs() -> None:
    is_encoding, may_encode = threading.Event(), threading.Event()

    def encoder(spans) -> Encoded:
        is_encoding.set()
        assert may_encode.wait(LONG_S)
        return encode(spans)

    with pipeline_to(FakeTarget(), encoder=encoder) as (pipeline, ledger):
        put_all(pipeline, ledger, range(700))
        assert is_encoding.wait(LONG_S)

        assert not pipeline.shutdown(0.05)

        at = ledger.snapshot().destinations["d0"]
        assert (at.queued, at.dropped) == (0, {"shutdown": 700})
        assert ledger.snapshot().imbalance() == {}
        encoder_thread = pipeline._threads[0]
        may_encode.set()
        encoder_thread.join(LONG_S)
        at = ledger.snapshot().destinations["d0"]
        assert (at.queued, at.dropped) == (0, {"shutdown": 700})


def test_concurrent_shutdown_exports_once() -> None:
    target = FakeTarget()

    with pipeline_to(target) as (pipeline, ledger):
        put_all(pipeline, ledger, range(100))
        threads = [
            threading.Thread(target=pipeline.shutdown, args=(LONG_S,)) for _ in range(4)
        ]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()

        assert target.received == list(range(100))


def test_export_threads_suppress_instrumentation() -> None:
    seen = []
    key = context._SUPPRESS_INSTRUMENTATION_KEY

    class Watching(FakeTransport):
        def send(self, body: bytes, timeout_s: float) -> Outcome:
            seen.append(context.get_value(key))
            return super().send(body, timeout_s)

    class WatchingTarget(FakeTarget):
        def open(self) -> Watching:
            return Watching(self)

    def encoder(spans) -> Encoded:
        seen.append(context.get_value(key))
        return encode(spans)

    with pipeline_to(WatchingTarget(), encoder=encoder) as (pipeline, ledger):
        put_all(pipeline, ledger, [1])
        pipeline.force_flush(LONG_S)

    assert seen == [True, True]
    assert context.get_value(key) is None


def test_put_from_finaliser_is_safe() -> None:
    class Node:
        pass

    target = FakeTarget()
    with pipeline_to(target, limits=Limits(max_batch_spans=1)) as (pipeline, ledger):
        nodes = []
        for number in range(200):
            node = Node()
            weakref.finalize(node, put_all, pipeline, ledger, [number])
            node.itself = node
            nodes.append(node)
        del node
        nodes.clear()
        gc.collect()

        assert pipeline.force_flush(LONG_S)
        assert sorted(target.received) == list(range(200))


def test_concurrent_puts_export_each_span_once() -> None:
    target = FakeTarget()
    limits = Limits(max_queue_spans=1 << 20, max_batch_spans=64)

    with pipeline_to(target, limits=limits) as (pipeline, ledger):
        threads = [
            threading.Thread(
                target=put_all,
                args=(pipeline, ledger, range(at * 2000, (at + 1) * 2000)),
            )
            for at in range(6)
        ]
        for thread in threads:
            thread.start()
        while any(thread.is_alive() for thread in threads):
            pipeline.force_flush(0.01)
            ledger.snapshot()
        for thread in threads:
            thread.join()
        assert pipeline.force_flush(LONG_S)

        assert sorted(target.received) == list(range(12_000))


def test_drops_are_reported_at_shutdown(caplog) -> None:
    with pipeline_to(FakeTarget.returning(PermanentFailure("400"))) as (
        pipeline,
        ledger,
    ):
        put_all(pipeline, ledger, range(3))
        pipeline.shutdown(LONG_S)

    lines = [r.getMessage() for r in caplog.records if r.levelno == logging.WARNING]
    assert lines[-1] == "telemetry: spans dropped: d0 refused=3"


def test_pipeline_requires_uniquely_named_destinations() -> None:
    def build(*names: str) -> None:
        configs = [destination(FakeTarget(), name) for name in names]
        ExportPipeline(encode, configs, Limits(), SpanLedger(), LOGGER)

    with pytest.raises(ConfigError, match="must not be empty"):
        build()
    with pytest.raises(ConfigError, match="duplicate name"):
        build("a", "a")
