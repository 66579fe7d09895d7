"""Self time: the part of a span that none of its children covers."""

from collections.abc import Sequence

import numpy as np
from numpy.typing import NDArray

from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.trace_analysis.timing.task_nesting import causal_parents


def self_times_ns(spans: Sequence[TimedSpan]) -> dict[int, int]:
    """Return self times by span index, for the spans that `parents_first` includes."""
    parents = causal_parents(spans)
    offsets = clock_offsets(spans, parents)
    origin_ns = min((span.start_ns for span in spans), default=0)
    starts_ns = [
        s.start_ns - origin_ns + offsets.get(i, 0) for i, s in enumerate(spans)
    ]
    column = self_time_column(
        np.array(
            [-1 if (p := parents.get(i)) is None else p for i in range(len(spans))], int
        ),
        np.array(starts_ns, float),
        np.array([span.duration_ns for span in spans], float),
    )
    return {index: int(column[index]) for index in parents}


def self_time_column(
    parents: NDArray[np.int_],
    starts_ns: NDArray[np.float64],
    durations_ns: NDArray[np.float64],
) -> NDArray[np.float64]:
    """Return the self time of each span, given its parent's index or -1.

    The times are floats, because those of a wrong clock would overflow integers. Counted
    from the start of a trace, they are exact for 104 days.
    """
    is_child = (parents >= 0) & (parents != np.arange(len(parents)))
    owners = parents[is_child]
    delays_ns = starts_ns[is_child] - starts_ns[owners]
    firsts_ns = delays_ns.clip(0, durations_ns[owners])
    lasts_ns = (delays_ns + durations_ns[is_child]).clip(0, durations_ns[owners])
    # Sorting the starts and the ends of siblings separately preserves what they cover.
    # Each interval then adds only what follows the end of the previous one.
    firsts_ns = firsts_ns[np.lexsort((firsts_ns, owners))]
    lasts_ns = lasts_ns[np.lexsort((lasts_ns, owners))]
    owners = np.sort(owners)
    previous_ns = np.where(np.diff(owners, prepend=-1), 0, np.roll(lasts_ns, 1))
    covered_ns = lasts_ns - np.maximum(firsts_ns, previous_ns)
    return durations_ns - np.bincount(owners, covered_ns, len(parents))
