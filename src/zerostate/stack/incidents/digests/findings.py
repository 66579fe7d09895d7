"""The stored tallies of findings, which serve the ranges that are too large to sample anew."""

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from time import monotonic
from typing import TYPE_CHECKING, Final, TypeAlias, final

import numpy as np

from zerostate.clock import Clock
from zerostate.stack.diagnosis.finding_tally import Tally
from zerostate.stack.diagnosis.findings import tallies_of
from zerostate.stack.diagnosis.trace_sample import MAX_READ_SPANS, within_budget
from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.digests.sampling import CHOICE, choices
from zerostate.stack.incidents.digests.table import PERIOD_MINUTES, DigestTable
from zerostate.stack.incidents.feed import ChangeFeed, FeedState
from zerostate.stack.incidents.sources import Sources
from zerostate.stack.incidents.span_reader import SpanReader, batches
from zerostate.stack.incidents.summariser import SLICE_S
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.trace_analysis.changes.isolation import Problems
from zerostate.trace_analysis.changes.measure.charges import Charges
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.trace_analysis.changes.measure.spans import Array

MAX_DIRECT_SPANS: Final = 100_000
"""A range of up to this size lies in a few segments, and is sampled when it is requested."""

_SETTLING_NS: Final = 40 * NS_PER_S
"""A minute is analysed this long after its end, when missing spans are no longer expected."""

_MAX_BACKLOG_RATIO: Final = 0.1
_MAX_PENDING_RATIO: Final = 0.5
"""Tallies do not represent a range if they lack this share of its past, or of all of it."""

_REVISION: Final = 1
"""Raise it if the rules of findings or the fields of a `Tally` change."""

_Digest: TypeAlias = dict[int, Tally]
"""The tally of each minute. A merged digest has one, under its first minute."""


@final
class StoredFindings:
    """Methods raise like `Database`, and like the queries of the store."""

    def __init__(
        self,
        database: Database,
        sources: Sources,
        feed: ChangeFeed,
        clock: Clock,
        problems: Problems,
    ) -> None:
        self._table = DigestTable(database, "findings", _REVISION, _Digest, _merge)
        self._analysis, self._feed, self._clock = sources.analysis, feed, clock
        self._reader = SpanReader(sources.samples, problems)
        self._problems = problems
        self._lock = asyncio.Lock()
        self._epoch, self._cursor = -1, 0
        self._pending: dict[int, int] = {}
        """For each changed minute, the sequence number up to which it is analysed."""
        self._offers: dict[int, tuple[int, Array]] = {}

    @property
    def backlog(self) -> int:
        """The spans of the minutes that are due."""
        state = self._feed.state
        return sum(state.counts.get(each, 1) for each in self._due(state))

    def offer(self, batch: Sequence[int], charges: Charges, state: FeedState) -> None:
        """Choose traces from minutes that have been read for their summaries. Blocks."""
        if _is_large(state):
            chosen = dict.fromkeys(batch, np.empty(0, CHOICE))
            with self._problems.isolate("the sample of findings"):
                chosen.update(choices(charges, state.counts))
            self._offers |= {n: (state.sequence, chosen[n]) for n in batch}

    async def tally(self, start_ns: int, end_ns: int) -> Tally | None:
        """Return the tally of a range's entire minutes, or None if it is better sampled."""
        state = self._feed.state
        minutes = range(-(-start_ns // MINUTE_NS), end_ns // MINUTE_NS)

        def spans(numbers: Collection[int]) -> int:
            return sum(state.counts.get(n, 0) for n in numbers if n in minutes)

        if (total := spans(state.counts)) <= MAX_DIRECT_SPANS:
            return None
        if self._epoch != state.epoch:
            await self.drop_removed()
        pending = {*self._pending, *_changed(state, self._cursor)}
        past = [each for each in pending if each < self._first_open_minute()]
        if (
            spans(past) > total * _MAX_BACKLOG_RATIO
            or spans(pending) > total * _MAX_PENDING_RATIO
        ):
            return None
        periods = range(minutes[0] // PERIOD_MINUTES, minutes[-1] // PERIOD_MINUTES + 1)

        def add_up() -> Tally:
            digests = self._table.covering(periods)
            return Tally.sum(e[n] for e in digests for n in e if n in minutes)

        return await asyncio.to_thread(add_up)

    async def drop_removed(self) -> None:
        """Follow the feed, and remove the tallies of the minutes that have lost spans."""
        async with self._lock:
            await asyncio.to_thread(self._follow, self._feed.state)

    async def advance(self) -> None:
        """Analyse the minutes that are due, newest first, for about `SLICE_S`."""
        async with self._lock:
            state, deadline_s = self._feed.state, monotonic() + SLICE_S
            await asyncio.to_thread(self._follow, state)
            due = self._due(state)
            for batch in batches(due, state.counts):
                if monotonic() > deadline_s:
                    return
                tallies = await self._analyse(batch, state)
                pending = {n: at for n, at in self._pending.items() if n not in tallies}
                await asyncio.to_thread(self._store, tallies, pending, state.sequence)
            if due:
                unsettled = (*self._pending, self._first_open_minute())
                periods = {each // PERIOD_MINUTES for each in unsettled}
                await asyncio.to_thread(self._table.merge_settled, periods)

    def _first_open_minute(self) -> int:
        return (self._clock.wall_ns() - _SETTLING_NS) // MINUTE_NS

    def _due(self, state: FeedState) -> list[int]:
        end = self._first_open_minute() if _is_large(state) else 0
        return [each for each in self._pending if each < end]

    def _follow(self, state: FeedState) -> None:
        cursor, sequences, pending = self._cursor, {}, dict(self._pending)
        if self._epoch != state.epoch:
            cursor, sequences, pending = 0, self._table.sequences(), {}
        removed = {}
        for minute, entry in state.changes_since(cursor).items():
            known = sequences.get(minute // PERIOD_MINUTES, cursor)
            if max(entry.expired, entry.deleted) > known:
                removed[minute] = Tally()
            if not entry.spans:
                pending.pop(minute, None)
            elif minute in removed or entry.arrived > known:
                pending.setdefault(minute, known)
        # These include the minutes whose requests have gained spans in a later one.
        pending = dict.fromkeys(list(self._offers), cursor) | pending
        self._store(removed, pending, state.sequence)
        self._epoch, self._cursor = state.epoch, state.sequence

    async def _analyse(self, batch: Sequence[int], state: FeedState) -> _Digest:
        offers, changed = self._offers, state.entries
        if any(
            n not in offers or (n in changed and offers[n][0] < changed[n].sequence)
            for n in batch
        ):
            charges = await self._reader.read(batch, state.counts)
            await asyncio.to_thread(self.offer, batch, charges, state)
        chosen = {minute: dict(offers.pop(minute)[1].tolist()) for minute in batch}
        ids = list({key for own in chosen.values() for key in own})
        sizes = await self._analysis.sizes(ids) if ids else {}
        wanted = dict[bytes, TraceSize]()
        for own in chosen.values():
            wanted |= within_budget(own, sizes, MAX_READ_SPANS)
        traces = {}
        with self._problems.isolate("the analysis of findings"):
            traces = await tallies_of(self._analysis, wanted, self._clock.wall_ns())
        # A trace with requests in two minutes may have been chosen in both.
        return {
            minute: Tally.sum(
                traces.pop(key).tally.weighted(weight)
                for key, weight in own.items()
                if key in traces
            )
            for minute, own in chosen.items()
        }

    def _store(
        self, tallies: Mapping[int, Tally], pending: dict[int, int], sequence: int
    ) -> None:
        """Replace the tallies of minutes, after which only those in `pending` are outdated."""
        by_period = defaultdict[int, _Digest](dict)
        for minute, tally in tallies.items():
            by_period[minute // PERIOD_MINUTES][minute] = tally
        counts = self._feed.state.counts
        for period, new in by_period.items():
            minutes = range(period * PERIOD_MINUTES, (period + 1) * PERIOD_MINUTES)
            digest = (self._table.get(period) or {}) | new
            digest = {n: each for n, each in sorted(digest.items()) if each.traces}
            has_spans = any(each in counts for each in minutes)
            reached = min(pending.get(each, sequence) for each in minutes)
            self._table.store({period: digest if has_spans else None}, reached)
        self._pending = pending


def _is_large(state: FeedState) -> bool:
    return sum(state.counts.values()) > MAX_DIRECT_SPANS


def _changed(state: FeedState, cursor: int) -> list[int]:
    return [n for n, e in state.changes_since(cursor).items() if e.arrived > cursor]


def _merge(digests: Sequence[_Digest]) -> _Digest:
    tallies = {minute: tally for each in digests for minute, tally in each.items()}
    return {min(tallies): Tally.sum(tallies.values())} if tallies else {}
