"""Jobs whose attempts fail, as Celery's instrumentation records them."""

import pytest

from kit.stack.incidents import brief
from kit.stack.reasons import thrown
from kit.stack.recording import JOBS, Recording
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import SpanKind

_REASON = "Retry in 3s: ValueError('not a number')"


def _job(spans, at_s, reasons=(), *, succeeds=True, error=None):
    """Record an attempt for each reason for a retry, and then one that succeeds or has `error`."""
    results = [{"celery.state": "RETRY", "celery.retry.reason": e} for e in reasons]
    results += [{"celery.state": "FAILURE" if error else "SUCCESS"}] * succeeds
    sender, service = None, "web"
    for number, result in enumerate(results):
        sent_s = at_s + 3 * max(number - 1, 0) + 0.025 * bool(number)
        fields = {"kind": SpanKind.PRODUCER, "facts": JOBS, "parent": sender}
        message = spans.add(f"{service} apply_async/sync", sent_s, 0.002, **fields)
        fields = {"kind": SpanKind.CONSUMER, "facts": JOBS | result, "parent": message}
        if result["celery.state"] == "FAILURE":
            fields |= {"error": error, "events": [thrown(*error.split(": "))]}
        sender = spans.add("worker run/sync", at_s + 3 * number + 0.02, **fields)
        service = "worker"


def test_attempt_fails_with_the_exception_in_the_reason_for_its_retry():
    spans = Recording()
    _job(spans, 1, [_REASON])
    _job(spans, 2, [_REASON])
    _job(spans, 3, ["Retry at 2027-01-04 05:00:00+00:00: KeyError('sku')"])
    _job(spans, 4, ["Retry in 3s"])

    groups = view_of(spans, "errors")["groups"]

    assert sorted((each["message"], each["count"]) for each in groups) == [
        ("KeyError: sku", 1),
        ("ValueError: not a number", 2),
    ]
    for group in groups:
        assert count_matches(spans, group["traceql"]) == group["count"]
    assert count_matches(spans, "{ work:outcome = failed }") == 3
    assert count_matches(spans, "{ work:kind = retry }") == 4


def test_incident_counts_each_job_once_with_its_last_attempt():
    spans = Recording()
    for at_s in range(900):
        is_faulty = 600 <= at_s < 700
        is_lost = is_faulty and at_s % 2 == 0
        _job(spans, at_s, [_REASON] * 2 * is_faulty, succeeds=not is_lost)

    [incident] = spans.incidents(900)

    found = brief(incident)
    assert "celery.state" not in incident["summary"]
    assert (found.cause, found.affected, found.failed) == ("worker", 100, 50)


def _mixed(reasons_of_lost=2):
    """Return 900 jobs, of which 80 recover from one exception and 20 fail with another."""
    spans = Recording()
    for at_s in range(900):
        if not 600 <= at_s < 700:
            _job(spans, at_s)
        elif at_s % 5:
            _job(spans, at_s, [_REASON] * 2)
        else:
            _job(spans, at_s, [_REASON] * reasons_of_lost, error="KeyError: sku")
    return spans


@pytest.mark.parametrize("reasons_of_lost", [0, 2])
def test_incident_names_the_exception_of_the_last_attempts(reasons_of_lost):
    [incident] = _mixed(reasons_of_lost).incidents(900)

    assert "KeyError" in incident["summary"]
    assert "ValueError" not in incident["summary"]
    assert (incident["affectedRequests"], incident["failedRequests"]) == (100, 20)


def test_error_of_a_retried_attempt_is_no_failed_job():
    groups = view_of(_mixed(), "errors")["groups"]

    assert [(e["message"], e["impact"], e["count"]) for e in groups] == [
        ("KeyError: sku", "job", 20),
        ("ValueError: not a number", "retried", 80),
    ]


def test_service_counts_jobs_and_their_retries_separately():
    spans = _mixed()

    services = view_of(spans, "services")["services"]
    [worker] = (each for each in services if each["service"] == "worker")
    history = view_of(spans, "durations", service="worker")

    for figures in (worker, history):
        assert (figures["calls"], figures["errors"]) == (900, 20)
        assert (figures["retries"]["calls"], figures["retries"]["errors"]) == (200, 200)
    assert count_matches(spans, worker["traces"]["failed"]) == 20
    assert "work:kind = retry" in worker["retries"]["traces"]["all"]
