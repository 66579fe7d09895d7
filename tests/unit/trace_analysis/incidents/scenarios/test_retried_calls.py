"""Requests that survive the end of an outage by retrying belong to that outage."""

import pytest

from kit.stack.recording import Recording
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
