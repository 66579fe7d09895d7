"""The minutes in which every failed span is known to have an error status.

A search for the other failures reads many attributes. The evaluation of incidents has just read
the same spans, and mostly shows that there are none. If it read only a sample, each minute
is searched once, and again only when it changes.
"""

from collections.abc import Callable, Iterable, Sequence
from typing import Final, final

import numpy as np

from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.request_counts import Inference, Key, RequestCounts
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS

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
        first = -(-starts_ns.start // MINUTE_NS)
        minutes = range(first, starts_ns.stop // MINUTE_NS)
        self._note([each for each in minutes if state.counts.get(each)], state)

    def _note(
        self, marked: Sequence[int], state: FeedState, failing: Iterable[int] = ()
    ) -> None:
        replaced = {*marked, *failing}
        kept = [pair for pair in self._read_at.items() if pair[0] not in replaced]
        kept += ((each, (state.epoch, state.sequence)) for each in marked)
        self._read_at = dict(kept[-_MAX_MINUTES:])

    def first_other(self, minutes: range, state: FeedState) -> int:
        """Return the first minute that needs a search, or else the end of the range."""
        for minute in minutes:
            if state.counts.get(minute):
                epoch, sequence = self._read_at.get(minute, (None, 0))
                if epoch != state.epoch or sequence < state.entries[minute].sequence:
                    return minute
        return minutes.stop


def _is_implied_failure(key: Key) -> bool:
    return Inference.IMPLIED_FAILURE in Inference(key.inferences)


def _minutes_with(counts: RequestCounts, test: Callable[[Key], bool]) -> set[int]:
    passes = np.array(list(map(test, counts.keys)), bool)
    return set((counts.cells["at_s"][passes[counts.cells["key"]]] // 60).tolist())
