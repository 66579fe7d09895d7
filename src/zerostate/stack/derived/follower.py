"""The upkeep of one kind of digest as the spans of minutes arrive, expire or are deleted."""

import asyncio
import threading
from abc import abstractmethod
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from time import monotonic
from typing import ClassVar, Final, Generic, TypeVar

from typing_extensions import override

from zerostate.stack.derived.consumer import Consumer, with_repair
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedEntry, FeedState
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.readings import Readings
from zerostate.stack.derived.span_reader import Reading, batches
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
    """A consumer that stores a digest of each slot.

    An offer is extracted from each minute that `Readings` supplies. When the minute has
    settled, the offer is analysed, and the result is stored in the digest of its slot.
    Methods raise like `Database`, and like the queries of the store.
    """

    needs_charges: ClassVar[bool] = True

    def __init__(self, evaluator: Consumer, readings: Readings) -> None:
        data = evaluator.data
        super().__init__(data)
        readings.recipients.append(self)
        self._readings = readings
        self._evaluator = evaluator
        self._table = self._open_table(data.database)
        self._analysis = data.sources.analysis
        self._feed = data.feed
        self._clock = data.clock
        self._problems = data.problems
        # It loads what a request would, so it has the same limits.
        self._memory = ResultMemory(pool=MEMORY.results)
        self._lock = asyncio.Lock()
        self._epoch, self._cursor = -1, 0
        self._pending: dict[int, int] = {}
        """For each changed minute, the sequence number up to which it is analysed."""
        self._offers: dict[int, _Offer] = {}
        self._received: dict[int, tuple[int, int]] = {}
        """The epoch and the sequence number of each minute's last offer, also once it is stored."""
        self._offers_lock = threading.Lock()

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
        """Replace minutes in the digest of a slot, or remove those that are None."""

    def _is_worthwhile(self, _state: FeedState, /) -> bool:
        """Return whether digests are made at all."""
        return True

    def _lacking(self, _digest: _Digest, /) -> Collection[int]:
        """Return the minutes that a digest has lost when others were replaced."""
        return ()

    def _compact(self, unsettled: Collection[int]) -> None:
        """Merge the digests of all other slots. Blocks."""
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
        if not self._is_worthwhile(state):
            return
        offers = self._extract(batch, reading, state)
        position = state.epoch, state.sequence
        with self._offers_lock:
            for minute in batch:
                # A later reading may have finished first.
                if position >= self._received.get(minute, position):
                    self._offers[minute] = offers[minute]
                    self._received[minute] = position

    def unread(self, minutes: Iterable[int], state: FeedState) -> list[int]:
        if self._epoch != state.epoch:
            return []
        return [
            minute
            for minute in minutes
            for sequence in [_last_change(state.entries.get(minute, FeedEntry()))]
            if sequence > self._cursor or minute in self._pending
            if not self._has_received(minute, state.epoch, sequence)
        ]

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
                due = list(set(due).difference(self.unread(due, state)))
            for batch in batches(due, state.counts):
                if monotonic() > deadline_s:
                    return
                await self._readings.supply(self, batch, state)
                await self._analyse_offers(batch, state)
            if due:
                unsettled = (*self._pending, self._first_open_minute())
                slots = {each // SLOT_MINUTES for each in unsettled}
                await asyncio.to_thread(self._compact, slots)

    async def _analyse_offers(self, batch: Sequence[int], state: FeedState) -> None:
        # A minute without an offer was stored from a reading that was ahead of its round.
        offers = {n: self._offers[n] for n in batch if n in self._offers}
        with repeatable_reads():
            results = await self._analyse(offers)
        done = set(batch)
        pending = {n: at for n, at in self._pending.items() if n not in done}
        await asyncio.to_thread(self._store, results, pending, state.sequence)
        with self._offers_lock:
            for minute, offer in offers.items():
                if self._offers.get(minute) is offer:
                    del self._offers[minute]

    async def _outdated(self, state: FeedState) -> set[int]:
        """Return the minutes whose stored results are missing or no longer valid."""
        if self._epoch != state.epoch:
            await self._drop_removed()
        cursor = self._cursor
        changes = state.changes_since(cursor).items()
        return {
            n for n, e in changes if _last_change(e) > cursor
        } | self._pending.keys()

    def _has_received(self, minute: int, epoch: int, sequence: int) -> bool:
        return self._received.get(minute, (-1, 0)) >= (epoch, sequence)

    def _drop_obsolete_offers(self, state: FeedState) -> None:
        """Drop the offers that were read before some of their spans were removed."""
        with self._offers_lock:
            self._offers = {
                n: e for n, e in self._offers.items() if self._is_intact(n, state)
            }

    def _is_intact(self, minute: int, state: FeedState) -> bool:
        # The feed forgets a minute that has lost all its spans.
        entry = state.entries.get(minute, FeedEntry(expired=state.sequence + 1))
        return self._has_received(
            minute, state.epoch, max(entry.expired, entry.deleted)
        )

    def _forget(self, minutes: Iterable[int]) -> None:
        """Have minutes read again, unless their offer is still to be stored."""
        with self._offers_lock:
            for minute in minutes:
                if minute not in self._offers:
                    self._received.pop(minute, None)

    def _first_open_minute(self) -> int:
        return (self._clock.wall_ns() - _SETTLING_NS) // MINUTE_NS

    def _due(self, state: FeedState) -> list[int]:
        end = self._first_open_minute() if self._is_worthwhile(state) else 0
        return [each for each in self._pending if each < end]

    def _follow(self, state: FeedState) -> None:
        cursor, sequences, pending = self._cursor, {}, dict(self._pending)
        if self._epoch != state.epoch:
            cursor, sequences, pending = 0, self._table.sequences(), {}
        removed = dict[int, None]()
        for minute, entry in state.changes_since(cursor).items():
            known = sequences.get(minute // SLOT_MINUTES, cursor)
            if max(entry.expired, entry.deleted) > known:
                removed[minute] = None
            if not entry.spans:
                pending.pop(minute, None)
            elif minute in removed or entry.arrived > known:
                pending.setdefault(minute, known)
        if self._epoch != state.epoch:
            # A restart has lost the offers of the minutes whose requests reach into changed ones.
            near = {minute + offset for minute in pending for offset in (-1, 1)}
            pending = dict.fromkeys(near & state.counts.keys(), 0) | pending
        self._drop_obsolete_offers(state)
        # These include the minutes whose requests have gained spans in a later one.
        pending = dict.fromkeys(list(self._offers), cursor) | pending
        self._store(removed, pending, state.sequence)
        self._forget([*removed, *(self._received.copy().keys() - state.entries.keys())])
        self._epoch, self._cursor = state.epoch, state.sequence

    def _store(
        self,
        results: Mapping[int, _Minute | None],
        pending: dict[int, int],
        sequence: int,
    ) -> None:
        """Replace the results of minutes, after which only those in `pending` are outdated."""
        by_slot = defaultdict[int, dict[int, _Minute | None]](dict)
        for minute, result in results.items():
            by_slot[minute // SLOT_MINUTES][minute] = result
        counts = self._feed.state.counts
        for slot, new in by_slot.items():
            minutes = range(slot * SLOT_MINUTES, (slot + 1) * SLOT_MINUTES)
            digest = self._updated(self._table.get(slot), new)
            lacking = [each for each in self._lacking(digest) if each in counts]
            pending |= dict.fromkeys(lacking, 0)
            self._forget(lacking)
            has_spans = any(each in counts for each in minutes)
            reached = min(pending.get(each, sequence) for each in minutes)
            self._table.store({slot: digest if has_spans else None}, reached)
        self._pending = pending


def _last_change(entry: FeedEntry) -> int:
    """Return the sequence number at which the spans of a minute last changed."""
    return max(entry.arrived, entry.expired, entry.deleted)


def is_large(state: FeedState) -> bool:
    return sum(state.counts.values()) > MAX_DIRECT_SPANS
