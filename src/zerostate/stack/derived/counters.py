"""Digests of counters, which views read together with the minutes that are not stored yet.

A view brings the changed minutes of its range up to date. Only if that is costly, and the
view does not wait, it takes the counters of the last round.
"""

import asyncio
from collections.abc import Iterable, Mapping
from contextlib import suppress
from itertools import accumulate
from typing import Final, Generic, NamedTuple, TypeVar

from typing_extensions import override

from zerostate.errors import StoreUnavailableError, ZeroStateError
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.follower import MinuteDigests
from zerostate.stack.derived.limits import MAX_UNSAMPLED_SPANS
from zerostate.stack.store.aggregates.partial_minutes import partial_minutes
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, minutes_of
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.units import NS_PER_S

_MAX_AWAITED_SPANS: Final = 500_000
"""A view asks for at most this many spans, which are counted in a few seconds."""

_MAX_BRIEF_SPANS: Final = 100_000
"""A view that does not wait would only compete with the rounds for a larger backlog."""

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
        outdated: The minutes whose counters are missing, or may lack the newest spans.
        is_complete: Whether only open minutes lag, and by at most a round.
    """

    counters: dict[int, _Counters]
    replaced: set[int]
    outdated: set[int]
    is_complete: bool


class MinuteCounters(MinuteDigests[_Counters, _Counters, _Digest]):
    """A consumer whose offers can be shown before they are stored."""

    needs_charges = False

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
        if not 0 < end_ns - start_ns <= _MAX_EXACT_NS:
            return None
        minutes = minutes_of(start_ns, end_ns)
        whole_ns = range(minutes.start * MINUTE_NS, minutes.stop * MINUTE_NS)
        if range(start_ns, end_ns) == whole_ns:
            return None
        # The view reports a feed that fails when it reads the counters.
        with suppress(ZeroStateError), self.data.reporting_damage():
            if self._updates(waits=waits):
                await self._poll()
        counts = self._feed.state.counts
        if counts.get(minutes[0], 0) > _MAX_PARTIAL_SPANS:
            start_ns = whole_ns.start
        is_live = end_ns >= self._clock.wall_ns() - _PRESENT_NS
        # On a busy stack, the request of a live view may have waited for seconds.
        is_live |= (
            not waits
            and self.data.is_busy()
            and minutes[-1] >= self._first_open_minute()
        )
        if is_live or counts.get(minutes[-1], 0) > _MAX_PARTIAL_SPANS:
            end_ns = whole_ns.stop
        starts_ns = range(start_ns, end_ns)
        return None if starts_ns == whole_ns else starts_ns

    def _updates(self, *, waits: bool) -> bool:
        """Return whether a view brings its minutes up to date, or leaves that to the rounds."""
        has_rounds = self.data.is_scheduled and self._feed.state.entries
        is_costly = (
            self.data.is_busy()
            or max(self.backlog, self._evaluator.backlog) > _MAX_BRIEF_SPANS
            # A shared database reports no changes, so a poll counts all its spans.
            or self._feed.version is None
        )
        return waits or not (has_rounds and is_costly)

    async def _poll(self) -> bool:
        """Return False if the feed cannot advance, as on a full disk, but has a stored state."""
        try:
            await self._feed.poll()
        except StoreUnavailableError:
            if not self._feed.state.entries:
                raise
            return False
        return True

    async def _recent(
        self, minutes: range, starts_ns: range | None, *, waits: bool
    ) -> Recent[_Counters]:
        """Ask for the minutes that have changed. `starts_ns` is the result of `counted_range`."""
        updates = self._updates(waits=waits)
        is_polled = updates and await self._poll()
        state = self._feed.state
        parts = partial_minutes(starts_ns)
        changed = {n for n in await self._outdated(state) if n in minutes}
        changed -= parts.keys()
        if updates:
            newest = _newest(self.unread(changed & state.counts.keys(), state), state)
            await self._readings.supply(self, newest, state)
        unread = set(self.unread(changed, state))
        counters = self._offered(minutes, state)
        for minute in parts.keys() & state.counts.keys():
            # The sample is cached, and the view's scope may have begun before the poll.
            with repeatable_reads():
                reading = await self._readings.reader.count_part(
                    minute, parts[minute], state
                )
            counters |= await asyncio.to_thread(self._extract, [minute], reading, state)
        outdated = unread & state.counts.keys()
        is_complete = is_polled and not outdated
        if not updates:
            present = self._clock.wall_ns() // MINUTE_NS
            open_minutes = set(range(self._first_open_minute(), present + 1))
            is_complete = outdated <= open_minutes
            outdated |= {each for each in open_minutes if each in minutes}
        replaced = unread | counters.keys() | parts.keys()
        return Recent(counters, replaced, outdated, is_complete)

    def _offered(self, minutes: range, state: FeedState) -> dict[int, _Counters]:
        """Return the counters that are not stored yet, unless some of their spans are gone."""
        with self._offers_lock:
            return {
                minute: offer
                for minute, offer in self._offers.items()
                if minute in minutes and self._is_intact(minute, state)
            }


def _newest(minutes: Iterable[int], state: FeedState) -> list[int]:
    """Return as many of the newest minutes as `_MAX_AWAITED_SPANS` allows."""
    newest = sorted(minutes, reverse=True)
    # Choosing a sample costs about as much as counting it.
    totals = accumulate(min(state.counts[n], 2 * MAX_UNSAMPLED_SPANS) for n in newest)
    return [
        minute
        for minute, total in zip(newest, totals, strict=True)
        if total <= _MAX_AWAITED_SPANS
    ]
