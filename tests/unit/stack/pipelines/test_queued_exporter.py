import asyncio
import os
import sqlite3
from contextlib import closing, suppress

import pytest

from kit.stack.metrics import metric_request, point, time_ns
from kit.stack.pipelines import batch
from kit.stack.stores import file_size_limit
from kit.stack.virtual_time import run_jumping
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.otlp.metric_points import decode_points
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters import queued
from zerostate.stack.pipelines.exporters.queued import DirectExporter, QueuedExporter
from zerostate.stack.pipelines.exporters.sending import (
    BatchSettings,
    PermanentError,
    QueueSettings,
    RetryableError,
    RetrySettings,
    TooLargeError,
)
from zerostate.stack.pipelines.log_batch import MetricBatch
from zerostate.stack.pipelines.stats import ExporterStats


class Destination:
    """Fake sender that plays scripted responses, then accepts, recording the span names."""

    def __init__(self, *responses: Exception | int) -> None:
        self.responses = list(responses)
        self.received: list[list[str]] = []

    async def send(self, request: bytes) -> tuple[int, str]:
        response = self.responses.pop(0) if self.responses else 0
        if isinstance(response, Exception):
            raise response
        groups = decode_protobuf(request).batch.resource_spans
        self.received.append(
            [
                span.name
                for group in groups
                for scope in group.scope_spans
                for span in scope.spans
            ]
        )
        return response, "over\nquota" if response else ""

    async def aclose(self) -> None:
        pass


class Exporter:
    """A `QueuedExporter` with a single consumer, and its counters."""

    def __init__(self, path, destination, max_cached=99, **queue) -> None:
        self.dropped_spans = DroppedSpans()
        self.account = ExporterStats("otlp", self.dropped_spans)
        settings = QueueSettings(num_consumers=1, **queue)
        self.exporter = QueuedExporter(
            destination,
            settings,
            RetrySettings(),
            self.account,
            path / "q.db",
            max_cached=max_cached,
        )

    async def enqueue(self, *names: str) -> None:
        spans = [Span(b"\1" * 16, os.urandom(8), name=name) for name in names]
        await self.exporter.consume(batch(*spans))

    async def send_all(self) -> None:
        running = asyncio.create_task(self.exporter.run())
        while self.account.queue_size:
            await self.exporter._wait_for_change()
        running.cancel()
        await asyncio.wait([running])


def test_transient_failures_are_retried(tmp_path) -> None:
    async def run() -> None:
        destination = Destination(RetryableError("busy"), RetryableError("busy", 60))
        exporter = Exporter(tmp_path, destination)
        await exporter.enqueue("a", "b")
        assert (exporter.account.queued, exporter.account.sent) == (2, 0)
        await exporter.send_all()
        assert destination.received == [["a", "b"]]
        assert (exporter.account.queued, exporter.account.sent) == (0, 2)

    run_jumping(run())


def test_queued_requests_are_merged_and_sent_after_restart(tmp_path) -> None:
    async def run() -> None:
        before = Exporter(tmp_path, Destination())
        await asyncio.gather(
            before.enqueue("a"), before.enqueue("b"), before.enqueue("c", "d")
        )
        destination = Destination()
        after = Exporter(tmp_path, destination)
        assert (after.account.queued, after.account.queue_size) == (4, 3)
        await after.send_all()
        assert sorted(destination.received[0]) == ["a", "b", "c", "d"]
        assert Exporter(tmp_path, Destination()).account.queued == 0

    run_jumping(run())


def test_retry_skips_parts_already_queued(tmp_path) -> None:
    async def run() -> None:
        destination = Destination()
        one_by_one = BatchSettings(max_size=1, min_size=0)
        exporter = Exporter(tmp_path, destination, batch=one_by_one)
        spans = batch(*(Span(b"\1" * 16, os.urandom(8), name=name) for name in "abc"))
        queued = []
        for limit_bytes in range(0, 1 << 20, 1 << 16):
            with file_size_limit(limit_bytes), suppress(StoreUnavailableError):
                await exporter.exporter.consume(spans)
                break
            queued.append(exporter.account.queued)
        assert set(queued) >= {0, 1, 2}
        await exporter.send_all()
        assert destination.received == [["a"], ["b"], ["c"]]
        assert (exporter.account.queued, exporter.account.sent) == (0, 3)

    run_jumping(run())


def test_long_queue_is_sent_in_order_with_bounded_memory(
    tmp_path,
) -> None:
    async def run() -> None:
        names = [str(number) for number in range(9)]
        for _ in range(2):
            # The second exporter also finds the first one's backlog.
            destination = Destination()
            exporter = Exporter(tmp_path, destination, max_cached=2)
            for name in names:
                await exporter.enqueue(name)
            assert len(exporter.exporter._waiting) <= 2
        await exporter.send_all()
        sent = [name for request in destination.received for name in request]
        assert sent == names * 2

    run_jumping(run())


def test_rejected_request_does_not_drop_merged_requests(tmp_path) -> None:
    async def run() -> None:
        rejection = PermanentError("400")
        destination = Destination(rejection, rejection)
        exporter = Exporter(tmp_path, destination)
        await exporter.enqueue("bad")
        await exporter.enqueue("good", "better")
        await exporter.send_all()
        assert destination.received == [["good", "better"]]
        assert (exporter.account.sent, exporter.account.queued) == (2, 0)
        assert exporter.account.dropped == {"rejected": 1}
        [lost] = exporter.dropped_spans.latest()
        assert (lost.name, lost.component, lost.reason) == ("bad", "otlp", "rejected")

    run_jumping(run())


def test_spans_are_dropped_after_max_elapsed_time(tmp_path) -> None:
    async def run() -> None:
        destination = Destination(*[RetryableError("busy")] * 100)
        exporter = Exporter(tmp_path, destination)
        await exporter.enqueue("a")
        await exporter.send_all()
        assert exporter.account.dropped == {"not_reached": 1}
        # Delays of 5 s, 7.5 s, ... up to 30 s, with 50% jitter, for 5 minutes.
        assert 8 <= 100 - len(destination.responses) <= 24

    run_jumping(run())


@pytest.mark.parametrize(
    "queue",
    [
        {"queue_size": 2},
        {"queue_size": 3, "sizer": "items"},
        {"queue_size": 200, "sizer": "bytes"},
    ],
)
def test_full_queue_drops_without_blocking(tmp_path, queue) -> None:
    async def run() -> None:
        exporter = Exporter(tmp_path, Destination(), **queue)
        for name in ("a", "b", "c"):
            await exporter.enqueue(name, "x" * 40)
        lost = exporter.account.dropped["queue_full"]
        assert lost in {2, 4}
        assert exporter.account.queued == 6 - lost
        assert exporter.account.queue_size <= queue["queue_size"]

    run_jumping(run())


def test_block_on_overflow_waits_for_capacity(tmp_path) -> None:
    async def run() -> None:
        exporter = Exporter(
            tmp_path, Destination(), queue_size=1, block_on_overflow=True
        )
        await exporter.enqueue("a")
        waiting = asyncio.create_task(exporter.enqueue("b"))
        await asyncio.sleep(0)
        running = asyncio.create_task(exporter.exporter.run())
        await waiting
        running.cancel()
        await asyncio.wait([running])
        assert exporter.account.dropped == {}

    run_jumping(run())


def test_requests_are_split_and_merged_to_batch_size(tmp_path) -> None:
    async def run() -> None:
        sizes = BatchSettings(min_size=4, max_size=4)
        destination = Destination()
        exporter = Exporter(tmp_path, destination, batch=sizes)
        await exporter.enqueue(*"abcdefgh")
        await exporter.enqueue("i")
        await exporter.enqueue("j")
        await exporter.send_all()
        assert list(map(len, destination.received)) == [4, 4, 2]

    run_jumping(run())


@pytest.mark.parametrize("is_newer", [False, True])
def test_unreadable_queue_error_names_the_file(tmp_path, is_newer) -> None:
    path = tmp_path / "q.db"
    if is_newer:
        with closing(sqlite3.connect(path)) as db:
            db.execute("pragma user_version=99")
    else:
        path.write_bytes(b"no database" * 99)
    problem = "newer version" if is_newer else "is corrupt"
    with pytest.raises(StoreCorruptError, match=problem) as caught:
        Exporter(tmp_path, Destination())
    assert str(path) in str(caught.value)


def test_direct_exporter_propagates_retryable_errors_and_counts_drops() -> None:
    async def run() -> None:
        account = ExporterStats("otlp", DroppedSpans())
        destination = Destination(RetryableError("busy"), PermanentError("400"), 1)
        exporter = DirectExporter(destination, account)
        spans = batch(Span(b"\1" * 16, b"\1" * 8), Span(b"\1" * 16, b"\2" * 8))
        with pytest.raises(StoreUnavailableError, match="busy"):
            await exporter.consume(spans)
        await exporter.consume(spans)
        await exporter.consume(spans)
        assert (account.refused, account.sent) == (2, 1)
        assert account.dropped == {"rejected": 3}

    asyncio.run(run())


def test_metrics_are_sent_in_order_after_an_outage(tmp_path) -> None:
    times, attempts = [], []

    class Recovering(Destination):
        async def send(self, request):
            attempts.append(request)
            if len(attempts) <= 5:
                raise RetryableError("down")
            times.extend(p.message.time_unix_nano for p in decode_points(request))
            return 0, ""

    async def run() -> None:
        account = ExporterStats("otlp", DroppedSpans(), "metrics")
        exporter = QueuedExporter(
            Recovering(), QueueSettings(), RetrySettings(), account, tmp_path / "q.db"
        )
        running = asyncio.create_task(exporter.run())
        for second in range(8):
            body = metric_request("counter", [point(0, second, second)])
            await exporter.consume(MetricBatch.decode(body)[0])
            await asyncio.sleep(0.1)
        while account.queue_size:
            await exporter._wait_for_change()
        running.cancel()
        await asyncio.wait([running])

    run_jumping(run())

    assert times == [int(time_ns(second)) for second in range(8)]


def test_partial_success_is_clamped_and_its_reason_is_logged_once(caplog) -> None:
    account = ExporterStats("otlp", DroppedSpans())
    exporter = DirectExporter(Destination(5, 1, 0), account)

    for _ in range(3):
        asyncio.run(exporter.consume(batch(Span(b"\1" * 16, b"\1" * 8))))

    assert (account.sent, account.dropped) == (1, {"rejected": 2})
    assert caplog.messages == [
        "exporter otlp: the destination rejects spans: over\\nquota",
        "exporter otlp: recovered",
    ]


def test_unexpected_error_requeues_only_the_unsent_requests(
    tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(queued, "_ERROR_BACKOFF_S", 0)

    async def run() -> None:
        destination = Destination(PermanentError("too large"), 0, OSError("bug"))
        exporter = Exporter(tmp_path, destination)
        await exporter.enqueue("a")
        await exporter.enqueue("b")
        async with asyncio.timeout(60):
            await exporter.send_all()
        assert destination.received == [["a"], ["b"]]

    asyncio.run(run())


class LimitedDestination(Destination):
    async def send(self, request: bytes) -> tuple[int, str]:
        if len(request) > 50_000:
            raise TooLargeError("too large")
        return await super().send(request)


LARGE_NAMES = [str(number) * 20_000 for number in range(8)]


@pytest.mark.parametrize("is_queued", [True, False])
def test_too_large_request_is_split_in_order_and_loses_only_the_oversized_item(
    tmp_path, is_queued
) -> None:
    async def run() -> None:
        destination = LimitedDestination()
        exporter = Exporter(tmp_path, destination)
        if not is_queued:
            exporter.exporter = DirectExporter(destination, exporter.account)
        await exporter.enqueue(*LARGE_NAMES[:3], "x" * 60_000, *LARGE_NAMES[3:])
        if is_queued:
            await exporter.send_all()
        assert [name for part in destination.received for name in part] == LARGE_NAMES
        account = exporter.account
        assert (account.sent, account.queued) == (8, 0)
        assert account.dropped == {"rejected": 1}

    run_jumping(run())


def test_outage_between_parts_drops_only_the_unsent_ones(tmp_path) -> None:
    async def run() -> None:
        destination = LimitedDestination(0, RetryableError("down", 600))
        exporter = Exporter(tmp_path, destination)
        await exporter.enqueue(*LARGE_NAMES)
        await exporter.send_all()
        account = exporter.account
        assert (account.sent, account.queued) == (2, 0)
        assert account.dropped == {"not_reached": 6}

    run_jumping(run())


def test_small_request_is_not_split(tmp_path) -> None:
    async def run() -> None:
        exporter = Exporter(tmp_path, Destination(TooLargeError("too large")))
        await exporter.enqueue("a", "b")
        await exporter.send_all()
        assert exporter.account.dropped == {"rejected": 2}

    run_jumping(run())
