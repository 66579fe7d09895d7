"""The line that ``zerostate diff`` names when own work is slower."""

import pytest

from zerostate.trace_analysis.reading.requests import AnalysedSpan
from zerostate.trace_analysis.reading.timed_spans import TimedSpan
from zerostate.trace_analysis.runs.executions import RunSpan, read_run
from zerostate.trace_analysis.runs.summaries import matched_summaries
from zerostate.trace_analysis.runs.timing import time_changes
from zerostate.trace_analysis.timing.profiles import (
    PROFILE_EVENT,
    Frame,
    Profile,
    Times,
    encode_profile,
)

MS = 10**6
RENDER = Frame("total", "cart.py", 7, True, "render()")
SORT = Frame("total", "cart.py", 8, True, "sort()")
QUERY = Frame("total", "cart.py", 9, True, "query()")


def sampled(stacks):
    times = {stack: Times(ms * MS) for stack, ms in stacks.items()}
    return PROFILE_EVENT, 0, encode_profile(Profile(times, 9, has_cpu=False))


def span(number, duration_ms, attributes, events, *, is_client=False):
    timed = TimedSpan(
        span_id=number,
        parent_id=number - 1 or None,
        start_ns=0,
        end_ns=duration_ms * MS,
        clock="shop",
        is_client=is_client,
    )
    analysed = AnalysedSpan(timed, "shop", "job", attributes)
    return RunSpan(analysed, {}, events=events)


def own_work(before, after):
    runs = read_run([before]), read_run([after])
    changes = time_changes(runs, *matched_summaries(*runs))
    [change] = (change for _, change in changes if change.subject == "own work")
    return change.location, change.detail


def test_slower_own_work_names_the_line_that_grew():
    before = [span(1, 900, {}, [sampled({(RENDER,): 850})])]
    after = [span(1, 1900, {}, [sampled({(RENDER,): 1050, (SORT,): 800})])]
    assert own_work(before, after) == ("cart.py:8 in total", "+800 ms: sort()")
    assert own_work(after, before) == ("", "")


@pytest.mark.parametrize("events", [[], [sampled({(SORT,): 100})]])
def test_no_line_is_named_if_the_samples_do_not_explain_the_change(events):
    assert own_work([span(1, 10, {}, [])], [span(1, 1000, {}, events)]) == ("", "")


@pytest.mark.parametrize(
    ("location", "events"),
    [
        ({"code.file.path": "cart.py", "code.line.number": 9}, []),
        ({}, [sampled({(QUERY,): 1950})]),
    ],
    ids=["located", "sampled"],
)
def test_line_that_waits_for_a_call_is_not_own_work(location, events):
    call = span(2, 2000, {"db.system": "sqlite", **location}, events, is_client=True)
    after = [span(1, 2500, {}, [sampled({(QUERY,): 1950, (SORT,): 500})]), call]
    assert own_work([span(1, 10, {}, [])], after)[0] == "cart.py:8 in total"
