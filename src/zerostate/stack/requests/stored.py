"""The stored histograms of requests."""

import asyncio
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache, partial
from itertools import chain
from typing import Final, final

from typing_extensions import override

from zerostate.errors import ZeroStateError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.counters import MinuteCounters, Recent
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.readings import Readings
from zerostate.stack.derived.request_counts import Key, Packed, RequestCounts, View
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.requests.estimates import estimate
from zerostate.stack.requests.figures import RequestFigures, key_in_view
from zerostate.stack.requests.retries import Repeated, attempts_in, may_be_repeated
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.partial_minutes import cut_query
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery, OperationMetrics
from zerostate.trace_analysis.queues.retries import NO_ATTEMPTS

_REVISION: Final = 10
"""Raise it if the model of a request or the fields of a key change."""

_LENGTHS: Final = (144, 6, 1)
"""Digests are merged by day and by hour, because the long steps of charts start on the hour."""

_MAX_RUNS: Final = 4
"""With more separate runs of minutes to estimate, one query for all of them is faster."""

_MAX_UNMERGED_BYTES: Final = 10**6
"""Digests are added up once they have this size, so that a long range needs little memory."""


@final
class StoredRequests(MinuteCounters[RequestCounts, Packed]):
    name = "requests"

    def __init__(
        self,
        reader: Reader,
        evaluator: Consumer,
        readings: Readings,
        repeated: Repeated,
    ) -> None:
        super().__init__(evaluator, readings)
        self._repeated = repeated
        self._metrics = reader.operation_metrics
        self._estimate = partial(estimate, rates=self.data.sources.rates)

    async def figures(
        self, query: MetricsQuery, view: View, *, waits: bool
    ) -> RequestFigures:
        """Return the requests of a query.

        If the histograms cannot be read, the result is an estimate. The rounds report the cause.
        """
        minutes = range(query.first_minute, query.last_minute + 1)
        select = cache(partial(key_in_view, query, view))
        counts, attempts = None, NO_ATTEMPTS
        is_complete = False
        with suppress(ZeroStateError), self.data.reporting_damage():
            recent = await self._recent(minutes, query.starts_ns, waits=waits)
            runs = self._inexact_runs(minutes, recent)
            counts = await self._counts(query, recent, runs, select)
            is_settled = True
            if any(map(may_be_repeated, counts.keys)):
                found, is_settled = await self._repeated(minutes, waits=waits)
                step_s = _step_minutes(query) * 60
                attempts = await asyncio.to_thread(attempts_in, query, found, step_s)
            is_complete = recent.is_complete and is_settled
        if counts is None:
            spans = await self._metrics(query)
            counts = await asyncio.to_thread(
                lambda: self._estimate(spans, RequestCounts()).with_keys(select)
            )
        return await asyncio.to_thread(
            RequestFigures, counts, attempts, is_complete=is_complete
        )

    def _inexact_runs(
        self, minutes: range, recent: Recent[RequestCounts]
    ) -> list[range]:
        """Return the minutes that may have spans which their histograms lack."""
        inexact = {
            *recent.outdated,
            # The estimate of a minute without histograms needs those of the previous one.
            *(each - 1 for each in recent.outdated - recent.counters.keys()),
            *(n for n, each in recent.counters.items() if not each.is_exact),
            *self._feed.state.expiring,
        }
        return _few_runs(each for each in inexact if each in minutes)

    async def _counts(
        self,
        query: MetricsQuery,
        recent: Recent[RequestCounts],
        runs: Sequence[range],
        select: Callable[[Key], Key | None],
    ) -> RequestCounts:
        """Add up the histograms of a query, with estimates for some runs of minutes."""
        parts: list[Iterable[RequestCounts]] = []
        first = query.first_minute
        for run in runs:
            parts.append(self._counted(query, recent, range(first, run.start)))
            spans = [
                replace(row, minute=query.step_of(row.minute))
                for part in cut_query(query, run)
                for row in await self._metrics(part)
            ]
            counted = self._counted(query, recent, run)
            known = await asyncio.to_thread(_added, counted, query)
            parts.append([await asyncio.to_thread(self._estimate, spans, known)])
            first = run.stop
        parts.append(self._counted(query, recent, range(first, query.last_minute + 1)))
        selected = (each.with_keys(select) for each in chain.from_iterable(parts))
        return await asyncio.to_thread(_added, selected, query)

    def _counted(
        self, query: MetricsQuery, recent: Recent[RequestCounts], minutes: range
    ) -> Iterator[RequestCounts]:
        """Yield the histograms of some minutes. None crosses a step of the query. Blocks."""
        if not minutes:
            return
        yield from (each for n, each in recent.counters.items() if n in minutes)
        replaced = {each // SLOT_MINUTES for each in recent.replaced}
        starts = range(query.first_minute, minutes.stop, _step_minutes(query))
        times_s = range(minutes.start * 60, minutes.stop * 60)
        unused = [each for each in recent.replaced if each in minutes]
        for digest in self._table.covering(
            range(minutes[0] // SLOT_MINUTES, minutes[-1] // SLOT_MINUTES + 1),
            alone=replaced,
            step_starts=starts,
        ):
            counts = RequestCounts.unpack(digest).during(times_s)
            yield counts.without_minutes(unused) if unused else counts

    @override
    def _open_table(self, database: Database) -> DigestTable[Packed]:
        return DigestTable(
            database, self.name, _REVISION, Packed, _merge, lengths=_LENGTHS
        )

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, RequestCounts]:
        return _by_minute(reading.counts.requests, batch)

    @override
    async def _analyse(
        self, offers: Mapping[int, RequestCounts]
    ) -> Mapping[int, RequestCounts]:
        sampled = {n: each for n, each in offers.items() if not each.is_exact}
        spans: list[OperationMetrics] = []
        for run in _few_runs(sampled):
            query = MetricsQuery(
                first_minute=run[0], last_minute=run[-1], step_minutes=1
            )
            spans += await self._metrics(query)

        def complete() -> dict[int, RequestCounts]:
            known = RequestCounts.join(list(sampled.values()))
            return {**offers, **_by_minute(self._estimate(spans, known), sampled)}

        return await asyncio.to_thread(complete) if sampled else offers

    @override
    def _updated(
        self, digest: Packed | None, minutes: Mapping[int, RequestCounts | None]
    ) -> Packed:
        old = RequestCounts.unpack(digest) if digest else RequestCounts()
        parts = [old.without_minutes(minutes), *filter(None, minutes.values())]
        return RequestCounts.join(parts).with_bounded_names().in_steps(0, 60).pack()


def _by_minute(
    counts: RequestCounts, minutes: Iterable[int]
) -> dict[int, RequestCounts]:
    counts = counts.in_steps(0, 60)
    return {
        n: counts.during(range(n * 60, n * 60 + 60)).with_bounded_names()
        for n in minutes
    }


def _few_runs(minutes: Iterable[int]) -> list[range]:
    """Cover minutes with ranges, oldest first."""
    own = set(minutes)
    firsts = sorted(each for each in own if each - 1 not in own)
    ends = sorted(each + 1 for each in own if each + 1 not in own)
    runs = list(map(range, firsts, ends))
    return runs if len(runs) <= _MAX_RUNS else [range(runs[0].start, runs[-1].stop)]


def _step_minutes(query: MetricsQuery) -> int:
    return query.step_minutes or query.last_minute + 1 - query.first_minute


def _added(parts: Iterable[RequestCounts], query: MetricsQuery) -> RequestCounts:
    """Add up histograms in the steps of a query. Blocks."""

    def total(counts: Sequence[RequestCounts]) -> RequestCounts:
        return RequestCounts.join(counts).in_steps(
            query.first_minute * 60, _step_minutes(query) * 60
        )

    merged = []
    pending = []
    size_bytes = 0
    for part in parts:
        pending.append(part)
        size_bytes += part.size_bytes
        if size_bytes > _MAX_UNMERGED_BYTES:
            merged.append(total(pending))
            pending = []
            size_bytes = 0
    return total([*merged, *pending])


def _merge(digests: Sequence[Packed]) -> Packed:
    """Add up digests under their first minute."""
    counts = RequestCounts.join(list(map(RequestCounts.unpack, digests)))
    first_s = min(counts.cells["at_s"].tolist(), default=0)
    return (
        counts.with_bounded_names()
        .in_steps(first_s, _LENGTHS[0] * SLOT_MINUTES * 60)
        .pack()
    )
