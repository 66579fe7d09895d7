"""Outages of a database that other services show only by their logs or their backlogs."""

import pytest

from kit.stack.incidents import causes
from kit.stack.jobs import Jobs
from kit.stack.reasons import call
from kit.stack.recording import Recording, records

_FAULT = range(300, 420)
_TIMES = range(0, 900, 2)

_DATABASE = "postgresql://10.0.0.5:5432"
_QUERY = {
    "db.system": "postgresql",
    "server.address": "10.0.0.5",
    "server.port": 5432,
    "db.statement": "UPDATE stock SET n = 1",
}


def _with_outage(spans, time_s=0.01):
    for at_s in _TIMES:
        fault = {"time_s": time_s, "error": "no response"} if at_s in _FAULT else {}
        spans.query("web GET /", at_s + 1, facts=_QUERY, **fault)
    return spans


def _blamed(spans, now_s=900, **signals):
    return sorted(causes(each)[0] for each in spans.incidents(now_s, **signals))


def _blamed_with_logs(text, times_s, now_s=900):
    spans = _with_outage(Recording()).serve("billing GET /", _TIMES)
    return _blamed(spans, now_s, logs=[records(text, times_s, "billing")])


@pytest.mark.parametrize("now_s", [400, 900], ids=["ongoing", "over"])
@pytest.mark.parametrize(
    "text",
    [
        "dial tcp 10.0.0.5:5432: connection refused",
        'connection to server at "10.0.0.5", port 5432 failed.',
    ],
)
def test_error_logs_with_the_address_of_a_failing_database_are_no_incident(text, now_s):
    times_s = range(330, min(now_s, _FAULT.stop))

    assert _blamed_with_logs(text, times_s, now_s) == [_DATABASE]


@pytest.mark.parametrize("address", ["10.0.0.55:5432", "10.0.0.5:6379"])
def test_error_logs_with_another_address_are_an_incident(address):
    text = f"dial tcp {address}: connection refused"

    assert _blamed_with_logs(text, _FAULT) == ["billing", _DATABASE]


@pytest.mark.parametrize("times_s", [range(300, 800), range(700, 800)])
def test_error_logs_after_the_recovery_of_their_database_are_an_incident(times_s):
    text = "dial tcp 10.0.0.5:5432: connection refused"

    assert _blamed_with_logs(text, times_s) == ["billing", _DATABASE]


def _worker(facts=_QUERY, pause=_FAULT, *, hangs=False):
    """Return a worker that pauses, either between jobs or in a query."""
    spans, free_s = Jobs(), 0
    for at_s in _TIMES:
        begin_s, query_s = max(free_s, at_s + 0.01), 0.01
        if pause.start <= begin_s < pause.stop:
            if hangs:
                query_s = pause.stop - begin_s
            else:
                begin_s = pause.stop
        job = spans.run(spans.send(at_s), begin_s, query_s + 0.04)
        resource = {"service.instance.id": "a"}
        call(spans, job, "worker query", query_s, facts=facts, resource=resource)
        free_s = begin_s + query_s + 0.04
    return spans


@pytest.mark.parametrize("now_s", [390, 900], ids=["ongoing", "over"])
@pytest.mark.parametrize("hangs", [False, True], ids=["between jobs", "in a query"])
@pytest.mark.parametrize("time_s", [0.01, 5], ids=["refused", "timeouts"])
def test_workers_that_wait_for_a_failing_database_have_not_stopped(
    time_s, hangs, now_s
):
    [incident] = _with_outage(_worker(hangs=hangs), time_s).incidents(now_s)

    assert causes(incident) == [_DATABASE, "carts", "worker"]


@pytest.mark.parametrize(
    "options",
    [
        {"facts": _QUERY | {"server.address": "10.0.0.6"}},
        {"pause": range(340, 420)},
        {"pause": range(300, 600)},
    ],
    ids=["other database", "stops later", "resumes later"],
)
def test_outage_of_a_database_does_not_hide_workers_that_have_stopped(options):
    assert _blamed(_with_outage(_worker(**options))) == [_DATABASE, "worker"]


@pytest.mark.parametrize(("lag_s", "web_interval_s"), [(120, 2), (30, 6)])
def test_late_caller_joins_an_outage_whose_callers_have_different_errors(
    lag_s, web_interval_s
):
    spans = Recording()
    for at_s in range(0, 1_200, 2):
        is_down = 600 <= at_s < 900
        refusal = {"error": "connection refused"} if is_down else {}
        timeout = {"error": "connection timed out", "time_s": 3} if is_down else {}
        if at_s % web_interval_s == 0:
            spans.query("web GET /home", at_s, **refusal)
        spans.query("mobile GET /feed", at_s, **timeout)
        if 600 <= at_s < 600 + lag_s:
            spans.add("admin GET /users", at_s)
        else:
            spans.query("admin GET /users", at_s, **refusal)

    [incident] = spans.incidents(1_200)

    assert incident["failedRequests"] == 300 + 300 // web_interval_s - lag_s // 2


def test_earlier_slowdown_of_the_database_does_not_absorb_a_stop_of_the_workers():
    spans, free_s = Jobs(), 0
    for at_s in _TIMES:
        query_s = 0.4 if 300 <= at_s < 800 else 0.01
        begin_s = max(free_s, at_s + 0.01)
        begin_s = 510 if 420 <= begin_s < 510 else begin_s
        job = spans.run(spans.send(at_s), begin_s, query_s + 0.01)
        call(spans, job, "worker query", query_s, facts=_QUERY)
        free_s = begin_s + query_s + 0.01

    assert _blamed(spans) == [_DATABASE, "worker"]
