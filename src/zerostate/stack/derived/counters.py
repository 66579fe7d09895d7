"""Digests of counters, which views read together with the minutes that are not stored yet."""

import asyncio
from collections.abc import Collection, Mapping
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
"""A view that waits asks for at most this many spans, which are counted in a few seconds."""

_MAX_BRIEF_SPANS: Final = 100_000
"""A view that does not wait leaves a larger backlog to the rounds."""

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
        outdated: The minutes whose counters are missing, or lack the newest spans.
        is_polled: Whether the feed has all acknowledged spans.
        is_complete: Whether only open minutes lag, and by at most a round.
    """

    counters: dict[int, _Counters]
    replaced: set[int]
    outdated: set[int]
    is_polled: bool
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
            if self._polls(waits=waits):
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

    def _polls(self, *, waits: bool) -> bool:
        # A shared database has no version, and is too costly to poll for each refresh.
        # So is a busy store.
        is_followed = self.data.is_scheduled and self._feed.state.entries
        is_cheap = self._feed.version is not None and not self.data.is_busy()
        return waits or is_cheap or not is_followed

    async def _poll(self) -> bool:
        """Return False if the feed cannot advance, as on a full disk, but has a stored state."""
        try:
            await self._feed.poll()
        except StoreUnavailableError:
            if not self._feed.state.entries:
                raise
            return False
        return True

    def _may_lag(self, *, waits: bool) -> bool:
        """Return whether a view accepts the last round's counters of the open minutes."""
        return not waits

    def _predictable(self, _minutes: range, _state: FeedState, /) -> set[int]:
        """Return the open minutes that a view can estimate before a round has read them."""
        return set()

    async def _recent(
        self, minutes: range, starts_ns: range | None, *, waits: bool
    ) -> Recent[_Counters]:
        """Ask for the minutes that have changed. `starts_ns` is the result of `counted_range`."""
        polls = self._polls(waits=waits)
        is_polled = polls and await self._poll()
        state = self._feed.state
        parts = partial_minutes(starts_ns)
        changed = {
            n for n in await self._outdated(state) if n in minutes
        } - parts.keys()
        wanted = changed & state.counts.keys()
        if self.data.is_scheduled and self._may_lag(waits=waits):
            open_minutes = range(self._first_open_minute(), minutes.stop)
            wanted -= self._offered(open_minutes, state).keys()
            wanted -= self._predictable(open_minutes, state)
        affordable = self._affordable(self.unread(wanted, state), state, waits=waits)
        await self._readings.supply(self, affordable, state)
        unread = set(self.unread(changed, state))
        counters = self._offered(minutes, state)
        for minute in parts.keys() & state.counts.keys():
            # The sample is cached, and the view's scope may have begun before the poll.
            with repeatable_reads():
                reading = await self._readings.reader.count_part(
                    minute, parts[minute], state
                )
            counters |= await asyncio.to_thread(self._extract, [minute], reading, state)
        return Recent(
            counters,
            replaced=unread | counters.keys() | parts.keys(),
            outdated=unread & state.counts.keys(),
            is_polled=is_polled,
            is_complete=is_polled == polls and unread.isdisjoint(wanted),
        )

    def _offered(self, minutes: range, state: FeedState) -> dict[int, _Counters]:
        """Return the counters that are not stored yet, unless some of their spans are gone."""
        with self._offers_lock:
            return {
                minute: offer
                for minute, offer in self._offers.items()
                if minute in minutes and self._is_intact(minute, state)
            }

    def _affordable(
        self, minutes: Collection[int], state: FeedState, *, waits: bool
    ) -> list[int]:
        """Return the newest minutes that can be counted while a view waits."""
        has_rounds = self.data.is_scheduled and not self.health.problem
        limit = _MAX_AWAITED_SPANS if waits else _MAX_BRIEF_SPANS
        if has_rounds and not waits and self.data.is_busy():
            return []
        newest = sorted(minutes, reverse=True)
        # Choosing a sample costs about as much as counting it.
        totals = accumulate(
            min(state.counts[n], 2 * MAX_UNSAMPLED_SPANS) for n in newest
        )
        chosen = [n for n, total in zip(newest, totals, strict=True) if total <= limit]
        if len(chosen) < len(newest) and has_rounds and not waits:
            # The view would be incomplete anyway, and would only compete with the rounds.
            return [each for each in chosen if each >= self._first_open_minute()]
        return chosen
