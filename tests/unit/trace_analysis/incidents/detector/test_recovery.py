"""Tests of when failures count as ended, depending on the share of requests that fail."""

from dataclasses import replace

import pytest

from kit.stack.incidents import briefs
from kit.stack.recording import Recording, http
from zerostate.trace_analysis.incidents.detector.records import Change, Progress
from zerostate.trace_analysis.incidents.detector.recovery import (
    current_odds,
    has_recovered,
    odds_of,
)
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track

_GAP_S = 20
_HEALTHY = 300
_START_S = _HEALTHY * _GAP_S


def _incidents(outcomes, weight=1):
    """Return the incidents of a healthy past, followed by failures (x) and successes (.)."""
    spans, outcomes = Recording(), "." * _HEALTHY + outcomes
    for number, outcome in enumerate(outcomes):
        error = "KeyError" if outcome == "x" else None
        facts = http({"x": 500, ".": 200, "r": 401}[outcome])
        spans.add("web GET", number * _GAP_S, error=error, facts=facts, weight=weight)
    return briefs(spans.incidents(len(outcomes) * _GAP_S))


def _statuses(outcomes, weight=1):
    return [status for _, status, *_ in _incidents(outcomes, weight)]


@pytest.mark.parametrize("weight", [1, 8])
@pytest.mark.parametrize(
    ("fault", "successes"),
    [("x" * 40, 5), ("xxxx" + "...x" * 40, 30), ("xxxxxx" + "..x" * 3, 12)],
    ids=["outage", "every_fourth", "brief"],
)
def test_successes_that_end_a_fault_depend_on_its_whole_share(fault, successes, weight):
    assert _statuses(fault + "." * (successes - 3), weight) == ["ongoing"]
    assert _statuses(fault + "." * (successes + 3), weight) == ["recovered"]


def test_pause_does_not_end_a_fault_whose_first_requests_all_failed():
    outcomes = "xxxx" + "..x...x....x" * 5 + "." * 20 + "x...x.."

    assert _incidents(outcomes) == [("web", "ongoing", _START_S, None, 21, 21)]


def test_rejected_requests_do_not_lower_the_share_of_failures():
    assert _statuses("xrrr" * 20 + "." * 15) == ["recovered"]


def _change(effect=Effect.FAILING, unit_weight=1):
    """Return a change whose alarm saw only abnormal observations, against the usual 1 %."""
    abnormal, normal = odds_of(1, 0.01, 0.05)
    return Change(
        track=Track(Series("", "web", "GET", Signal.OWN, "web", "web"), effect),
        step_s=10,
        start_s=0,
        alarm_s=0,
        checkpoints=(Progress(10, 9, 9, 9, 50 * unit_weight),),
        usual_gap_s=1,
        odds=(abnormal / unit_weight, normal / unit_weight),
        unit_weight=unit_weight,
        recovery=3,
    )


@pytest.mark.parametrize("unit_weight", [1, 4])
def test_odds_of_failures_follow_their_share(unit_weight):
    change = _change(unit_weight=unit_weight)
    progress = change.progress._replace(normal_weight=150 * unit_weight)

    odds = [each * unit_weight for each in current_odds(change, progress)]

    assert odds == pytest.approx(odds_of(0.25, 0.01, 0.05))


def test_later_failure_cancels_successes():
    change = _change()
    progress = change.progress._replace(later_normal_weight=8)

    assert has_recovered(change, progress)
    assert not has_recovered(change, progress._replace(later_weight=1))
    assert has_recovered(
        change, progress._replace(later_weight=1, later_normal_weight=12)
    )


def test_slowdown_keeps_the_share_of_its_alarm():
    change = _change(Effect.SLOW)
    progress = change.progress._replace(normal_weight=1_000, recovery=3)

    assert current_odds(change, progress) == change.odds
    assert has_recovered(change, progress)
    assert not has_recovered(replace(change, recovery=5), progress)
