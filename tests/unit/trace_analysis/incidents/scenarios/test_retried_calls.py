"""Requests that survive the end of an outage by retrying belong to that outage."""

from functools import partial

import pytest

from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_OUTAGE_S = range(300, 400)
_LAST_SECONDS = range(394, 400)
_PAUSE_S = 6


def _attempt(spans, request, at_s, status, *, is_exported=True):
    fields = {
        "facts": {"http.request.method": "GET", "http.response.status_code": status},
        "error": None if status == 200 else "",
    }
    call = spans.add(
        "gateway GET",
        at_s,
        0.02,
        parent=request,
        kind=SpanKind.CLIENT,
        is_exported=is_exported,
        **fields,
    )
    spans.add("stock GET /api/stock", at_s + 0.001, 0.018, parent=call, **fields)


def _blamed(before_pause):
    """Return the causes if the last requests of an outage pause, and then succeed."""
    spans = Recording()
    for at_s in range(600):
        pause_s = _PAUSE_S if at_s in _LAST_SECONDS else 0
        has_failed = at_s in _OUTAGE_S and not pause_s
        request = spans.add(
            "gateway GET /stock",
            at_s,
            pause_s + 0.023,
            error="" if has_failed else None,
        )
        if pause_s:
            before_pause(spans, request, at_s)
        _attempt(spans, request, at_s + pause_s + 0.001, 500 if has_failed else 200)
    return sorted(each["causes"][0]["name"] for each in spans.incidents(700))


@pytest.mark.parametrize("is_exported", [True, False])
def test_backoff_after_a_failed_attempt_is_no_incident_of_the_caller(is_exported):
    def fail(spans, request, at_s):
        _attempt(spans, request, at_s, 500, is_exported=is_exported)

    assert _blamed(fail) == ["stock"]


def test_pause_without_an_attempt_is_an_incident_of_the_caller():
    assert _blamed(lambda *_: None) == ["gateway", "stock"]


def test_pause_is_an_incident_of_the_caller_if_only_half_of_the_requests_retried():
    def fail_every_other(spans, request, at_s):
        if at_s % 2:
            _attempt(spans, request, at_s, 500)

    assert _blamed(fail_every_other) == ["gateway", "stock"]


def test_backoff_after_a_refused_connection_is_no_incident_of_the_caller():
    spans = Recording()
    facts = {"http.request.method": "GET", "server.address": "stock"}
    for at_s in range(600):
        pause_s = _PAUSE_S if at_s in _LAST_SECONDS else 0
        error = "" if at_s in _OUTAGE_S and not pause_s else None
        request = spans.add("gateway GET /stock", at_s, pause_s + 0.023, error=error)
        call = partial(spans.add, "gateway GET", parent=request, kind=SpanKind.CLIENT)
        if at_s in _OUTAGE_S:
            call(at_s, 0.001, facts=facts, error="Connection refused")
        if error is None:
            answered = call(at_s + pause_s + 0.001, 0.02, facts=facts)
            spans.add("stock GET /api/stock", at_s + pause_s + 0.002, parent=answered)

    assert [each["causes"][0]["name"] for each in spans.incidents(700)] == ["stock"]


def _query(spans, request, at_s, time_s=0.02, error=None):
    fields = {"kind": SpanKind.CLIENT, "facts": MYSQL, "error": error}
    spans.add("gateway UPDATE", at_s, time_s, parent=request, **fields)


def test_backoff_after_a_failed_query_is_no_incident_of_the_caller():
    """A database records no spans, so only the caller's span shows the failed attempt."""
    spans = Recording()
    for at_s in range(600):
        pause_s = _PAUSE_S if at_s in _LAST_SECONDS else 0
        error = "gone away" if at_s in _OUTAGE_S and not pause_s else None
        request = spans.add("gateway GET /stock", at_s, pause_s + 0.023, error=error)
        if pause_s:
            _query(spans, request, at_s, error="gone away")
        _query(spans, request, at_s + pause_s + 0.001, error=error)

    assert [each["causes"][0]["name"] for each in spans.incidents(700)] == ["mysql"]


def test_slow_query_before_a_retry_is_an_incident_of_the_database():
    spans = Recording()
    for at_s in range(600):
        query_s = _PAUSE_S if at_s in _LAST_SECONDS else 0.02
        has_failed = at_s in _OUTAGE_S and at_s not in _LAST_SECONDS
        error = "" if has_failed else None
        request = spans.add("gateway GET /stock", at_s, query_s + 0.043, error=error)
        _query(spans, request, at_s, query_s)
        if at_s in _LAST_SECONDS:
            _attempt(spans, request, at_s + query_s + 0.001, 500)
        _attempt(spans, request, at_s + query_s + 0.022, 500 if has_failed else 200)

    causes = [each["causes"][0]["name"] for each in spans.incidents(700)]

    assert causes == ["stock", "mysql"]


def _stall_before_one_attempt(spans, page, at_s, stall_s, status):
    _attempt(spans, page, at_s + stall_s + 0.001, status)


def _stall_before_a_success_without_a_span(spans, page, at_s, stall_s, _):
    _attempt(spans, page, at_s + stall_s + 0.001, 200, is_exported=False)


def _slow_service_after_two_attempts(spans, page, at_s, stall_s, status):
    _attempt(spans, page, at_s + 0.001, status)
    _attempt(spans, page, at_s + 0.022, status)
    fields = {"parent": page, "kind": SpanKind.CLIENT}
    call = spans.add("gateway GET", at_s + 0.043, stall_s + 0.012, **fields)
    spans.add("pricing GET /price", at_s + 0.044, stall_s + 0.01, parent=call)


@pytest.mark.parametrize(
    ("serve", "slow_service"),
    [
        (_stall_before_one_attempt, "gateway"),
        (_stall_before_a_success_without_a_span, "gateway"),
        (_slow_service_after_two_attempts, "pricing"),
    ],
)
def test_outage_does_not_hide_a_slowdown_of_requests_that_tolerate_it(
    serve, slow_service
):
    spans = Recording()
    for at_s in range(600):
        status, error = (500, "") if at_s in _OUTAGE_S else (200, None)
        for start_s in (at_s + 0.3, at_s + 0.6):
            request = spans.add("gateway GET /stock", start_s, 0.023, error=error)
            _attempt(spans, request, start_s + 0.001, status)
        stall_s = 3 if 360 <= at_s < 395 else 0
        page = spans.add("gateway GET /page", at_s, stall_s + 0.06)
        serve(spans, page, at_s, stall_s, status)

    causes = {each["causes"][0]["name"] for each in spans.incidents(700)}

    assert causes == {"stock", slow_service}
