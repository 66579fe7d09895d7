"""Tests for self time."""

from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.timing.self_time import self_times_ns


def test_self_time_counts_overlap_once_and_ignores_time_outside_the_parent():
    children = [(30, 60), (10, 40), (35, 45), (90, 150), (200, 210)]
    spans = [TimedSpan("root", None, 0, 100, "x")]
    spans += [TimedSpan(times, "root", *times, "x") for times in children]

    assert self_times_ns(spans) == {0: 40, 1: 30, 2: 30, 3: 10, 4: 60, 5: 10}
