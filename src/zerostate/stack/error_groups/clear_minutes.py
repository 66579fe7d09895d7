"""The minutes that are known to have no failure of one kind, and so need no search for it."""

from collections.abc import Collection, Iterable
from typing import Final, final

from zerostate.stack.derived.feed import FeedState
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.units import NS_PER_S

_MAX_MINUTES: Final = 1_440
"""The most recently read minutes that are remembered. The others are searched."""


@final
class ClearMinutes:
    def __init__(self) -> None:
        self._read_at: dict[int, tuple[int, int]] = {}
        """The epoch and the sequence number of the feed at which each was read."""

    def confirm(self, state: FeedState, starts_ns: range) -> None:
        """Note a range in which a search, begun after the poll of `state`, found no failure."""
        minutes = range(starts_ns.start // MINUTE_NS, starts_ns.stop // MINUTE_NS)
        # The search may have begun within a minute whose earlier spans were known.
        covered = [
            minute
            for minute in minutes
            if state.counts.get(minute)
            and self._known_until_ns(minute, state) >= starts_ns.start
        ]
        self.note(covered, state)

    def note(
        self, clear: Collection[int], state: FeedState, failing: Iterable[int] = ()
    ) -> None:
        """Note the minutes of a read that began after the poll of `state`."""
        replaced = {*clear, *failing}
        kept = [pair for pair in self._read_at.items() if pair[0] not in replaced]
        kept += ((each, (state.epoch, state.sequence)) for each in clear)
        self._read_at = dict(kept[-_MAX_MINUTES:])

    def until_ns(self, minutes: range, state: FeedState) -> int:
        """Return the start time from which a range needs a search, or else its end."""
        for minute in filter(state.counts.get, minutes):
            known_ns = self._known_until_ns(minute, state)
            if known_ns < (minute + 1) * MINUTE_NS:
                return known_ns
        return minutes.stop * MINUTE_NS

    def _known_until_ns(self, minute: int, state: FeedState) -> int:
        epoch, sequence = self._read_at.get(minute, (None, 0))
        entry = state.entries[minute]
        if epoch != state.epoch or sequence < max(entry.deleted, entry.expired):
            return minute * MINUTE_NS
        if sequence < entry.arrived:
            return int(state.earliest_arrival_s(minute, sequence)) * NS_PER_S
        return (minute + 1) * MINUTE_NS
