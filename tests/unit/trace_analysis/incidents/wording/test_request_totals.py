"""Tests of the total with which a summary compares the harmed requests."""

import pytest

from kit.stack.recording import MYSQL, Recording
from zerostate.stack.otlp import SpanKind


def _failing(times_s):
    spans = Recording()
    for at in range(0, 600, 2):
        spans.query("web GET", at, error="refused" if at in times_s else None)
    return spans


def test_total_excludes_background_work():
    spans = _failing(range(300, 340))
    spans.serve("web SELECT", range(1, 600, 2), kind=SpanKind.CLIENT, facts=MYSQL)

    [incident] = spans.incidents(600)

    assert incident["summary"].startswith("20 of 20 requests failed.")


def test_total_excludes_healthy_probes():
    spans = _failing(range(300, 340)).serve("web GET /healthz", range(600))

    [incident] = spans.incidents(600)

    assert incident["summary"].startswith("20 of 20 requests failed.")


def test_failed_probes_are_listed_but_are_no_requests_of_users():
    spans = _failing(range(300, 340))
    for at in range(600):
        is_failing = 300 <= at < 340 and at % 2 == 0
        spans.query("web GET /healthz", at, error="refused" if is_failing else None)

    [incident] = spans.incidents(600)

    assert incident["summary"].startswith("20 of 20 requests failed.")
    rows = [(e["operation"], e["entry"], e["failed"]) for e in incident["operations"]]
    assert rows == [("GET", True, 20), ("GET /healthz", False, 20)]


def test_total_is_omitted_for_several_episodes():
    [incident] = _failing([*range(300, 340), *range(460, 500)]).incidents(600)

    assert incident["summary"].startswith("40 requests failed.")


@pytest.mark.parametrize(("has_cache", "affected"), [(False, 60), (True, 40)])
def test_requests_that_an_open_circuit_breaker_answers_are_affected(
    has_cache, affected
):
    spans = Recording()
    for at in range(600):
        request = spans.add("web GET /", at, 0.02)
        if not (at == 250 or 320 <= at < 340 or (has_cache and at < 300 and at % 2)):
            error = "refused" if 300 <= at < 360 else None
            spans.add(
                "web call",
                at,
                parent=request,
                kind=SpanKind.CLIENT,
                facts=MYSQL,
                error=error,
            )

    [incident] = spans.incidents(600)

    assert (incident["affectedRequests"], incident["failedRequests"]) == (affected, 0)


def test_direct_call_of_a_browser_is_no_part_of_its_earlier_request():
    spans = Recording()
    for at in range(300):
        error = "boom" if 150 <= at < 200 else None
        page = spans.add("browser load", at, is_exported=False)
        spans.add("web GET /page", at, parent=page)
        spans.add("api GET /item", at + 0.5, parent=page, error=error)
        for _ in range(2):
            call = spans.query("web GET /a", at, facts={}, error=error)
            spans.add("api GET /item", at + 0.002, 0.005, parent=call, error=error)

    [incident] = spans.incidents(300)

    assert incident["failedRequests"] == 150
