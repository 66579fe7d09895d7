"""The upkeep of one kind of digest as the spans of minutes arrive, expire or are deleted."""

import asyncio
from abc import abstractmethod
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from time import monotonic
from typing import Any, Final, Generic, TypeVar

from typing_extensions import override

from zerostate.stack.derived.consumer import Consumer, with_repair
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import PERIOD_MINUTES, DigestTable
from zerostate.stack.derived.feed import Entry, FeedState
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.span_reader import Reading, SpanReader, batches
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.units import NS_PER_S

MAX_DIRECT_SPANS: Final = 100_000
"""A store of up to this size lies in a few segments, and can be read when it is requested."""

_SETTLING_NS: Final = 40 * NS_PER_S
"""A minute is analysed this long after its end, when missing spans are no longer expected."""

_Offer = TypeVar("_Offer")
_Minute = TypeVar("_Minute")
_Digest = TypeVar("_Digest")


class MinuteDigests(Consumer, Generic[_Offer, _Minute, _Digest]):
    """A consumer that stores a digest of each period.

    An offer is extracted from each minute that the summariser reads. When the minute has
    settled, the offer is analysed, and the result is stored in the digest of its period.
    Methods raise like `Database`, and like the queries of the store.

    Attributes:
        siblings: The other digests, to which it offers the minutes that it reads itself.
    """

    def __init__(self, evaluator: Consumer) -> None:
        data = evaluator.data
        super().__init__(data)
        self.siblings: Sequence[MinuteDigests[Any, Any, Any]] = ()
        self._evaluator = evaluator
        self._table = self._open_table(data.database)
        self._analysis = data.sources.analysis
        self._feed = data.feed
        self._clock = data.clock
        self._problems = data.problems
        self._reader = SpanReader(data.sources.samples, data.problems)
        # It loads what a request would, so it has the same limits.
        self._memory = ResultMemory(pool=MEMORY.results)
        self._lock = asyncio.Lock()
        self._epoch, self._cursor = -1, 0
        self._pending: dict[int, int] = {}
        """For each changed minute, the sequence number up to which it is analysed."""
        self._offers: dict[int, tuple[int, _Offer]] = {}

    @abstractmethod
    def _open_table(self, database: Database) -> DigestTable[_Digest]: ...

    @abstractmethod
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> Mapping[int, _Offer]:
        """Return an offer for each minute of a batch. Blocks."""

    @abstractmethod
    async def _analyse(self, offers: Mapping[int, _Offer]) -> Mapping[int, _Minute]: ...

    @abstractmethod
    def _updated(
        self, digest: _Digest | None, minutes: Mapping[int, _Minute | None]
    ) -> _Digest:
        """Replace minutes in the digest of a period, or remove those that are None."""

    def _is_worthwhile(self, _state: FeedState, /) -> bool:
        """Return whether digests are made at all."""
        return True

    def _lacking(self, _digest: _Digest, /) -> Collection[int]:
        """Return the minutes that a digest has lost when others were replaced."""
        return ()

    def _compact(self, unsettled: Collection[int]) -> None:
        """Merge the digests of all other periods. Blocks."""
        self._table.merge_settled(unsettled)

    @property
    @override
    def cursor(self) -> int:
        return self._cursor if self._epoch == self._feed.state.epoch else 0

    @property
    @override
    def backlog(self) -> int:
        state = self._feed.state
        return sum(state.counts.get(each, 1) for each in self._due(state))

    def offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        """Take what is needed from minutes that have been read for their summaries. Blocks."""
        if self._is_worthwhile(state):
            offers = self._extract(batch, reading, state)
            self._offers |= {n: (state.sequence, offers[n]) for n in batch}

    def offer_if_needed(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> None:
        """Like `offer`, but only for the minutes that it would otherwise read itself."""
        if self._epoch != state.epoch or not self._is_worthwhile(state):
            return
        if needed := sorted(self._changed(state).intersection(batch)):
            offers = self._extract(needed, reading, state)
            for minute in needed:
                # The summariser may have offered a later reading in the meantime.
                if not self._is_offered(minute, state):
                    self._offers[minute] = state.sequence, offers[minute]

    @override
    async def erase_deleted(self) -> None:
        await with_repair(self._drop_removed, self._evaluator)

    @override
    async def _run_round(self) -> None:
        with self._memory.request():
            await with_repair(self._analyse_due, self._evaluator)

    async def _drop_removed(self) -> None:
        """Follow the feed, and remove the results of the minutes that have lost spans."""
        async with self._lock:
            await asyncio.to_thread(self._follow, self._feed.state)

    async def _analyse_due(self, *, only_offered: bool = False) -> None:
        """Analyse the minutes that are due, newest first, for about `SLICE_S`."""
        async with self._lock:
            state, deadline_s = self._feed.state, monotonic() + SLICE_S
            await asyncio.to_thread(self._follow, state)
            due = self._due(state)
            if only_offered:
                due = [each for each in due if self._is_offered(each, state)]
            for batch in batches(due, state.counts):
                if monotonic() > deadline_s:
                    return
                if not all(self._is_offered(each, state) for each in batch):
                    reading = await self._reader.read(batch, state.counts)
                    await asyncio.to_thread(self.offer, batch, reading, state)
                    for sibling in self.siblings:
                        await asyncio.to_thread(
                            sibling.offer_if_needed, batch, reading, state
                        )
                offers = {n: self._offers.pop(n)[1] for n in batch}
                with repeatable_reads():
                    results = await self._analyse(offers)
                pending = {n: at for n, at in self._pending.items() if n not in results}
                await asyncio.to_thread(self._store, results, pending, state.sequence)
            if due:
                unsettled = (*self._pending, self._first_open_minute())
                periods = {each // PERIOD_MINUTES for each in unsettled}
                await asyncio.to_thread(self._compact, periods)

    async def _outdated(self, state: FeedState) -> set[int]:
        """Return the minutes whose stored results are missing or no longer valid."""
        if self._epoch != state.epoch:
            await self._drop_removed()
        return self._changed(state)

    def _changed(self, state: FeedState) -> set[int]:
        cursor = self._cursor
        changes = state.changes_since(cursor).items()
        changed = (
            n for n, e in changes if max(e.arrived, e.expired, e.deleted) > cursor
        )
        return {*changed, *self._pending}

    def _is_offered(self, minute: int, state: FeedState) -> bool:
        sequence = state.entries.get(minute, Entry()).sequence
        offer = self._offers.get(minute)
        return offer is not None and offer[0] >= sequence

    def _first_open_minute(self) -> int:
        return (self._clock.wall_ns() - _SETTLING_NS) // MINUTE_NS

    def _due(self, state: FeedState) -> list[int]:
        end = self._first_open_minute() if self._is_worthwhile(state) else 0
        return [each for each in self._pending if each < end]

    def _follow(self, state: FeedState) -> None:
        cursor, sequences, pending = self._cursor, {}, dict(self._pending)
        if self._epoch != state.epoch:
            cursor, sequences, pending = 0, self._table.sequences(), {}
            if self._epoch >= 0:
                # Their sequence numbers are those of the former database.
                self._offers.clear()
        removed = dict[int, None]()
        for minute, entry in state.changes_since(cursor).items():
            known = sequences.get(minute // PERIOD_MINUTES, cursor)
            if max(entry.expired, entry.deleted) > known:
                removed[minute] = None
            if not entry.spans:
                pending.pop(minute, None)
            elif minute in removed or entry.arrived > known:
                pending.setdefault(minute, known)
        # These include the minutes whose requests have gained spans in a later one.
        pending = dict.fromkeys(list(self._offers), cursor) | pending
        self._store(removed, pending, state.sequence)
        self._epoch, self._cursor = state.epoch, state.sequence

    def _store(
        self,
        results: Mapping[int, _Minute | None],
        pending: dict[int, int],
        sequence: int,
    ) -> None:
        """Replace the results of minutes, after which only those in `pending` are outdated."""
        by_period = defaultdict[int, dict[int, _Minute | None]](dict)
        for minute, result in results.items():
            by_period[minute // PERIOD_MINUTES][minute] = result
        counts = self._feed.state.counts
        for period, new in by_period.items():
            minutes = range(period * PERIOD_MINUTES, (period + 1) * PERIOD_MINUTES)
            digest = self._updated(self._table.get(period), new)
            pending |= {each: 0 for each in self._lacking(digest) if each in counts}
            has_spans = any(each in counts for each in minutes)
            reached = min(pending.get(each, sequence) for each in minutes)
            self._table.store({period: digest if has_spans else None}, reached)
        self._pending = pending


def is_large(state: FeedState) -> bool:
    return sum(state.counts.values()) > MAX_DIRECT_SPANS
