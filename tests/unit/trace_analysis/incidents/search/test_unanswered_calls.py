"""Tests of calls that fail without a server span: who is at fault, why, and until when."""

import pytest

from kit.stack.incidents import brief, causes
from kit.stack.reasons import examine, logged
from kit.stack.recording import Recording
from zerostate.stack.otlp import SpanKind

_FAULT_S = range(100, 140)
_NO_DESCRIPTORS = "OSError: [Errno 24] Too many open files"


def _call(spans, at, *, error=None, host="api-1", time_s=0.01, has_response=None):
    top = spans.add("web GET", at, time_s + 0.002, error=error)
    facts = {"http.request.method": "GET", "url.full": f"http://{host}/item"}
    fields = {"kind": SpanKind.CLIENT, "facts": facts, "error": error}
    call = spans.add("web GET", at, time_s, parent=top, **fields)
    if has_response or not error:
        spans.add("api GET /item", at, time_s - 0.001, parent=call, error=error)


def _outage(**fault):
    spans = Recording()
    for at in range(200):
        _call(spans, at, **fault if at in _FAULT_S else {})
    return spans


@pytest.mark.parametrize(
    ("fault", "cause"),
    [
        ({"error": _NO_DESCRIPTORS}, "web"),
        ({"error": f"ConnectionError: /{'x' * 400}: {_NO_DESCRIPTORS}"}, "web"),
        ({"error": "dial tcp 10.0.0.1:80: socket: too many open files"}, "web"),
        ({"error": _NO_DESCRIPTORS, "has_response": True}, "api"),
        ({"error": "could not open file: Too many open files"}, "api"),
    ],
)
def test_caller_without_file_descriptors_is_at_fault(fault, cause):
    [incident] = _outage(**fault).incidents(200)

    assert causes(incident)[0] == cause
    assert f"{cause} was" in incident["summary"]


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
