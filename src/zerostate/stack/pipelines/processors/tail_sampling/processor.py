"""The ``tail_sampling`` consumer, which spools requests and forwards the sampled traces."""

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
from zerostate.stack.pipelines.consumer import Consumer, SpanAccounting
from zerostate.stack.pipelines.processors.tail_sampling.failed_work import (
    traces_with_failed_work,
)
from zerostate.stack.pipelines.processors.tail_sampling.pending_traces import (
    SpoolLocations,
    ids_as_bytes,
)
from zerostate.stack.pipelines.processors.tail_sampling.sampler import (
    DecisionResult,
    Sampler,
)
from zerostate.stack.pipelines.processors.tail_sampling.settings import (
    TailSamplingSettings,
)
from zerostate.stack.pipelines.processors.tail_sampling.spool import Spool
from zerostate.stack.pipelines.processors.tail_sampling.tasks import failing_traces
from zerostate.stack.pipelines.span_batch import SpanBatch
from zerostate.stack.pipelines.thresholds import scale_probability
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store import Accepted
from zerostate.stack.store.writing.failure_log import FailureLog
from zerostate.stack.store.writing.group_commit import GroupCommitQueue
from zerostate.stack.store.writing.request_dedup import RequestCache

ROUND_S: Final = 1.0
"""Interval between decision rounds, as in the Collector."""

_GROUP_BYTES: Final = 2 * 1024 * 1024
"""Size of a group of requests that is decoded and written together: about 20 ms of work."""

_GROUP_COMMIT_DELAY_S: Final = 0.02
"""Group commit delay under load. Decoding requests in bulk takes half the time."""

_FORWARD_BATCH_BYTES: Final = 1024 * 1024
"""Size at which a batch of sampled spans is forwarded."""

_log: Final = logging.getLogger(__name__)


@final
class TailSampling:
    """Processor that spools spans on disk until their trace has a sampling decision.

    One thread decodes requests and makes decisions; another reads sampled spans from
    the spool.
    """

    def __init__(
        self,
        name: str,
        settings: TailSamplingSettings,
        following: Consumer,
        books: SpanAccounting,
        path: Path,
        *,
        clock: Clock | None = None,
    ) -> None:
        """Open the spool at `path` and recover its pending traces."""
        self._name = name
        self._next_consumer = following
        self._accounting = books
        self._spool = Spool(path)
        self._sampler = Sampler(settings, self._spool, clock or SystemClock())
        known = RequestCache()
        held, self._unfinished = self._sampler.restore(known)
        if unfinished := self._unfinished:
            unfinished = replace(
                unfinished,
                kept=unfinished.kept.after(unfinished.decision.forwarded_up_to),
            )
            held += unfinished.dropped_spans + sum(
                len(batch) for batch, _ in self._spans(unfinished.kept)
            )
            self._unfinished = unfinished
        books.restore(held)
        self._writes = GroupCommitQueue(
            self._sampler.take,
            group_bytes=_GROUP_BYTES,
            concurrency=1,
            known=known,
            linger_s=_GROUP_COMMIT_DELAY_S,
        )
        self._failures = FailureLog("sampling traces")
        self._overflow = asyncio.Event()
        self._max_traces = settings.num_traces
        self._has_warned = False

    async def consume(self, spans: SpanBatch) -> None:
        _, record = await self.consume_request(spans.encode())
        record()

    async def consume_request(self, body: bytes) -> tuple[Accepted, Callable[[], None]]:
        accepted = await self._writes.write(body)
        if self._sampler.is_over_capacity:
            self._overflow.set()
            if not self._has_warned:
                self._has_warned = True
                _log.warning(
                    "%s: more than %d traces are pending, so the oldest are decided "
                    "before decision_wait expires; raise num_traces",
                    self._name,
                    self._max_traces,
                )
        return accepted, partial(self._record, body, accepted)

    async def run(self) -> None:
        """Run decision rounds until cancelled. Pending traces stay spooled until the next start."""
        try:
            await PERIODIC.repeat(
                self._name, self.decide, ROUND_S, wakeup=self._overflow
            )
        finally:
            await self._writes.aclose()
            self._spool.close()

    async def decide(self) -> None:
        try:
            if self._unfinished is None:
                tasks = await self._writes.run(self._sampler.with_evidence)
                failing = await asyncio.to_thread(self._failing, tasks) if tasks else ()
                has_failed_work = None
                if (
                    due := await self._writes.run(self._sampler.to_examine)
                ) is not None:
                    has_failed_work = await asyncio.to_thread(self._examine, due)
                self._unfinished = await self._writes.run(
                    partial(self._sampler.decide, failing, has_failed_work)
                )
            if self._unfinished is not None:
                await self._record_dropped(self._unfinished)
                await self._forward(self._unfinished)
                await self._writes.run(self._sampler.finish)
                self._unfinished = None
        except StoreError as error:
            # No data is lost: the next round resumes from here.
            self._failures.failed(error)
        else:
            self._failures.recovered()

    async def _record_dropped(self, decided: DecisionResult) -> None:
        if count := decided.dropped_spans:
            last = decided.dropped.after(int(decided.dropped.requests[-1]) - 1)
            examples = (await asyncio.to_thread(list, self._spans(last)))[0][0]
            self._accounting.release(count)
            self._accounting.sample_out(self._name, examples, count - len(examples))
            self._unfinished = replace(decided, dropped_spans=0)

    async def _forward(self, decided: DecisionResult) -> None:
        """Forward the sampled spans, checkpointing progress after each batch."""
        batches = self._sampled(decided)
        while batch := await asyncio.to_thread(next, batches, None):
            spans, last = batch
            self._accounting.release(len(spans))
            try:
                await self._next_consumer.consume(spans)
            except OtlpDecodeError:
                # The spans were validated on receipt, so this is a bug. Do not block
                # the rest.
                _log.exception(
                    "%s: the next consumer rejected sampled spans", self._name
                )
                self._accounting.drop("malformed", spans)
            except BaseException:
                self._accounting.hold(len(spans))
                raise
            # Update memory first, so that a failed checkpoint does not cause a resend.
            self._unfinished = replace(
                decided, kept=decided.kept.after(last), dropped_spans=0
            )
            await asyncio.to_thread(self._spool.mark_forwarded, last)

    def _sampled(self, decided: DecisionResult) -> Iterator[tuple[SpanBatch, int]]:
        """Yield batches of the sampled spans, with the sampling probability in their tracestate."""
        decision = decided.decision
        at_random = decision.is_kept & (decision.probabilities < 1)
        ids = ids_as_bytes(decision.traces[at_random])
        known = dict(zip(ids, decision.probabilities[at_random].tolist(), strict=True))
        for spans, last in self._spans(decided.kept):
            if known:
                probabilities = [known.get(key, 1.0) for key in spans.trace_ids()]
                yield (
                    spans.with_trace_states(np.array(probabilities), scale_probability),
                    last,
                )
            else:
                yield spans, last

    def _spans(
        self, spool_locations: SpoolLocations
    ) -> Iterator[tuple[SpanBatch, int]]:
        """Yield batches of the spooled spans in `spool_locations`, each with its last request id.

        The output is deterministic, so the store can deduplicate a batch that is resent.
        """
        parts: list[SpanBatch] = []
        size = 0
        for request, traces in spool_locations.by_request():
            parts.append(self._spool.request(request).spans_of(traces))
            size += len(parts[-1].encode())
            if size >= _FORWARD_BATCH_BYTES or request == spool_locations.requests[-1]:
                yield SpanBatch.join(parts), request
                parts, size = [], 0

    def _failing(self, tasks: SpoolLocations) -> frozenset[bytes]:
        """Return the ids of the task traces that fail verification."""
        requests = b"".join(spans.encode() for spans, _ in self._spans(tasks))
        return frozenset(failing_traces(requests))

    def _examine(self, traces: SpoolLocations) -> dict[bytes, bool]:
        """Return whether each trace has failed work."""
        failed = traces_with_failed_work(spans for spans, _ in self._spans(traces))
        return {key: key in failed for key in ids_as_bytes(traces.traces)}

    def _record(self, body: bytes, accepted: Accepted) -> None:
        if not accepted.span_count:
            return
        if accepted.is_repeated:
            # A retry of a request that is already spooled.
            spans = SpanBatch(body, np.arange(accepted.span_count))
            self._accounting.sample_out(self._name, spans)
            return
        late = self._sampler.late_drops.pop(id(accepted))
        if late:
            self._accounting.sample_out(self._name, late)
        self._accounting.hold(accepted.span_count - (len(late) if late else 0))
