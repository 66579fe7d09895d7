"""Tests of the choice among the suspects of concurrent losses."""

import pytest

from kit.stack.incidents import causes, mechanism
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_REDIS = {"db.system": "redis", "db.statement": "GET item"}
_POSTGRESQL = {"db.system": "postgresql", "db.statement": "SELECT 1 FROM items"}


def _causes(delays_s, released):
    """Return the cause and the mechanism of each incident, if queries slow down at 300 s."""
    spans = Recording()
    for at in range(400):
        for service, delay_s in delays_s.items():
            is_late = at >= 300
            version = "2" if is_late and service in released else "1"
            spans.query(
                f"{service} GET",
                at,
                0.005 + delay_s * is_late,
                resource={"service.version": version},
            )
    return [(e["causes"][0]["name"], mechanism(e)) for e in spans.incidents(400)]


@pytest.mark.parametrize("other_s", [0.5, 8])
def test_database_that_is_slow_for_two_callers_outweighs_the_release_of_one(other_s):
    [(cause, found)] = _causes({"web": 2, "jobs": other_s}, {"web"})

    assert cause.startswith("mysql")
    assert found != "deployment"


def test_release_is_blamed_although_it_slightly_delays_another_caller():
    assert _causes({"web": 3, "jobs": 0.12}, {"web"}) == [("web", "deployment")]


def test_callers_that_were_released_together_have_one_incident():
    found = _causes({"jobs": 1, "web": 2}, {"web", "jobs"})

    assert found == [("web", "deployment")]


def _blamed(spans, now_s):
    return {(causes(each)[0], mechanism(each)) for each in spans.incidents(now_s)}


def _version(is_new):
    return {"service.version": "2" if is_new else "1"}


def test_loss_that_a_release_explains_does_not_implicate_the_database():
    spans = Recording()
    for at in range(200):
        is_late, pod = at >= 100, {"k8s.pod.name": "ab"[at % 2]}
        spans.query("web GET", at, 0.005 + 4 * is_late, resource=_version(is_late))
        spans.query("jobs GET", at, 0.005 + 0.3 * (is_late and at % 2), resource=pod)

    assert _blamed(spans, 200) == {("web", "deployment"), ("jobs", "instance")}


def test_failures_of_the_same_calls_do_not_outweigh_a_slow_canary():
    spans = Recording()
    for at in range(200):
        is_new = at >= 100 and at % 2
        spans.query("web GET", at, 0.005 + 2 * is_new, resource=_version(is_new))
        error = "deadlock" if at >= 100 and at % 3 == 0 else None
        spans.query("web POST", at, error=error, resource=_version(is_new))

    assert ("web", "deployment") in _blamed(spans, 200)


def test_loop_of_queries_is_blamed_although_it_delays_another_caller():
    spans = Recording()
    for at in range(200):
        count = 30 if at >= 100 else 1
        top = spans.add("web GET", at, 0.002 + 0.02 * count)
        for n in range(count):
            fields = {"parent": top, "kind": SpanKind.CLIENT, "facts": MYSQL}
            spans.add("web call", at + 0.02 * n, 0.019, **fields)
        spans.query("jobs GET", at, 0.005 + 0.3 * (at >= 100))

    assert _blamed(spans, 200) == {("web", "more_calls")}


def test_rejoined_stages_are_judged_as_a_whole():
    spans = Recording()
    for at in range(300):
        for pod in "abcd":
            is_slow = (pod == "a" and 100 <= at < 140) or (
                pod == "b" and 160 <= at < 200
            )
            resource = {"k8s.pod.name": pod}
            spans.add("web GET", at, 0.8 if is_slow else 0.01, resource=resource)

    [incident] = spans.incidents(300)

    assert "instances a and b" in incident["summary"]


def test_misses_are_quoted_for_the_operation_that_has_them():
    spans = Recording()
    redis = {"db.system": "redis", "db.statement": "GET item"}
    for at in range(-100, 200):
        time_s = 0.8 if at >= 100 else 0.01
        spans.query("web POST", at, 2 * time_s)
        is_miss = at >= 100 or at % 5 == 0
        top = spans.add("web GET", at, 0.005 + time_s * is_miss)
        fields = {"parent": top, "kind": SpanKind.CLIENT}
        spans.add("web GET", at + 0.001, 0.001, facts=redis, **fields)
        if is_miss:
            spans.add("web SELECT", at + 0.003, time_s, facts=MYSQL, **fields)

    [incident] = spans.incidents(200)

    assert "GET requests, instead of" in incident["summary"]


def _request(spans, at, calls):
    """Record a request to a service that is released at 100 s, given the facts and times of its calls."""
    resource = _version(at >= 100)
    total_s = 0.004 + sum(time_s for _, time_s in calls)
    top = spans.add("web GET", at, total_s, resource=resource)
    for facts, time_s in calls:
        fields = {"parent": top, "kind": SpanKind.CLIENT, "resource": resource}
        spans.add("web call", at + 0.001, time_s, facts=facts, **fields)
        at += time_s


@pytest.mark.parametrize(("count", "time_s"), [(1, 0.5), (20, 0.01)])
def test_release_that_affects_two_callees_is_blamed(count, time_s):
    spans = Recording()
    for at in range(-60, 180):
        calls = [(facts, 0.01) for facts in (MYSQL, _POSTGRESQL)]
        slow = [(facts, time_s) for facts, _ in calls] * count
        _request(spans, at, slow if at >= 100 else calls)

    assert _blamed(spans, 180) == {("web", "deployment")}


def test_delay_of_every_query_is_not_blamed_on_the_release_of_the_busiest_caller():
    spans = Recording()
    for at in range(-60, 180):
        time_s = 0.002 + 0.3 * (at >= 100)
        _request(spans, at, [(MYSQL, time_s)] * 12)
        spans.query("jobs GET", at, time_s)

    [(cause, _)] = _blamed(spans, 180)

    assert cause.startswith("mysql")


def test_release_that_bypasses_a_cache_does_not_implicate_it():
    spans = Recording()
    for at in range(-60, 180):
        queries = [(MYSQL, 0.005 + 3 * (at >= 100))] * (at >= 100 or at % 5 == 0)
        _request(spans, at, [(_REDIS, 0.001), *queries])
        spans.query("jobs GET", at, 0.005 + 0.2 * (at >= 100))

    assert _blamed(spans, 180) == {("web", "deployment")}
