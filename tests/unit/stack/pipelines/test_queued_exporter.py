import asyncio
import os
import sqlite3
from contextlib import closing, suppress

import pytest

from kit.stack.pipelines import batch
from kit.stack.stores import files_at_most
from kit.stack.virtual_time import run_jumping
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.pipelines.dropped_spans import DroppedSpans
from zerostate.stack.pipelines.exporters.queued import DirectExporter, QueuedExporter
from zerostate.stack.pipelines.exporters.sending import (
    BatchSettings,
    QueueSettings,
    RejectedError,
    RetrySettings,
    TryAgainError,
)
from zerostate.stack.pipelines.stats import ExporterAccount


class Destination:
    """Answers as it is told, then takes everything; knows the names of what it took."""

    def __init__(self, *answers: Exception | int) -> None:
        self.answers = list(answers)
        self.taken: list[list[str]] = []

    async def send(self, request: bytes) -> int:
        answer = self.answers.pop(0) if self.answers else 0
        if isinstance(answer, Exception):
            raise answer
        found = decode_protobuf(request).batch.resource_spans
        self.taken.append(
            [
                span.name
                for one in found
                for two in one.scope_spans
                for span in two.spans
            ]
        )
        return answer

    async def aclose(self) -> None:
        pass


class Exporter:
    """An exporter with its books, which sends one request at a time."""

    def __init__(self, path, destination, most_known=99, **queue) -> None:
        self.dropped_spans = DroppedSpans()
        self.account = ExporterAccount("otlp", self.dropped_spans)
        settings = QueueSettings(num_consumers=1, **queue)
        self.exporter = QueuedExporter(
            destination,
            settings,
            RetrySettings(),
            self.account,
            path / "q.db",
            most_known=most_known,
        )

    async def take(self, *names: str) -> None:
        spans = [Span(b"\1" * 16, os.urandom(8), name=one) for one in names]
        await self.exporter.consume(batch(*spans))

    async def send_all(self) -> None:
        running = asyncio.create_task(self.exporter.run())
        while self.account.queue_size:
            await self.exporter._change()
        running.cancel()
        await asyncio.wait([running])


def test_spans_are_sent_again_until_they_are_taken(tmp_path) -> None:
    async def run() -> None:
        destination = Destination(TryAgainError("busy"), TryAgainError("busy", 60))
        exporter = Exporter(tmp_path, destination)
        await exporter.take("a", "b")
        assert (exporter.account.queued, exporter.account.sent) == (2, 0)
        await exporter.send_all()
        assert destination.taken == [["a", "b"]]
        assert (exporter.account.queued, exporter.account.sent) == (0, 2)

    run_jumping(run())


def test_what_was_taken_is_sent_after_a_restart_in_one_request(tmp_path) -> None:
    async def run() -> None:
        before = Exporter(tmp_path, Destination())
        await asyncio.gather(before.take("a"), before.take("b"), before.take("c", "d"))
        destination = Destination()
        after = Exporter(tmp_path, destination)
        assert (after.account.queued, after.account.queue_size) == (4, 3)
        await after.send_all()
        assert sorted(destination.taken[0]) == ["a", "b", "c", "d"]
        assert Exporter(tmp_path, Destination()).account.queued == 0

    run_jumping(run())


def test_parts_that_are_on_disk_are_not_taken_again(tmp_path) -> None:
    async def run() -> None:
        destination = Destination()
        one_by_one = BatchSettings(max_size=1, min_size=0)
        exporter = Exporter(tmp_path, destination, batch=one_by_one)
        spans = batch(*(Span(b"\1" * 16, os.urandom(8), name=one) for one in "abc"))
        queued = []
        for limit_bytes in range(0, 1 << 20, 1 << 16):
            with files_at_most(limit_bytes), suppress(StoreUnavailableError):
                await exporter.exporter.consume(spans)
                break
            queued.append(exporter.account.queued)
        assert set(queued) >= {0, 1, 2}
        await exporter.send_all()
        assert destination.taken == [["a"], ["b"], ["c"]]
        assert (exporter.account.queued, exporter.account.sent) == (0, 3)

    run_jumping(run())


def test_a_long_queue_is_sent_in_order_and_hardly_any_of_it_is_in_memory(
    tmp_path,
) -> None:
    async def run() -> None:
        names = [str(one) for one in range(9)]
        for _ in range(2):
            # The second time, some wait since before.
            destination = Destination()
            exporter = Exporter(tmp_path, destination, most_known=2)
            for one in names:
                await exporter.take(one)
            assert len(exporter.exporter._waiting) <= 2
        await exporter.send_all()
        sent = [one for request in destination.taken for one in request]
        assert sent == names * 2

    run_jumping(run())


def test_a_request_that_is_not_wanted_takes_no_other_with_it(tmp_path) -> None:
    async def run() -> None:
        no = RejectedError("400")
        destination = Destination(no, no)
        exporter = Exporter(tmp_path, destination)
        await exporter.take("bad")
        await exporter.take("good", "better")
        await exporter.send_all()
        assert destination.taken == [["good", "better"]]
        assert (exporter.account.sent, exporter.account.queued) == (2, 0)
        assert exporter.account.dropped == {"rejected": 1}
        [lost] = exporter.dropped_spans.latest()
        assert (lost.name, lost.component, lost.reason) == ("bad", "otlp", "rejected")

    run_jumping(run())


def test_spans_are_lost_when_nobody_answers_for_too_long(tmp_path) -> None:
    async def run() -> None:
        destination = Destination(*[TryAgainError("busy")] * 100)
        exporter = Exporter(tmp_path, destination)
        await exporter.take("a")
        await exporter.send_all()
        assert exporter.account.dropped == {"not_reached": 1}
        # 5 s, 7.5 s, ... up to 30 s, a half more or less, within 5 minutes.
        assert 8 <= 100 - len(destination.answers) <= 24

    run_jumping(run())


@pytest.mark.parametrize(
    "queue",
    [
        {"queue_size": 2},
        {"queue_size": 3, "sizer": "items"},
        {"queue_size": 200, "sizer": "bytes"},
    ],
)
def test_what_finds_no_room_is_lost_and_holds_nobody_up(tmp_path, queue) -> None:
    async def run() -> None:
        exporter = Exporter(tmp_path, Destination(), **queue)
        for name in ("a", "b", "c"):
            await exporter.take(name, "x" * 40)
        lost = exporter.account.dropped["queue_full"]
        assert lost in {2, 4}
        assert exporter.account.queued == 6 - lost
        assert exporter.account.queue_size <= queue["queue_size"]

    run_jumping(run())


def test_senders_can_be_made_to_wait_for_room(tmp_path) -> None:
    async def run() -> None:
        exporter = Exporter(
            tmp_path, Destination(), queue_size=1, block_on_overflow=True
        )
        await exporter.take("a")
        waiting = asyncio.create_task(exporter.take("b"))
        await asyncio.sleep(0)
        running = asyncio.create_task(exporter.exporter.run())
        await waiting
        running.cancel()
        await asyncio.wait([running])
        assert exporter.account.dropped == {}

    run_jumping(run())


def test_requests_are_split_and_joined_to_the_size_that_is_asked_for(tmp_path) -> None:
    async def run() -> None:
        sizes = BatchSettings(min_size=4, max_size=4)
        destination = Destination()
        exporter = Exporter(tmp_path, destination, batch=sizes)
        await exporter.take(*"abcdefgh")
        await exporter.take("i")
        await exporter.take("j")
        await exporter.send_all()
        assert list(map(len, destination.taken)) == [4, 4, 2]

    run_jumping(run())


@pytest.mark.parametrize("is_newer", [False, True])
def test_a_queue_that_cannot_be_read_is_named(tmp_path, is_newer) -> None:
    path = tmp_path / "q.db"
    if is_newer:
        with closing(sqlite3.connect(path)) as db:
            db.execute("pragma user_version=99")
    else:
        path.write_bytes(b"no database" * 99)
    problem = "newer version" if is_newer else "is damaged"
    with pytest.raises(StoreCorruptError, match=problem) as caught:
        Exporter(tmp_path, Destination())
    assert str(path) in str(caught.value)


def test_without_a_queue_the_sender_learns_what_became_of_its_spans() -> None:
    async def run() -> None:
        account = ExporterAccount("otlp", DroppedSpans())
        destination = Destination(TryAgainError("busy"), RejectedError("400"), 1)
        exporter = DirectExporter(destination, account)
        spans = batch(Span(b"\1" * 16, b"\1" * 8), Span(b"\1" * 16, b"\2" * 8))
        with pytest.raises(StoreUnavailableError, match="busy"):
            await exporter.consume(spans)
        await exporter.consume(spans)
        await exporter.consume(spans)
        assert (account.refused, account.sent) == (2, 1)
        assert account.dropped == {"rejected": 3}

    asyncio.run(run())
