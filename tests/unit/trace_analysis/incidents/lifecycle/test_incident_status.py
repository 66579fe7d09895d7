"""Tests of which open changes keep an incident open."""

from dataclasses import replace

import pytest

from zerostate.trace_analysis.incidents.detector.records import Change, Progress, Status
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track

_END_S = 300
_NOW_S = 400


def _failures(operation, last_s, **fields):
    """Return a change whose last failure is at `last_s`, and which is observed until now."""
    series = Series("", "web", operation, Signal.OWN, "web", "web")
    return Change(
        track=Track(series, Effect.FAILING),
        step_s=10,
        start_s=0,
        alarm_s=10,
        checkpoints=(Progress(_NOW_S, last_s, last_s, _NOW_S, **fields),),
        usual_gap_s=1,
    )


def _status(*changes):
    """Return the status of an incident whose spans show symptoms until `_END_S`."""
    keys = [each.key for each in changes]
    episode = replace(episode_without_spans(changes[0]), end_s=_END_S, changes=keys)
    return Incident([episode], changes).status(_NOW_S)


@pytest.mark.parametrize(
    ("last_s", "expected"), [(50, Status.ONGOING), (_END_S, Status.RECOVERED)]
)
def test_unproven_recovery_is_settled_only_by_a_change_that_ended_later(
    last_s, expected
):
    rare = _failures("GET /rare", 100, recovery=1)
    busy = _failures("GET /busy", last_s, status=Status.RECOVERED)

    assert _status(rare, busy) is expected


def test_only_change_of_an_incident_needs_proof_of_its_recovery():
    assert _status(_failures("GET /rare", 100, recovery=1)) is Status.ONGOING


@pytest.mark.parametrize(
    ("last_s", "recovery"), [(100, 0), (_END_S - 20, 1)], ids=["no success", "recent"]
)
def test_rare_operation_that_may_still_fail_outlasts_the_others(last_s, recovery):
    rare = _failures("GET /rare", last_s, recovery=recovery)
    busy = _failures("GET /busy", _END_S, status=Status.RECOVERED)

    assert _status(rare, busy) is Status.ONGOING
