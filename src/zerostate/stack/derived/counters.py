"""Digests of counters, which a view completes with the minutes that are not stored yet."""

import asyncio
import math
from collections.abc import Collection, Mapping
from time import monotonic
from typing import Final, Generic, NamedTuple, TypeVar

from typing_extensions import override

from zerostate.stack.derived.feed import Entry, FeedState
from zerostate.stack.derived.follower import MinuteDigests, is_large
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.span_reader import batches

_BRIEF_READ_S: Final = 0.5
"""How long a view that does not wait reads the minutes that have no counters."""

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

    @override
    async def release_memory(self) -> None:
        # The counters of a long backlog would not fit in memory.
        await self._analyse_due(only_offered=True)

    @override
    async def _analyse(
        self, offers: Mapping[int, _Counters]
    ) -> Mapping[int, _Counters]:
        return offers

    async def _recent(self, minutes: range, *, waits: bool) -> Recent[_Counters]:
        """Count the minutes that have changed, newest first, for a limited time in a large store.

        Without `waits`, the counters of the minutes that are still open may be a round old.
        """
        waits = waits or not self.data.is_scheduled
        # A shared database has no version, and is too costly to poll for each refresh.
        if waits or self._feed.version is not None or not self._feed.state.entries:
            await self._feed.poll()
        state = self._feed.state
        outdated = await self._outdated(state)
        first_open = self._first_open_minute()
        counters = {}
        for minute, (sequence, offer) in self._offers.copy().items():
            entry = state.entries.get(minute, Entry())
            arrived = entry.arrived if waits or minute < first_open else 0
            is_current = sequence >= max(arrived, entry.expired, entry.deleted)
            if minute in minutes and entry.spans and is_current:
                counters[minute] = offer
        missing = {
            n for n in outdated - counters.keys() if n in minutes and n in state.counts
        }
        limit_s = SLICE_S if waits else _BRIEF_READ_S
        deadline_s = monotonic() + limit_s if is_large(state) else math.inf
        read = await self._read(missing, state, deadline_s)
        if state is self._feed.state:
            # Neither the next view nor the next round has to read them again.
            self._offers |= {n: (state.sequence, each) for n, each in read.items()}
        counters |= read
        return Recent(counters, outdated | counters.keys(), missing <= read.keys())

    async def _read(
        self, minutes: Collection[int], state: FeedState, deadline_s: float
    ) -> dict[int, _Counters]:
        found: dict[int, _Counters] = {}
        for batch in batches(minutes, state.counts):
            if monotonic() > deadline_s:
                break
            reading = await self._reader.read(batch, state.counts)
            found |= await asyncio.to_thread(self._extract, batch, reading, state)
        return found
