"""The minutes in which every failed span is known to have an error status.

A search for the other failures reads many attributes. The evaluation of incidents has just read
the same spans, and mostly shows that there are none.
"""

from collections.abc import Sequence
from typing import Final, final

import numpy as np

from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.request_counts import Inference
from zerostate.stack.derived.span_reader import Reading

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
        is_open = [
            key.is_estimate or Inference.IMPLIED_FAILURE in Inference(key.inferences)
            for key in counts.keys
        ]
        times_s = counts.cells["at_s"][np.array(is_open, bool)[counts.cells["key"]]]
        others = {at_s // 60 for at_s in (*times_s.tolist(), *counts.missing_s)}
        replaced = set(batch)
        kept = [pair for pair in self._read_at.items() if pair[0] not in replaced]
        kept += ((n, (state.epoch, state.sequence)) for n in batch if n not in others)
        self._read_at = dict(kept[-_MAX_MINUTES:])

    def first_other(self, minutes: range, state: FeedState) -> int:
        """Return the first minute that needs a search, or else the end of the range."""
        for minute in minutes:
            if state.counts.get(minute):
                epoch, sequence = self._read_at.get(minute, (None, 0))
                if epoch != state.epoch or sequence < state.entries[minute].sequence:
                    return minute
        return minutes.stop
