"""``tail_sampling``: takes requests, and hands on the traces that are kept."""

import asyncio
import logging
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final, final

import numpy as np

from zerostate.clock import Clock, SystemClock
from zerostate.errors import OtlpDecodeError, StoreError
from zerostate.stack.pipelines.consumer import Books, Consumer
from zerostate.stack.pipelines.processors.tail_sampling.held_traces import Pieces
from zerostate.stack.pipelines.processors.tail_sampling.sampler import Decided, Sampler
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    TailSamplingSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling.spool import Spool
from zerostate.stack.pipelines.processors.tail_sampling.tasks import failing_traces
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.store import Accepted
from zerostate.stack.store.failure_log import Trouble
from zerostate.stack.store.group_commit import GroupedWrites
from zerostate.stack.store.request_dedup import KnownRequests

ROUND_S: Final = 1.0
"""Between decisions, as in the Collector."""

_GROUP_BYTES: Final = 2 * 1024 * 1024
"""Requests read and written in one go: some 20 ms of work."""

_GATHERING_S: Final = 0.02
"""How long busy senders wait for each other: to read many requests at once takes half as
long."""

_HANDED_ON_BYTES: Final = 1024 * 1024
"""Size from which kept spans are handed on, however many more there are."""

_log: Final = logging.getLogger(__name__)


@final
class TailSampling:
    """Holds spans on disk until their trace is decided about.

    One thread reads requests and decides; another takes kept spans out of the spool.
    """

    def __init__(
        self,
        name: str,
        settings: TailSamplingSettings,
        following: Consumer,
        books: Books,
        path: Path,
        *,
        clock: Clock | None = None,
    ) -> None:
        """Take up what the spool at `path` holds."""
        self._name = name
        self._following = following
        self._books = books
        self._spool = Spool(path)
        self._sampler = Sampler(settings, self._spool, clock or SystemClock())
        known = KnownRequests()
        held, self._unfinished = self._sampler.restore(known)
        if left := self._unfinished:
            left = replace(left, kept=left.kept.after(left.decision.handed_on))
            held += left.dropped_spans + sum(
                len(one) for one, _ in self._spans(left.kept)
            )
            self._unfinished = left
        books.restore(held)
        self._writes = GroupedWrites(
            self._sampler.take,
            group_bytes=_GROUP_BYTES,
            at_once=1,
            known=known,
            gathering_s=_GATHERING_S,
        )
        self._trouble = Trouble("sampling traces")
        self._is_crowded = asyncio.Event()
        self._most_traces = settings.num_traces
        self._has_warned = False

    async def consume(self, spans: SpanBatch) -> None:
        """See `Consumer.consume`."""
        _, enter = await self.consume_request(spans.encode())
        enter()

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        """See `RequestConsumer.consume_request`."""
        accepted = await self._writes.write(body)
        if self._sampler.is_crowded:
            self._is_crowded.set()
            if not self._has_warned:
                self._has_warned = True
                _log.warning(
                    "%s: more than %d traces wait, so that the oldest are decided about "
                    "before decision_wait is over; raise num_traces",
                    self._name,
                    self._most_traces,
                )
        return accepted, partial(self._enter, body, accepted)

    async def run(self) -> None:
        """Decide until cancelled. What is not decided by then waits for the next start."""
        try:
            while True:
                try:
                    await self.decide()
                except Exception:  # noqa: BLE001 - a task's top: the next round may do better
                    _log.exception("%s: cannot decide", self._name)
                try:
                    async with asyncio.timeout(ROUND_S):
                        await self._is_crowded.wait()
                except TimeoutError:
                    pass
                self._is_crowded.clear()
        finally:
            await self._writes.aclose()
            self._spool.close()

    async def decide(self) -> None:
        """Decide about the traces whose time has come, and hand on those that are kept."""
        try:
            if self._unfinished is None:
                tasks = await self._writes.run(self._sampler.with_evidence)
                failing = await asyncio.to_thread(self._failing, tasks) if tasks else ()
                self._unfinished = await self._writes.run(
                    partial(self._sampler.decide, failing)
                )
            if self._unfinished is not None:
                await self._leave_out(self._unfinished)
                await self._hand_on(self._unfinished)
                await self._writes.run(self._sampler.finish)
                self._unfinished = None
        except StoreError as error:
            # Nothing is lost: the next round goes on from here.
            self._trouble.met(error)
        else:
            self._trouble.over()

    async def _leave_out(self, decided: Decided) -> None:
        if count := decided.dropped_spans:
            last = decided.dropped.after(int(decided.dropped.requests[-1]) - 1)
            shown = (await asyncio.to_thread(list, self._spans(last)))[0][0]
            self._books.release(count)
            self._books.sample_out(self._name, shown, count - len(shown))
            self._unfinished = replace(decided, dropped_spans=0)

    async def _hand_on(self, decided: Decided) -> None:
        """Hand on kept spans, and write down each time how far it came."""
        batches = self._spans(decided.kept)
        while found := await asyncio.to_thread(next, batches, None):
            spans, last = found
            self._books.release(len(spans))
            try:
                await self._following.consume(spans)
            except OtlpDecodeError:
                # They were read when they came, so that this is a bug; others must not wait.
                _log.exception("%s: spans are refused", self._name)
                self._books.drop("malformed", spans)
            except BaseException:
                self._books.hold(len(spans))
                raise
            # First, or they would be handed on again if this cannot be written down.
            self._unfinished = replace(
                decided, kept=decided.kept.after(last), dropped_spans=0
            )
            await asyncio.to_thread(self._spool.hand_on, last)

    def _spans(self, pieces: Pieces) -> Iterator[tuple[SpanBatch, int]]:
        """Yield some spans of traces in the spool, and the last request they are from.

        The same pieces give the same bytes, by which a store knows what it has already.
        """
        parts: list[SpanBatch] = []
        size = 0
        for request, traces in pieces.by_request():
            parts.append(self._spool.request(request).spans_of(traces))
            size += len(parts[-1].encode())
            if size >= _HANDED_ON_BYTES or request == pieces.requests[-1]:
                yield SpanBatch.join(parts), request
                parts, size = [], 0

    def _failing(self, tasks: Pieces) -> frozenset[bytes]:
        """Return the traces among some tasks that fail verification."""
        requests = b"".join(spans.encode() for spans, _ in self._spans(tasks))
        return frozenset(failing_traces(requests))

    def _enter(self, body: bytes, accepted: Accepted) -> None:
        if not accepted.span_count:
            return
        if accepted.is_repeated:
            # The same request again, whose sender had seen no answer.
            spans = SpanBatch(body, np.arange(accepted.span_count))
            self._books.sample_out(self._name, spans)
            return
        late = self._sampler.new.pop(id(accepted))
        if late:
            self._books.sample_out(self._name, late)
        self._books.hold(accepted.span_count - (len(late) if late else 0))
