"""Invariants of the critical path for arbitrary traces."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing.clock_skew import clock_offsets
from zerostate.trace_analysis.timing.critical_path import critical_path, time_on_path
from zerostate.trace_analysis.timing.unfinished import unfinished_spans
from zerostate.units import NS_PER_MS

_times = st.integers(0, 40).map(lambda ms: ms * NS_PER_MS)


@st.composite
def _traces(draw, clocks=("x", "y", "z")):
    """Draw spans in any order, including missing parents, cycles and duplicate ids."""
    ids = st.integers(0, 12)
    spans = st.builds(
        lambda span_id, parent, start, length, clock, flags: TimedSpan(
            span_id, parent, 100 + start, 100 + start + length, clock, *flags
        ),
        ids,
        ids | st.none(),
        _times,
        _times,
        st.sampled_from(clocks),
        st.sampled_from([(False, False), (True, False), (False, True, True)]),
    )
    return draw(st.lists(spans, max_size=14))


def _extent(spans):
    """Return the trace's first start and last end on one clock."""
    parents = parents_first(spans)
    offsets = clock_offsets(spans, parents)
    starts = [spans[index].start_ns + offsets[index] for index in parents]
    ends = [
        s + spans[index].duration_ns for s, index in zip(starts, parents, strict=True)
    ]
    return min(starts, default=0), max(ends, default=0)


@given(_traces())
def test_segments_are_ordered_disjoint_and_within_trace(spans):
    path = critical_path(spans)
    first_ns, last_ns = _extent(spans)

    assert all(segment.start_ns < segment.end_ns for segment in path)
    assert all(
        segment.end_ns <= following.start_ns for segment, following in pairwise(path)
    )
    assert all(
        first_ns <= segment.start_ns and segment.end_ns <= last_ns for segment in path
    )
    assert time_on_path(path).total() <= last_ns - first_ns


@given(_traces())
def test_segment_lies_within_its_span(spans):
    elapsed_ns = unfinished_spans(spans)
    for segment in critical_path(spans):
        span = spans[segment.span]
        assert span.start_ns <= segment.start_ns - segment.clock_offset_ns
        end_ns = max(span.end_ns, span.start_ns + elapsed_ns.get(segment.span, 0))
        assert segment.end_ns - segment.clock_offset_ns <= end_ns


@given(_traces(clocks="x"))
def test_path_has_no_gaps_when_root_covers_trace(spans):
    root = TimedSpan("root", None, 50, 500 * NS_PER_MS, "x")
    path = critical_path([root, *spans])

    assert time_on_path(path).total() == root.duration_ns
