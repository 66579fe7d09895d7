"""Digests of counters, which a view completes with the minutes that are not stored yet."""

import asyncio
import math
from collections.abc import Collection, Mapping
from contextlib import suppress
from time import monotonic
from typing import Final, Generic, NamedTuple, TypeVar

from typing_extensions import override

from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.feed import Entry, FeedState
from zerostate.stack.derived.follower import MinuteDigests, is_large
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.span_reader import batches
from zerostate.stack.store.aggregates.partial_minutes import partial_minutes
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, minutes_of
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.queries.span_samples import SqlSamples
from zerostate.units import NS_PER_S

_BRIEF_READ_S: Final = 0.5
"""How long a view that does not wait reads the minutes that have no counters."""

_MAX_BRIEF_BATCHES: Final = 20
"""More batches cannot be read in that time."""

_MAX_EXACT_NS: Final = 180 * MINUTE_NS
"""Rounding to minutes extends a longer range by about 1 % at most."""

_PRESENT_NS: Final = NS_PER_S
"""A range that ended so recently ends at the present, and no spans follow it."""

_MAX_PARTIAL_SPANS: Final = 100_000
"""A minute with more spans takes too long to read for each refresh of a view."""

_Counters = TypeVar("_Counters")
_Digest = TypeVar("_Digest")


class Recent(NamedTuple, Generic[_Counters]):
    """The counters of a range that are not stored.

    Attributes:
        replaced: The minutes whose stored counters must not be used.
        is_complete: Whether `counters` has all of those that are in the range.
    """

    counters: dict[int, _Counters]
    replaced: set[int]
    is_complete: bool


class MinuteCounters(MinuteDigests[_Counters, _Counters, _Digest]):
    """A consumer whose offers need no further analysis."""

    def __init__(self, evaluator: Consumer) -> None:
        super().__init__(evaluator)
        self._viewed: dict[int, tuple[int, _Counters]] = {}
        """Like the offers, for the minutes that views have counted while the feed advanced.
        They are never stored, because a round may have read more of their requests since."""
        self._viewed_epoch = -1

    @override
    async def erase_deleted(self) -> None:
        await super().erase_deleted()
        self._viewed.clear()

    @override
    async def release_memory(self) -> None:
        # The counters of a long backlog would not fit in memory.
        await self._analyse_due(only_offered=True)

    @override
    async def _analyse(
        self, offers: Mapping[int, _Counters]
    ) -> Mapping[int, _Counters]:
        return offers

    async def counted_range(
        self, start_ns: int, end_ns: int, *, waits: bool
    ) -> range | None:
        """Return the start times that views count for a range, or None for its whole minutes.

        A bound is rounded outwards if it is the present, or if its minute is too large to read.
        """
        # A reader that was written for an earlier release knows only whole minutes.
        is_built_in = isinstance(self.data.sources.samples, SqlSamples)
        if not is_built_in or not 0 < end_ns - start_ns <= _MAX_EXACT_NS:
            return None
        minutes = minutes_of(start_ns, end_ns)
        whole_ns = range(minutes.start * MINUTE_NS, minutes.stop * MINUTE_NS)
        if range(start_ns, end_ns) == whole_ns:
            return None
        # The view reports a feed that fails when it reads the counters.
        with suppress(ZeroStateError), self.data.reporting_damage():
            await self._poll(waits=waits)
        counts = self._feed.state.counts
        if counts.get(minutes[0], 0) > _MAX_PARTIAL_SPANS:
            start_ns = whole_ns.start
        is_live = end_ns >= self._clock.wall_ns() - _PRESENT_NS
        if is_live or counts.get(minutes[-1], 0) > _MAX_PARTIAL_SPANS:
            end_ns = whole_ns.stop
        starts_ns = range(start_ns, end_ns)
        return None if starts_ns == whole_ns else starts_ns

    async def _poll(self, *, waits: bool) -> bool:
        """Return False if the feed cannot advance, as on a full disk, but has a stored state."""
        waits = waits or not self.data.is_scheduled
        # A shared database has no version, and is too costly to poll for each refresh.
        if waits or self._feed.version is not None or not self._feed.state.entries:
            try:
                await self._feed.poll()
            except StoreUnavailableError:
                if not self._feed.state.entries:
                    raise
                return False
        return True

    def _needs_newest(self, _state: FeedState, /) -> bool:
        """Return whether a view that waits counts the open minutes again after each arrival."""
        return True

    async def _recent(
        self, minutes: range, starts_ns: range | None, *, waits: bool
    ) -> Recent[_Counters]:
        """Count the minutes that have changed, newest first, for a limited time in a large store.

        Without `waits`, the counters of the minutes that are still open may be a round old.
        `starts_ns` is the result of `counted_range`.
        """
        waits = waits or not self.data.is_scheduled
        is_polled = await self._poll(waits=waits)
        state = self._feed.state
        outdated = await self._outdated(state)
        first_open = self._first_open_minute()
        needs_newest = waits and self._needs_newest(state)
        self._drop_viewed(outdated, state)
        counters = {}
        known = [*self._viewed.items(), *self._offers.copy().items()]
        for minute, (sequence, offer) in sorted(known, key=lambda each: each[1][0]):
            entry = state.entries.get(minute, Entry())
            arrived = entry.arrived if needs_newest or minute < first_open else 0
            is_current = sequence >= max(arrived, entry.expired, entry.deleted)
            if minute in minutes and entry.spans and is_current:
                counters[minute] = offer
        for minute, part_ns in partial_minutes(starts_ns).items():
            if minute in state.counts:
                # The sample is cached, so it needs its own scope, as in `_read`.
                with repeatable_reads():
                    reading = await self._reader.count_part(minute, part_ns, state)
                counters |= await asyncio.to_thread(
                    self._extract, [minute], reading, state
                )
        missing = {
            n for n in outdated - counters.keys() if n in minutes and n in state.counts
        }
        if not is_large(state):
            read = await self._read(missing, state, math.inf)
        elif waits:
            read = await self._read(missing, state, SLICE_S)
        else:
            own = missing - self._left_to_rounds(missing, state)
            read = await self._read(own, state, _BRIEF_READ_S)
        stamped = {n: (state.sequence, each) for n, each in read.items()}
        if state is self._feed.state:
            # Neither the next view nor the next round has to read them again.
            self._offers |= stamped
        elif state.epoch == self._viewed_epoch:
            self._viewed |= stamped
        counters |= read
        is_complete = is_polled and missing <= read.keys()
        return Recent(counters, outdated | counters.keys(), is_complete)

    def _left_to_rounds(self, missing: set[int], state: FeedState) -> set[int]:
        """Return the minutes that the rounds will count, if a brief read could not finish them.

        The view would be incomplete anyway, and would only compete with the rounds.
        """
        if self.health.problem:
            return set()
        first_open = self._first_open_minute()
        due = {minute for minute in missing if minute < first_open}
        grouped = list(batches(due, state.counts, _BRIEF_READ_S))
        return due if len(grouped) > _MAX_BRIEF_BATCHES else set()

    def _drop_viewed(self, outdated: Collection[int], state: FeedState) -> None:
        """Forget the counters of views that stored ones have replaced."""
        kept = outdated if state.epoch == self._viewed_epoch else ()
        self._viewed = {n: each for n, each in self._viewed.items() if n in kept}
        self._viewed_epoch = state.epoch

    async def _read(
        self, minutes: Collection[int], state: FeedState, limit_s: float
    ) -> dict[int, _Counters]:
        found: dict[int, _Counters] = {}
        deadline_s = monotonic() + limit_s
        for batch in batches(minutes, state.counts, limit_s):
            if monotonic() > deadline_s:
                break
            # The view's own scope may have begun before the poll, and lack spans of `state`.
            with repeatable_reads():
                reading = await self._reader.count(batch, state.counts)
            found |= await asyncio.to_thread(self._extract, batch, reading, state)
        return found
