"""Tests of the identity and the transitions of incidents, without any telemetry."""

from dataclasses import replace

import pytest

from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    Hold,
    Progress,
    Status,
)
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.rounds import (
    IncidentRecord,
    Kind,
    Round,
    Transition,
)
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared.facts import fact


def _incident(last_s, *names, effect=Effect.SLOW, alarm_s=10, is_open=True, **fields):
    """Return an incident of the first service, with a change of each of them."""
    status = Status.ONGOING if is_open else Status.RECOVERED
    changes = [
        Change(
            track=Track(Series("", name, "GET", Signal.OWN, name, name), effect),
            step_s=10,
            start_s=0,
            alarm_s=alarm_s,
            checkpoints=(Progress(last_s, last_s, last_s, last_s, status=status),),
            usual_gap_s=1,
        )
        for name in names or ["web"]
    ]
    episode = replace(
        episode_without_spans(changes[0]), changes=[e.key for e in changes], **fields
    )
    return Incident([episode], changes)


class _Lifecycle:
    def __init__(self):
        self.records, self.incidents, self.now_s = {}, [], 100

    def play(self, length_s, found=lambda _: [], *, is_current=True):
        """Run a round every 10 s, and return the ids of the last."""
        for _ in range(length_s // 10):
            self.now_s += 10
            step = Round(self.records, self.now_s, is_current=is_current)
            self.incidents = step.advance(found(self.now_s), self.incidents)
            self.records = step.records
        return [each.id for each in self.incidents]

    def kinds(self, key):
        return [each.kind for each in self.records[key].transitions]


def _opened(**fields):
    lifecycle = _Lifecycle()
    [key] = lifecycle.play(120, lambda at: [_incident(at, **fields)])
    assert lifecycle.kinds(key) == ["opened"]
    return lifecycle, key


_NOW_S = 1_000
_FAULTS = {
    "ongoing": _incident(_NOW_S),
    "settling": _incident(_NOW_S - 30, is_open=False),
    "over": _incident(_NOW_S - 300, is_open=False),
}


def _after(kind, at_s):
    return {"transitions": (Transition(1, kind, at_s),)}


_WAITED = {"due": Kind.OPENED, "due_s": _NOW_S - 15}
_RECORDS = {
    "new": {},
    "waiting": _WAITED | {"due_s": _NOW_S - 14},
    "held": _WAITED,
    "confirmed": _WAITED,
    "open": _after(Kind.OPENED, 100) | {"due": Kind.WITHDRAWN},
    "closed lately": _after(Kind.CLOSED, _NOW_S - 20) | _WAITED,
    "closed before its end": _after(Kind.CLOSED, _NOW_S - 310) | _WAITED,
    "closed long ago": _after(Kind.CLOSED, 100) | _WAITED,
}


@pytest.mark.parametrize(
    ("state", "fault", "transitions", "due"),
    [
        ("new", "ongoing", [], "opened"),
        ("new", "over", [], "opened"),
        ("waiting", "ongoing", [], "opened"),
        ("held", "ongoing", [], "opened"),
        ("held", "settling", [], None),
        ("held", "over", [], None),
        ("confirmed", "ongoing", [("opened", _NOW_S)], None),
        ("confirmed", "settling", [("opened", _NOW_S)], None),
        ("confirmed", "over", [("opened", 10), ("closed", _NOW_S - 300)], None),
        ("open", "ongoing", [], "revised"),
        ("open", "settling", [], None),
        ("open", "over", [("closed", _NOW_S)], None),
        ("closed lately", "ongoing", [("opened", _NOW_S)], None),
        ("closed lately", "settling", [], None),
        ("closed lately", "over", [], None),
        ("closed before its end", "over", [], None),
        ("closed long ago", "settling", [("opened", _NOW_S)], None),
        (
            "closed long ago",
            "over",
            [("opened", _NOW_S), ("closed", _NOW_S - 300)],
            None,
        ),
    ],
)
def test_round_follows_the_state_machine(state, fault, transitions, due):
    incident = _FAULTS[fault]
    if state == "held":
        incident = replace(incident, hold=Hold("test", fact("gaps"), 0, is_listed=True))
    old = IncidentRecord(id=incident.derived_id, start_s=0, end_s=0, **_RECORDS[state])
    step = Round({old.id: old}, _NOW_S, is_current=True)

    step.advance([incident], [])

    new = step.records[old.id]
    added = new.transitions[len(old.transitions) :]
    assert [(each.kind, each.at_s) for each in added] == transitions
    assert new.due == due


def test_incident_that_disappears_at_once_never_opens():
    lifecycle = _Lifecycle()
    [key] = lifecycle.play(20, lambda at: [_incident(at)])
    lifecycle.play(10)

    assert lifecycle.kinds(key) == ["withdrawn"]


def test_incident_with_a_hold_opens_once_that_is_gone():
    lifecycle, hold = _Lifecycle(), Hold("test", fact("gaps"), 0, is_listed=True)
    [key] = lifecycle.play(100, lambda at: [replace(_incident(at), hold=hold)])
    assert lifecycle.kinds(key) == []

    lifecycle.play(30, lambda at: [_incident(at)])

    assert lifecycle.kinds(key) == ["opened"]


def test_id_stays_when_the_alarm_moves_or_the_cause_is_revised():
    lifecycle, key = _opened()

    assert lifecycle.play(10, lambda at: [_incident(at, alarm_s=30)]) == [key]
    assert lifecycle.play(100, lambda at: [_incident(at, "db", "web")]) == [key]
    assert lifecycle.kinds(key) == ["opened"]
    lifecycle.play(300, lambda at: [_incident(at, "db", "web")])
    assert lifecycle.kinds(key) == ["opened", "revised"]
    assert lifecycle.incidents[0].derived_id in lifecycle.records[key].aliases


def test_reported_incident_survives_a_merge_and_the_other_returns_after_a_split():
    lifecycle, key = _opened()
    # The other one began earlier, which would otherwise make it survive.
    _, other = lifecycle.play(
        10, lambda at: [_incident(at), _incident(at, "db", start_s=-5)]
    )

    assert lifecycle.play(30, lambda at: [_incident(at, "db", "web")]) == [key]
    assert lifecycle.records[other].transitions[-1][1::2] == ("merged", key)
    found = lifecycle.play(30, lambda at: [_incident(at), _incident(at, "db")])
    assert found == [key, other]
    assert lifecycle.records[other].transitions[-1][1::2] == ("opened", key)


def test_split_incident_names_its_origin():
    lifecycle = _Lifecycle()
    [key] = lifecycle.play(30, lambda at: [_incident(at, "db", "web")])

    _, new = lifecycle.play(30, lambda at: [_incident(at, "db"), _incident(at, "web")])

    assert lifecycle.records[new].transitions[0][1::2] == ("opened", key)


def test_unrelated_incident_does_not_inherit_an_id():
    lifecycle, key = _opened()

    assert lifecycle.play(60, lambda at: [_incident(at, "blog")]) != [key]
    assert lifecycle.kinds(key) == ["opened"]
    lifecycle.play(10, lambda at: [_incident(at, "blog")])
    assert lifecycle.kinds(key) == ["opened", "withdrawn"]
    assert lifecycle.records[key].last_seen.subsystem == "web"


def test_incidents_with_the_same_alarm_and_resource_get_different_ids():
    lifecycle = _Lifecycle()

    def found(at):
        return [_incident(at), _incident(at, effect=Effect.LOGGING)]

    ids = lifecycle.play(10, found)

    assert len(set(ids)) == 2
    assert lifecycle.play(100, found) == ids
    assert [lifecycle.kinds(each) for each in ids] == [["opened"]] * 2


def test_earlier_incident_with_the_same_alarm_does_not_take_the_id():
    lifecycle, key = _opened(start_s=30)

    def found(at):
        return [_incident(at, is_minor=True), _incident(at, start_s=30)]

    ids = lifecycle.play(10, found)

    assert ids[1] == key != ids[0]
    assert lifecycle.play(100, found) == ids
    assert lifecycle.kinds(key) == ["opened"]


def test_closed_incident_that_vanishes_does_not_take_the_id_of_a_later_one():
    lifecycle = _Lifecycle()
    earlier = _incident(200, is_open=False)
    later = _incident(200, alarm_s=150, is_open=False, start_s=150)
    vanished, key = lifecycle.play(300, lambda _: [earlier, later])

    assert lifecycle.play(10, lambda _: [later]) == [key]
    assert lifecycle.kinds(vanished) == ["opened", "closed", "withdrawn"]


@pytest.mark.parametrize("found", [[], [_incident(200, is_open=False)]])
def test_nothing_ends_while_the_evaluation_lags(found):
    lifecycle, key = _opened()

    lifecycle.play(600, lambda _: found, is_current=False)
    assert lifecycle.kinds(key) == ["opened"]
    lifecycle.play(10, lambda _: found)
    assert lifecycle.kinds(key) == ["opened", "closed" if found else "withdrawn"]


@pytest.mark.parametrize(("length_s", "again"), [(10, []), (30, ["opened"])])
def test_closed_incident_opens_again_only_after_confirmation(length_s, again):
    lifecycle, key = _opened()
    lifecycle.play(100, lambda _: [_incident(200, is_open=False)])

    lifecycle.play(length_s, lambda at: [_incident(at)])

    assert lifecycle.kinds(key) == ["opened", "closed", *again]
    sequences = [each.sequence for each in lifecycle.records[key].transitions]
    assert sequences == sorted(set(sequences))


_FAILING = {"effect": Effect.FAILING}


@pytest.mark.parametrize(("relief_s", "count"), [(40, 1), (80, 2)])
def test_outage_is_news_again_after_a_lasting_relief(relief_s, count):
    lifecycle, key = _opened(delay_s=0.1)

    for _ in range(2):
        lifecycle.play(100, lambda at: [_incident(at, failed_share=1, **_FAILING)])
        lifecycle.play(relief_s, lambda at: [_incident(at, delay_s=0.1)])

    assert lifecycle.kinds(key) == ["opened", *["escalated"] * count]


def test_frequent_relapses_do_not_flap():
    lifecycle, key = _opened(delay_s=0.1)

    for _ in range(15):
        lifecycle.play(100, lambda at: [_incident(at, failed_share=1, **_FAILING)])
        lifecycle.play(80, lambda at: [_incident(at, delay_s=0.1)])

    assert lifecycle.kinds(key).count("escalated") == 3


@pytest.mark.parametrize(
    ("first", "later", "kinds"),
    [
        ({"delay_s": 0.1}, {"delay_s": 0.3}, []),
        ({"delay_s": 0.1}, {"delay_s": 0.5}, ["worsened"]),
        ({"delay_s": 0.1}, _FAILING | {"failed_share": 0.1}, ["escalated"]),
        (_FAILING | {"failed_share": 0.01}, _FAILING | {"failed_share": 0.1}, []),
        (
            _FAILING | {"failed_share": 0.05},
            _FAILING | {"failed_share": 0.3},
            ["worsened"],
        ),
        (
            _FAILING | {"failed_share": 0.3},
            _FAILING | {"failed_share": 1},
            ["escalated"],
        ),
        (_FAILING | {"failed_share": 0.4}, _FAILING | {"failed_share": 0.6}, []),
        (_FAILING | {"failed_share": 0.3}, {"effect": Effect.SILENT}, ["escalated"]),
    ],
)
def test_impact_that_grows_is_a_transition_once(first, later, kinds):
    lifecycle, key = _opened(**first)

    def found(at):
        incident = _incident(at, **later)
        # The silence of a service has no operation.
        changes = [
            replace(
                e, track=e.track._replace(series=e.track.series._replace(operation=""))
            )
            for e in incident.changes
        ]
        episode = replace(incident.episodes[0], changes=[e.key for e in changes])
        return [Incident([episode], changes, other_telemetry_s=at)]

    lifecycle.play(20, found)
    assert lifecycle.kinds(key) == ["opened"]
    lifecycle.play(600, found)
    assert lifecycle.kinds(key) == ["opened", *kinds]


@pytest.mark.parametrize(("is_open", "kinds"), [(True, ["opened"]), (False, [])])
def test_time_under_a_hold_confirms_only_an_ongoing_incident(is_open, kinds):
    lifecycle, hold = _Lifecycle(), Hold("test", fact("gaps"), 0, is_listed=True)
    [key] = lifecycle.play(
        100, lambda at: [replace(_incident(at, is_open=is_open), hold=hold)]
    )

    lifecycle.play(10, lambda at: [_incident(at)])

    assert lifecycle.kinds(key) == kinds


@pytest.mark.parametrize(("failed", "kinds"), [(5, []), (20, ["escalated"])])
def test_failures_that_were_reported_with_a_slowdown_are_no_escalation(failed, kinds):
    lifecycle, key = _opened(delay_s=1, requests=12, failed_requests=5)
    later = {"failed_share": 0.1, "requests": failed, "failed_requests": failed}

    lifecycle.play(100, lambda at: [_incident(at, **later, **_FAILING)])

    assert lifecycle.kinds(key) == ["opened", *kinds]


def test_failures_that_were_reported_with_an_update_are_no_escalation():
    lifecycle, key = _opened(delay_s=1, requests=12)
    failures = {"requests": 30, "failed_requests": 5}
    lifecycle.play(100, lambda at: [_incident(at, delay_s=5, **failures)])

    lifecycle.play(100, lambda at: [_incident(at, **failures, **_FAILING)])

    assert lifecycle.kinds(key) == ["opened", "worsened"]


def test_slowdown_with_reported_failures_can_worsen():
    failures = {"requests": 12, "failed_requests": 5}
    lifecycle, key = _opened(delay_s=1, **failures)

    lifecycle.play(100, lambda at: [_incident(at, delay_s=5, **failures)])

    assert lifecycle.kinds(key) == ["opened", "worsened"]
