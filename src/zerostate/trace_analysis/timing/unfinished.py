"""Recognition of the spans that were exported without an end time.

Such a span is stored without a duration, like an instantaneous one. Only the work below it
shows that it went on.
"""

from collections.abc import Mapping, Sequence

from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing.clock_skew import clock_offsets


def unfinished_spans(spans: Sequence[TimedSpan]) -> dict[int, int]:
    """Return the nanoseconds that each unfinished span lasted at least, by index."""
    parents = parents_first(spans)
    return elapsed_times_ns(spans, parents, clock_offsets(spans, parents))


def elapsed_times_ns(
    spans: Sequence[TimedSpan],
    parents: Mapping[int, int | None],
    offsets: Mapping[int, int] | Sequence[int],
) -> dict[int, int]:
    """Like `unfinished_spans`, given the results of `parents_first` and `clock_offsets`."""
    instants = {index for index, span in enumerate(spans) if not span.duration_ns}
    if not instants:
        return {}
    children = [pair for pair in parents.items() if pair[1] in instants]
    elapsed_ns: dict[int, int] = {}
    for index, parent in reversed(children):
        span = spans[index]
        duration_ns = elapsed_ns.get(index, span.duration_ns)
        # Nothing waits for a consumer, and a coarse clock may give its producer no duration.
        if parent is None or span.is_consumer or not duration_ns:
            continue
        end_ns = span.start_ns + offsets[index] + duration_ns
        covered_ns = end_ns - spans[parent].start_ns - offsets[parent]
        if covered_ns > elapsed_ns.get(parent, 0):
            elapsed_ns[parent] = covered_ns
    return elapsed_ns
