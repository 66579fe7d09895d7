"""Tests of when failures count as ended, depending on the share of requests that fail."""

import asyncio
from dataclasses import replace

import pytest

from kit.stack.incidents import briefs, watched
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


def _requests(outcomes, weight=1):
    """Return a healthy past, followed by failures (x), successes (.) and rejections (r)."""
    spans = Recording()
    for number, outcome in enumerate("." * _HEALTHY + outcomes):
        error = "KeyError" if outcome == "x" else None
        facts = http({"x": 500, ".": 200, "r": 401}[outcome])
        spans.add("web GET", number * _GAP_S, error=error, facts=facts, weight=weight)
    return spans


def _incidents(outcomes, weight=1):
    end_s = _START_S + len(outcomes) * _GAP_S
    return briefs(_requests(outcomes, weight).incidents(end_s))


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


@pytest.mark.parametrize(
    ("mild", "pause"), [("x..." * 12, 15), ("x." * 12, 9)], ids=["fourth", "half"]
)
def test_pause_does_not_end_a_fault_that_was_an_outage_in_between(mild, pause):
    statuses = _statuses(mild + "x" * 300 + mild + "x" + "." * pause)

    assert statuses[-1] == "ongoing"


def test_rejected_requests_do_not_lower_the_share_of_failures():
    assert _statuses("xrrr" * 20 + "." * 15) == ["recovered"]


def _changes(outcomes, checks):
    """Return the failing changes after evaluations at the given numbers of outcomes."""
    spans = _requests(outcomes)

    async def run():
        async with watched() as stack:
            for count in checks:
                now_s = _START_S + count * _GAP_S
                await stack.store.write(spans.batch(stack.clock.now_s, now_s))
                await stack.body(now_s)
            changes = stack.listing.evaluator.results.changes
            return {each for each in changes if each.track.effect is Effect.FAILING}

    return asyncio.run(run())


def test_changes_do_not_depend_on_the_times_of_evaluation():
    outcomes = "xxxx" + "..x...x....x" * 8 + "." * 8

    imported = _changes(outcomes, [len(outcomes)])

    assert imported
    assert _changes(outcomes, [8, 60, 90, len(outcomes)]) == imported


def test_only_successes_are_counted_as_normal_at_the_alarm():
    changes = _changes("xr." * 10, [30])

    first = [each.checkpoints[0] for each in changes]
    assert first
    assert all(each.normal_weight == each.weight - 1 for each in first)


def _change(unit_weight=1):
    """Return a change whose alarm saw only abnormal observations, against the usual 1 %."""
    abnormal, normal = odds_of(1, 0.01, 0.05)
    return Change(
        track=Track(Series("", "web", "GET", Signal.OWN, "web", "web"), Effect.FAILING),
        step_s=10,
        start_s=0,
        alarm_s=0,
        checkpoints=(Progress(10, 9, 9, 9, 50 * unit_weight),),
        usual_gap_s=1,
        odds=(abnormal / unit_weight, normal / unit_weight),
        unit_weight=unit_weight,
        recovery=3,
        updates_share=True,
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


def test_change_without_updates_keeps_the_odds_of_its_alarm():
    change = replace(_change(), updates_share=False)
    progress = change.progress._replace(normal_weight=1_000, recovery=3)

    assert current_odds(change, progress) == change.odds
    assert has_recovered(change, progress)
    assert not has_recovered(replace(change, recovery=5), progress)


def test_rare_later_delays_do_not_prolong_a_slowdown():
    spans, delays = Recording(), "." * _HEALTHY + "sss." * 2 + "s...." * 8 + "." * 8
    for number, delay in enumerate(delays):
        spans.add("web GET", number * _GAP_S, 3 if delay == "s" else 0.02)

    [incident] = spans.incidents(len(delays) * _GAP_S)

    assert incident["status"] == "recovered"
