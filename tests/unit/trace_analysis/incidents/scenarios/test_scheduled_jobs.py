"""Jobs that are scheduled for later, whose wait starts when they are due."""

from datetime import UTC, datetime

import pytest

from kit.stack.incidents import causes, mechanism, seconds
from kit.stack.jobs import Jobs
from kit.stack.recording import JOBS
from kit.stack.spans import T0_NS
from zerostate.stack.otlp import SpanKind

_T0_S = T0_NS // 10**9
_TIMES = range(0, 900, 2)


def _eta(at_s):
    return {"celery.eta": datetime.fromtimestamp(_T0_S + at_s, UTC).isoformat()}


def _schedules(sent_s, delay_s):
    """Return the attributes of the producer and of the consumer, by job system."""
    due_s = _T0_S + sent_s + delay_s
    delivery = {"messaging.rocketmq.message.delivery_timestamp": due_s * 1_000}
    return {
        "eta": ({}, _eta(sent_s + delay_s)),
        "countdown": ({"celery.countdown": float(delay_s)}, {}),
        "bullmq": ({"messaging.bullmq.job.opts.delay": delay_s * 1_000}, {}),
        "rocketmq": (delivery, delivery),
        "service bus": ({}, {"messaging.servicebus.message.enqueued_time": due_s}),
        "zerostate run": ({}, {"zerostate.queue.wait_s": 0.01}),
    }


def _jobs(delay_s, system="eta", stop=range(0), times_s=_TIMES, **options):
    """Return jobs with the delays that a function gives. None runs during `stop`."""
    spans = Jobs(**options)
    for at_s in times_s:
        delay = delay_s(at_s)
        sent, received = _schedules(at_s, delay)[system] if delay else ({}, {})
        begin_s = stop.stop if at_s + delay in stop else at_s + delay
        spans.run(spans.send(at_s, facts=sent), begin_s + 0.01, facts=received)
    return spans


def _summaries(spans, now_s):
    return [each["summary"] for each in spans.incidents(now_s)]


@pytest.mark.parametrize("system", _schedules(0, 0))
def test_scheduled_delay_is_no_backlog(system):
    spans = _jobs(lambda at_s: 60 * (300 <= at_s < 500), system)

    assert _summaries(spans, 1_000) == []


@pytest.mark.parametrize("delay_s", [20, 170, 300])
def test_scheduled_delay_of_linked_jobs_is_no_backlog(delay_s):
    spans = _jobs(lambda at_s: delay_s * (300 <= at_s < 450), is_linked=True)

    assert _summaries(spans, 1_000) == []


@pytest.mark.parametrize("system", ["eta", "bullmq"])
def test_messages_that_are_not_yet_due_are_not_overdue(system):
    # The burst follows a pause, so that no later message shows that the workers run.
    times_s = [*range(0, 500, 2), *range(630, 700)]
    spans = _jobs(lambda _: 120, system, times_s=times_s)
    spans.serve("web GET /", _TIMES).serve("worker GET /", _TIMES)

    assert _summaries(spans, 745) == []


@pytest.mark.parametrize("system", ["eta", "bullmq"])
def test_stop_of_workers_delays_scheduled_jobs_from_their_due_time(system):
    [incident] = _jobs(lambda _: 60, system, stop=range(400, 520)).incidents(1_000)

    assert (causes(incident)[0], mechanism(incident)) == ("worker", "stopped")
    assert seconds(incident["startTimeUnixNano"]) == 400
    assert incident["affectedRequests"] == 60


@pytest.mark.parametrize("value", ["soon", "2027-13-01T00:00:00+00:00", "inf", 1e300])
def test_malformed_schedule_does_not_hide_a_backlog(value):
    spans = Jobs()
    for at_s in _TIMES:
        wait_s = 20 * (300 <= at_s < 420)
        spans.run(spans.send(at_s), at_s + 0.01 + wait_s, facts={"celery.eta": value})

    [incident] = spans.incidents(1_000)

    assert incident["affectedRequests"] == 60


@pytest.mark.parametrize("now_s", [640, 1_000], ids=["pending", "consumed"])
def test_longer_countdown_of_retries_is_no_backlog(now_s):
    spans = Jobs()
    for at_s in _TIMES:
        delay_s = 1 if at_s < 500 else 150
        facts = {"celery.state": "RETRY", "celery.retry.reason": f"Retry in {delay_s}s"}
        job = spans.run(spans.send(at_s), at_s + 0.01, facts=facts)
        fields = {"kind": SpanKind.PRODUCER, "parent": job, "facts": JOBS}
        fields["resource"] = {"service.instance.id": "a"}
        retry = spans.add("worker send", at_s + 0.05, 0.002, **fields)
        spans.run(retry, at_s + delay_s + 0.06, facts=_eta(at_s + delay_s + 0.05))

    assert _summaries(spans, now_s) == []
