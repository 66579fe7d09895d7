"""The spans that are searched again for failures."""

import pytest

from zerostate.stack.derived.feed import FeedEntry, FeedState
from zerostate.stack.error_groups.clear_minutes import ClearMinutes
from zerostate.units import NS_PER_S

_MINUTES = range(10, 15)
_START = FeedState(
    {10: FeedEntry(spans=9, arrived=1), 11: FeedEntry(spans=9, arrived=1)},
    {10: 9, 11: 9},
    sequence=1,
    epoch=0,
)


def _after(state, at_s, change="arrived"):
    """Return the state after a poll that found a change to the spans from a time on."""
    minute, sequence = at_s // 60, state.sequence + 1
    entry = state.entries[minute]._replace(**{change: sequence})
    arrivals_s = {minute: at_s} if change == "arrived" else {}
    return state._replace(
        entries=state.entries | {minute: entry},
        sequence=sequence,
        arrivals=(*state.arrivals, arrivals_s),
    )


def _searched(clear, state, first_s, end_s=900):
    clear.confirm(state, range(first_s * NS_PER_S, end_s * NS_PER_S))
    return clear


def _until_s(clear, state):
    return clear.until_ns(_MINUTES, state) / NS_PER_S


def test_unsearched_range_is_searched_from_its_first_spans():
    assert _until_s(ClearMinutes(), _START) == 600


@pytest.mark.parametrize(
    ("change", "expected_s"),
    [("arrived", 700), ("deleted", 660), ("expired", 660), ("logged", 900)],
)
def test_search_resumes_at_the_first_changed_span(change, expected_s):
    clear = _searched(ClearMinutes(), _START, 600)
    assert _until_s(clear, _after(_START, 700, change)) == expected_s


def test_search_resumes_at_the_earliest_arrival_of_several_polls():
    clear = _searched(ClearMinutes(), _START, 600)
    assert _until_s(clear, _after(_after(_START, 670), 700)) == 670


def test_resumed_search_completes_its_minute():
    state = _after(_START, 700)
    clear = _searched(_searched(ClearMinutes(), _START, 600), state, 700)
    assert _until_s(clear, state) == 900


def test_search_that_skips_unknown_spans_does_not_complete_their_minute():
    state = _after(_START, 700)
    clear = _searched(_searched(ClearMinutes(), _START, 600), state, 701)
    assert _until_s(clear, state) == 700


def test_minute_with_a_failure_is_searched_from_before_it():
    state = _after(_START, 700)
    clear = _searched(_searched(ClearMinutes(), _START, 600), state, 700, end_s=705)
    assert _until_s(clear, _after(state, 710)) == 700


def test_rebuilt_feed_invalidates_all_searches():
    clear = _searched(ClearMinutes(), _START, 600)
    assert _until_s(clear, _START._replace(epoch=1)) == 600
