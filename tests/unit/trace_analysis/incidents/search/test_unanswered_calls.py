"""Tests of calls that fail without a server span: who is at fault, why, and until when."""

import asyncio

import pytest

from kit.stack.incidents import brief, watched
from kit.stack.reasons import examine, logged
from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_FAULT_S = range(100, 140)


def _call(spans, at, *, error=None, host="api-1", time_s=0.01):
    top = spans.add("web GET", at, time_s + 0.002, error=error)
    facts = {"http.request.method": "GET", "url.full": f"http://{host}/item"}
    fields = {"kind": SpanKind.CLIENT, "facts": facts, "error": error}
    call = spans.add("web GET", at, time_s, parent=top, **fields)
    if not error:
        spans.add("api GET /item", at, time_s - 0.001, parent=call)


def _outage(**fault):
    spans = Recording()
    for at in range(200):
        _call(spans, at, **fault if at in _FAULT_S else {})
    return spans


@pytest.mark.parametrize(
    ("time_s", "state"), [(0.01, "unreachable"), (5, "unresponsive")]
)
def test_callee_for_which_callers_wait_is_not_called_unreachable(time_s, state):
    [incident] = _outage(error="reset", time_s=time_s).incidents(200)

    assert f"api was {state} for" in incident["summary"]


@pytest.mark.parametrize(
    ("last_s", "status"), [(900, "recovered"), (140, "no_data")], ids=["new", "none"]
)
def test_outage_of_an_address_ends_if_requests_succeed_at_another(last_s, status):
    spans = Recording().serve("shop GET", range(900))
    for at in range(last_s):
        error = "refused" if at in _FAULT_S else None
        _call(spans, at, error=error, host="api-2" if at >= 140 else "api-1")

    incident = spans.incidents(900)[0]

    assert brief(incident)[:3] == ("api", status, 100)


def _with_fallback(spans, at, host, *, is_down):
    """Record a request that succeeds even if its call fails."""
    top = spans.add("web GET", at, 0.012)
    facts = {"http.request.method": "GET", "url.full": f"http://{host}/item"}
    error = "refused" if is_down else None
    call = spans.add(
        "web GET", at, parent=top, kind=SpanKind.CLIENT, facts=facts, error=error
    )
    if not is_down:
        spans.add("api GET /item", at, 0.009, parent=call)


def _replaced_behind_fallback(end_s):
    spans = Recording()
    for at in range(end_s):
        host = "api-2" if at >= _FAULT_S.stop else "api-1"
        _with_fallback(spans, at, host, is_down=at in _FAULT_S)
    return spans


def test_outage_behind_a_fallback_ends_within_a_minute_of_the_replacement():
    [incident] = _replaced_behind_fallback(200).incidents(200)

    assert brief(incident)[:3] == ("api", "recovered", 100)


def test_replacement_is_noticed_after_a_restart_during_the_outage():
    spans = _replaced_behind_fallback(200)

    async def run():
        async with watched(spans.batch(end_s=140)) as stack:
            await stack.incidents(140)
            stack.restart()
            for now_s in (160, 180, 200):
                await stack.store.write(spans.batch(now_s - 20, now_s))
                [incident] = await stack.incidents(now_s)
            return incident

    assert brief(asyncio.run(run()))[:3] == ("api", "recovered", 100)


def test_open_circuit_with_a_fallback_does_not_end_the_outage():
    spans = _replaced_behind_fallback(140).serve("web GET", range(140, 260))

    assert [each["status"] for each in spans.incidents(260)] == ["ongoing"]


def test_healthy_replica_does_not_end_the_outage_of_one_that_is_still_called():
    spans = Recording()
    for at in range(300):
        _with_fallback(spans, at, f"api-{at % 3}", is_down=at >= 100 and at % 3 == 0)

    assert [each["status"] for each in spans.incidents(300)] == ["ongoing"]


def test_circuit_that_opens_after_failed_requests_does_not_end_the_outage():
    spans = Recording().serve("web GET", range(_FAULT_S.stop, 260))
    for at in range(_FAULT_S.stop):
        spans.query("web GET", at, error="refused" if at in _FAULT_S else None)

    assert [each["status"] for each in spans.incidents(260)] == ["ongoing"]


def test_outage_of_a_database_ends_once_its_former_address_is_idle():
    spans = Recording()
    for at in range(500):
        facts = MYSQL | {"server.address": "db-2" if at >= _FAULT_S.stop else "db-1"}
        error = "refused" if at in _FAULT_S else None
        spans.query("web GET", at, facts=facts, error=error)

    assert [each["status"] for each in spans.incidents(500)] == ["recovered"]


def test_caller_that_fails_without_calling_does_not_end_the_outage():
    spans = Recording()
    for at in range(140):
        _call(spans, at, error="refused" if at in _FAULT_S else None)
    spans.serve("web GET", range(140, 900), error="circuit open")

    statuses = {each["status"] for each in spans.incidents(900)}

    assert "recovered" not in statuses
    assert "ongoing" in statuses


def test_exception_that_ends_the_callee_is_a_reason():
    facts = {"exception.type": "ValueError", "exception.message": "no port"}
    fatal = logged(
        "cannot start",
        _FAULT_S[::4],
        severity=21,
        resource={"service.name": "api"},
        facts=facts,
    )

    found = examine(_outage(error="refused"), logs=[fatal])

    assert found.reasons["log"].startswith(
        'api logged "cannot start" with ValueError: no port ('
    )
