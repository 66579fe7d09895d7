"""Jobs whose attempts fail, as Celery's instrumentation records them."""

from kit.stack.incidents import brief
from kit.stack.recording import JOBS, Recording
from kit.stack.views import count_matches, view_of
from zerostate.stack.otlp import SpanKind

_REASON = "Retry in 3s: ValueError('not a number')"


def _job(spans, at_s, reasons=(), *, succeeds=True):
    """Record an attempt for each reason for a retry, and then one that succeeds."""
    results = [{"celery.state": "RETRY", "celery.retry.reason": e} for e in reasons]
    results += [{"celery.state": "SUCCESS"}] * succeeds
    sender, service = None, "web"
    for number, result in enumerate(results):
        sent_s = at_s + 3 * max(number - 1, 0) + 0.025 * bool(number)
        fields = {"kind": SpanKind.PRODUCER, "facts": JOBS, "parent": sender}
        message = spans.add(f"{service} apply_async/sync", sent_s, 0.002, **fields)
        fields = {"kind": SpanKind.CONSUMER, "facts": JOBS | result, "parent": message}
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
