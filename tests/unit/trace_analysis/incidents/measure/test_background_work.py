"""Tests that background work is evidence for incidents, but no request."""

import pytest

from kit.stack.incidents import briefs, causes
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_QUERY = {"kind": SpanKind.CLIENT, "facts": MYSQL}


@pytest.mark.parametrize(("first_request_s", "count"), [(600, 0), (0, 1), (10**6, 1)])
def test_spans_before_the_first_request_of_each_server_are_no_job(
    first_request_s, count
):
    spans = Recording().serve("web GET /", range(0, 1_000, 2))
    for pid, times_s in enumerate([(400, 430), (460, 490)], 1):
        process = {"process.pid": pid}
        spans.serve("web load", times_s, kind=SpanKind.INTERNAL, resource=process)
        spans.serve("web GET /", range(first_request_s, 1_000, 2), resource=process)

    assert len(spans.incidents(1_000)) == count


@pytest.mark.parametrize(("service", "stopped"), [("web", []), ("worker", ["worker"])])
def test_lone_queries_are_a_sign_of_life_only_without_requests(service, stopped):
    spans = Recording().serve("web GET /", range(0, 1_000, 2))
    spans.serve(f"{service} SELECT", range(0, 600, 35), **_QUERY)

    assert [causes(each)[0] for each in spans.incidents(1_000)] == stopped


@pytest.mark.parametrize(
    ("fault", "expected"),
    [
        ({"time_s": 0.3}, []),
        ({"time_s": 3}, [("mysql", 0)]),
        ({"error": "denied"}, [("mysql", 0)]),
    ],
)
def test_stalls_and_failures_of_polls_are_reported_without_requests(fault, expected):
    spans = Recording().serve("worker SELECT", range(300), **_QUERY)
    spans.serve("worker SELECT", range(300, 400), **_QUERY, **fault)

    assert [
        (causes(e)[0], e["affectedRequests"]) for e in spans.incidents(400)
    ] == expected


def test_mildly_slow_polls_after_a_stall_are_no_further_incident():
    spans = Recording().serve("worker SELECT", range(300), **_QUERY)
    spans.serve("worker SELECT", range(300, 400), 3, **_QUERY)
    spans.serve("worker SELECT", range(400, 800), 0.3, **_QUERY)

    assert briefs(spans.incidents(800)) == [("mysql", "recovered", 300, 402, 0, 0)]


def test_minor_slowdown_of_requests_is_listed_although_polls_share_it():
    spans = Recording()
    for at in range(500):
        is_slow = 300 <= at < 400
        spans.query("web GET", at, 0.33 if is_slow else 0.1)
        spans.add("worker SELECT", at, 0.3 if is_slow else 0.01, **_QUERY)

    [incident] = spans.incidents(500)

    assert (causes(incident)[0], incident["minor"]) == ("mysql", True)
    assert incident["affectedRequests"] == 100


def test_mildly_slow_polls_do_not_date_a_minor_slowdown_of_requests():
    spans = Recording()
    for at in range(700):
        spans.query("web GET", at, 0.33 if 400 <= at < 520 else 0.1)
        spans.add("worker SELECT", at, 0.3 if 380 <= at < 560 else 0.01, **_QUERY)

    assert briefs(spans.incidents(700)) == [("mysql", "recovered", 400, 519, 120, 0)]
