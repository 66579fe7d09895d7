"""Tests of how long a server must have waited for an operation to abandon it."""

import pytest

from zerostate.trace_analysis.reading.requests import AnalysedSpan, is_abandoned
from zerostate.trace_analysis.reading.timed_spans import TimedSpan


def _span(index, parent, start_ms, end_ms):
    is_consumer, is_server, has_failed = False, parent is None, False
    timed = TimedSpan(index, parent, start_ms * 10**6, end_ms * 10**6, "", is_consumer)
    return AnalysedSpan(timed, "api", "work", {}, is_server, has_failed, "")


@pytest.mark.parametrize(("start_ms", "expected"), [(1_500, True), (1_990, False)])
def test_wait_counts_from_the_start_of_the_operation(start_ms, expected):
    server, operation = _span(0, None, 0, 2_000), _span(1, 0, start_ms, 9_000)

    assert is_abandoned(server, operation) is expected
