"""Tests of which episodes are one incident, and of what it takes from each."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from kit.stack.incidents import causes, seconds
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.detector.records import (
    Change,
    EvidenceQuery,
    Progress,
    Reason,
)
from zerostate.trace_analysis.incidents.episodes.without_spans import (
    episode_without_spans,
)
from zerostate.trace_analysis.incidents.lifecycle.incident import Incident
from zerostate.trace_analysis.incidents.lifecycle.recurrence import assemble
from zerostate.trace_analysis.incidents.lifecycle.unexplained import unexplained
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.summaries import Summary
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Track
from zerostate.trace_analysis.incidents.shared.facts import fact


def test_reason_about_the_requests_of_a_minor_episode_is_not_the_incidents():
    series = Series("", "web", "GET", Signal.OWN, "web", "web")
    change = Change(
        track=Track(series, Effect.SLOW),
        step_s=10,
        start_s=0,
        alarm_s=10,
        checkpoints=(Progress(100, 50, 50, 100),),
        usual_gap_s=1,
    )
    reasons = [
        Reason(e, e, "", EvidenceQuery("traces", "")) for e in ("line", "memory")
    ]
    main = replace(episode_without_spans(change), requests=100)
    minor = replace(main, requests=3, reasons=tuple(reasons))

    assert Incident([main, minor], [change]).reasons == reasons[1:]
    assert Incident([minor], [change]).reasons == reasons


@pytest.mark.parametrize(("error", "count"), [("KeyError: 'a'", 1), ("OSError", 2)])
def test_one_exception_in_two_routes_is_one_incident(error, count):
    def episode(operation, start_s, text):
        series = Series("", "web", operation, Signal.OWN, "web", "web")
        change = Change(
            track=Track(series, Effect.FAILING),
            step_s=10,
            start_s=start_s,
            alarm_s=start_s + 10,
            checkpoints=(Progress(900, 800, 800, 900),),
            usual_gap_s=1,
        )
        claim = fact("exception", error=text)
        reason = Reason("exception", claim, "", EvidenceQuery("traces", ""))
        return replace(episode_without_spans(change), reasons=(reason,))

    episodes = episode("GET /a", 100, "KeyError: 'a'"), episode("GET /b", 200, error)

    assert len(assemble(episodes, {}, {}, [], [])) == count


@pytest.mark.parametrize(("minor_s", "starts_s"), [(170, [200]), (50, [50, 200])])
def test_minor_episode_that_begins_just_before_a_severe_one_joins_it(minor_s, starts_s):
    def episode(operation, start_s):
        change = Change(
            track=Track(
                Series("", "web", operation, Signal.OWN, "web", "web"), Effect.SLOW
            ),
            step_s=10,
            start_s=start_s,
            alarm_s=start_s + 10,
            checkpoints=(Progress(500, 400, 400, 500),),
            usual_gap_s=1,
        )
        return replace(episode_without_spans(change), end_s=400)

    episodes = [replace(episode("GET", minor_s), is_minor=True), episode("PUT", 200)]

    assert [each.start_s for each in assemble(episodes, {}, {}, [], [])] == starts_s


def test_one_slow_request_beside_a_fault_is_no_incident():
    spans = Recording()
    for at in range(300):
        count = 40 if 100 <= at < 160 else 1
        top = spans.add("web GET /list", at, count * 0.01 + 0.002)
        for number in range(count):
            fields = {"parent": top, "kind": SpanKind.CLIENT, "facts": MYSQL}
            spans.add("web SELECT", at + number * 0.01, 0.01, **fields)
    for at in range(0, 300, 5):
        spans.query("web GET /one", at, 0.3 if at == 135 else 0.01)

    assert [causes(each)[0] for each in spans.incidents(300)] == ["web"]


@pytest.mark.parametrize(("weight", "count"), [(5, 0), (50, 1)])
@pytest.mark.parametrize(
    "kind", [(Signal.LOG, Effect.LOGGING), (Signal.REQUEST, Effect.SLOW)]
)
def test_rest_after_an_incident_needs_ten_records_or_requests(kind, weight, count):
    def change(signal, effect, *checkpoints):
        return Change(
            track=Track(Series("", "web", "GET", signal, "web", "web"), effect),
            step_s=10,
            start_s=0,
            alarm_s=10,
            checkpoints=checkpoints,
            usual_gap_s=1,
            odds=(1, -1),
        )

    fault = Progress(100, 100, 100, 100, weight=100)
    failures = change(Signal.OWN, Effect.FAILING, fault)
    later = Progress(400, 400, 400, 400, weight=100 + weight)
    secondary = change(*kind, fault, later)
    incident = Incident([episode_without_spans(failures)], [failures])

    expired = SimpleNamespace(summary=lambda *_: Summary())

    assert len(list(unexplained([secondary], [incident], expired))) == count


@pytest.mark.parametrize(
    ("hosts", "gap_s", "expected"),
    [
        ("ba", 5, ["a"]),
        ("bb", 5, ["a", "jobs"]),
        ("aa", 5, ["a", "jobs"]),
        ("ba", 1, ["a", "jobs"]),
    ],
    ids=["moves there", "elsewhere", "old version was fast there", "not small"],
)
def test_slow_host_explains_a_small_slowdown_on_it(hosts, gap_s, expected):
    spans = Recording()
    for at in range(600):
        for service in ("web", "shop"):
            resource = {"host.name": "ab"[at % 2]}
            time_s = 0.8 if 200 <= at < 500 and at % 2 == 0 else 0.01
            spans.add(f"{service} GET", at, time_s, resource=resource)
    for at in range(0, 600, gap_s):
        is_new = at >= 300
        resource = {"host.name": hosts[is_new], "service.version": "12"[is_new]}
        spans.add("jobs GET", at, 0.8 if 300 <= at < 420 else 0.01, resource=resource)

    assert [causes(each)[0] for each in spans.incidents(600)] == expected


def test_usual_stall_of_a_rare_operation_is_not_the_onset():
    spans = Recording()
    for at in range(600):
        spans.add("web GET /busy", at, 0.8 if 400 <= at < 500 else 0.01)
    for at in range(0, 600, 20):
        spans.add("web GET /rare", at, 0.8 if at == 340 or 400 <= at < 500 else 0.01)

    [incident] = spans.incidents(600)

    assert seconds(incident["startTimeUnixNano"]) == 400
