"""The minutes in which every failed span is known to have an error status.

A search for the other failures reads many attributes. The evaluation of incidents has just read
the same spans, and mostly shows that there are none. If it read only a sample, each minute
is searched once, and again only from the start of the spans that have arrived since.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, final

import numpy as np

from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.request_counts import Inference, Key, RequestCounts
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.units import NS_PER_S

_MAX_MINUTES: Final = 1_440
"""The most recently read minutes that are remembered. The others are searched."""


@final
class MarkedMinutes:
    def __init__(self) -> None:
        self._read_at: dict[int, tuple[int, int]] = {}
        """The epoch and the sequence number of the feed at which each was read."""

    def offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        """Note the minutes of a reading that began after the poll of `state`. Blocks."""
        counts = reading.counts.requests
        failing = _minutes_with(counts, _is_implied_failure)
        unknown = _minutes_with(counts, lambda key: key.is_estimate)
        unknown.update(at_s // 60 for at_s in counts.missing_s)
        self._note(sorted(set(batch) - failing - unknown), state, failing)

    def confirm(self, state: FeedState, starts_ns: range) -> None:
        """Note a range in which a search, begun after the poll of `state`, found no other failure."""
        minutes = range(starts_ns.start // MINUTE_NS, starts_ns.stop // MINUTE_NS)
        # The search may have begun within a minute whose earlier spans were known.
        covered = [
            minute
            for minute in minutes
            if state.counts.get(minute)
            and self._known_until_ns(minute, state) >= starts_ns.start
        ]
        self._note(covered, state)

    def _note(
        self, marked: Sequence[int], state: FeedState, failing: Iterable[int] = ()
    ) -> None:
        replaced = {*marked, *failing}
        kept = [pair for pair in self._read_at.items() if pair[0] not in replaced]
        kept += ((each, (state.epoch, state.sequence)) for each in marked)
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


def _is_implied_failure(key: Key) -> bool:
    return Inference.IMPLIED_FAILURE in Inference(key.inferences)


def _minutes_with(counts: RequestCounts, test: Callable[[Key], bool]) -> set[int]:
    passes = np.array(list(map(test, counts.keys)), bool)
    return set((counts.cells["at_s"][passes[counts.cells["key"]]] // 60).tolist())
