"""Self time: the part of a span that none of its children covers."""

from collections.abc import Sequence

from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.trace_analysis.timing.task_nesting import causal_parents


def self_times_ns(spans: Sequence[TimedSpan]) -> dict[int, int]:
    """Return self times by span index, for the spans that `parents_first` includes."""
    parents = causal_parents(spans)
    offsets = clock_offsets(spans, parents)
    starts = {index: spans[index].start_ns + offsets[index] for index in parents}
    covered_until = dict(starts)
    self_ns = {index: spans[index].duration_ns for index in parents}
    for index in sorted(parents, key=starts.__getitem__):
        if (parent := parents[index]) is None:
            continue
        start_ns = max(starts[index], covered_until[parent])
        end_ns = min(starts[each] + spans[each].duration_ns for each in (index, parent))
        if start_ns < end_ns:
            self_ns[parent] -= end_ns - start_ns
            covered_until[parent] = end_ns
    return self_ns
