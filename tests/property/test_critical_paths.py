"""What holds for the critical path of any trace."""

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from zerostate.trace_analysis.clock_skew import TimedSpan, clock_offsets, parents_first
from zerostate.trace_analysis.critical_path import critical_path, time_on_path

_times = st.integers(0, 40)


@st.composite
def _traces(draw, clocks=("x", "y", "z")):
    """Draw spans in any order; parents may be missing, rings and repeated ids happen."""
    ids = st.integers(0, 12)
    spans = st.builds(
        lambda span_id, parent, start, length, clock, is_consumer: TimedSpan(
            span_id, parent, 100 + start, 100 + start + length, clock, is_consumer
        ),
        ids,
        ids | st.none(),
        _times,
        _times,
        st.sampled_from(clocks),
        st.booleans(),
    )
    return draw(st.lists(spans, max_size=14))


def _extent(spans):
    """Return the trace's first start and last end on one clock."""
    parents = parents_first(spans)
    offsets = clock_offsets(spans, parents)
    starts = [spans[one].start_ns + offsets[one] for one in parents]
    ends = [s + spans[one].duration_ns for s, one in zip(starts, parents, strict=True)]
    return min(starts, default=0), max(ends, default=0)


@given(_traces())
def test_segments_are_in_order_do_not_overlap_and_lie_inside_the_trace(spans):
    path = critical_path(spans)
    first_ns, last_ns = _extent(spans)

    assert all(one.start_ns < one.end_ns for one in path)
    assert all(one.end_ns <= other.start_ns for one, other in pairwise(path))
    assert all(first_ns <= one.start_ns and one.end_ns <= last_ns for one in path)
    assert time_on_path(path).total() <= last_ns - first_ns


@given(_traces())
def test_a_segment_lies_inside_its_span(spans):
    for one in critical_path(spans):
        span = spans[one.span]
        assert span.start_ns <= one.start_ns - one.clock_offset_ns
        assert one.end_ns - one.clock_offset_ns <= span.end_ns


@given(_traces(clocks="x"))
def test_under_a_root_that_covers_everything_the_path_is_as_long_as_the_trace(spans):
    root = TimedSpan("root", None, 50, 500, "x")
    path = critical_path([root, *spans])

    assert time_on_path(path).total() == root.duration_ns
