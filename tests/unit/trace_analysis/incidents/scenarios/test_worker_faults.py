"""Faults of jobs, workers and brokers, with parents or links, and in samples."""

import asyncio

import pytest

from kit.stack.incidents import body_of, causes, mechanism, seconds, watched
from kit.stack.jobs import Jobs
from kit.stack.reasons import call, examine, thrown
from kit.stack.recording import MYSQL, Recording, records
from zerostate.stack.otlp import SpanKind

_QUEUES = ("carts", "exports", "mails")
_FAULT = range(300, 420)
_TIMES = range(0, 700, 2)

_TRACINGS = pytest.mark.parametrize(
    "options",
    [{}, {"is_linked": True}, {"weight": 4}],
    ids=["parents", "links", "sampled"],
)


def _only(spans, now_s=1_000):
    found = spans.incidents(now_s)
    assert len(found) == 1, [each["summary"] for each in found]
    return found[0]


def _stop(drain_s=30, slowdown_s=0, send=lambda _at_s: {}, **options):
    """Return workers that run nothing during `_FAULT`, and then catch up."""
    spans, end_s = Jobs(**options), _FAULT.stop + drain_s
    for at_s in _TIMES:
        message = spans.send(at_s, _QUEUES[at_s % 3], **send(at_s))
        is_late = _FAULT.start <= at_s < end_s
        share = (at_s - _FAULT.start) / (end_s - _FAULT.start)
        begin_s = _FAULT.stop + share * drain_s if is_late else at_s
        query_s = 0.01 + slowdown_s * is_late
        job = spans.run(message, begin_s + 0.01, 0.04 + query_s)
        if slowdown_s:
            fields = {"facts": MYSQL, "resource": {"service.instance.id": "a"}}
            call(spans, job, "worker query", query_s, **fields)
    return spans


@pytest.mark.parametrize("sender_s", [0.02, 0.5], ids=["ends first", "waits"])
def test_failed_job_counts_whenever_its_sender_ends(sender_s):
    spans = Jobs()
    for at_s in _TIMES:
        error = "KeyError: 'region'" if at_s in _FAULT else None
        spans.run(spans.send(at_s, time_s=sender_s), at_s + 0.01, error=error)

    incident = _only(spans)

    assert incident["failedRequests"] == 60
    assert incident["summary"].startswith("60 of 60 jobs failed. worker was failing")


@pytest.mark.parametrize("is_resent", [False, True], ids=["redelivered", "sent anew"])
def test_job_has_the_outcome_of_its_last_attempt(is_resent):
    spans = Jobs()
    for at_s in _TIMES:
        message = spans.send(at_s)
        errors = ["boom", "boom", "boom" if at_s % 4 else None]
        for attempt, error in enumerate(errors if at_s in _FAULT else [None]):
            job = spans.run(message, at_s + 0.01 + attempt / 5, error=error)
            if is_resent and error and attempt < 2:
                fields = {"kind": SpanKind.PRODUCER, "parent": job}
                fields["resource"] = {"service.instance.id": "a"}
                message = spans.add("worker send", at_s + 0.02 + attempt / 5, **fields)

    incident = _only(spans)

    assert (incident["affectedRequests"], incident["failedRequests"]) == (60, 30)


def test_messages_of_one_batch_are_no_attempts_of_one_job():
    spans = Jobs()
    for at_s in _TIMES:
        message = spans.send(at_s)
        for number in range(2):
            error = "boom" if at_s in _FAULT else None
            spans.run(message, at_s + 0.01 + number / 5, error=error)

    assert _only(spans)["failedRequests"] == 120


@pytest.mark.parametrize(
    ("count", "interval_s", "time_s", "expected"),
    [
        (8, 4, 0.05, "12 of "),
        (8, 0.5, 1, "96 of "),
        (8, 1, 0.99, "12 of "),
        (30, 0.3, 0.05, "12 of "),
    ],
    ids=["backoff", "overlapping", "back to back", "many"],
)
def test_failed_jobs_of_one_sending_span_are_attempts_unless_they_overlap(
    count, interval_s, time_s, expected
):
    spans = Jobs()
    for at_s in _TIMES:
        spans.run(spans.send(at_s), at_s + 0.01)
    for at_s in _FAULT[::10]:
        message = spans.send(at_s + 1)
        for number in range(count):
            spans.run(message, at_s + 1.01 + number * interval_s, time_s, error="boom")

    assert _only(spans)["summary"].startswith(expected)


@pytest.mark.parametrize(
    ("name", "queue", "failed"),
    [("send", "carts", 0), ("send", "mails", 60), ("notify", "carts", 60)],
)
def test_attempt_that_sent_its_message_anew_is_not_final(name, queue, failed):
    spans = Jobs()
    for at_s in _TIMES:
        error = "boom" if at_s in _FAULT else None
        job = spans.run(spans.send(at_s), at_s + 0.01, error=error)
        if error:
            facts = {"messaging.system": "x", "messaging.destination.name": queue}
            fields = {"kind": SpanKind.PRODUCER, "parent": job, "facts": facts}
            fields["resource"] = {"service.instance.id": "a"}
            spans.add(f"worker {name}", at_s + 0.02, **fields)

    incident = _only(spans)

    assert (incident["affectedRequests"], incident["failedRequests"]) == (60, failed)
    assert incident["summary"].startswith("About") is (failed == 0)


@pytest.mark.parametrize("is_linked", [False, True], ids=["parent", "link"])
def test_dead_letters_are_counted_once_and_their_queue_is_named(is_linked):
    spans = Jobs(is_linked=is_linked)
    for at_s in _TIMES:
        message, error = spans.send(at_s), "boom" if at_s in _FAULT else None
        for attempt in range(3 if error else 1):
            facts = {"messaging.kafka.offset": at_s}
            job = spans.run(
                message, at_s + 0.01 + attempt / 19, error=error, facts=facts
            )
        if error:
            facts = {"messaging.destination.name": "carts-dlt"}
            fields = {"kind": SpanKind.PRODUCER, "parent": job, "facts": facts}
            spans.add("worker send", at_s + 0.16, 0.002, **fields)

    incident = _only(spans)

    assert incident["failedRequests"] == 60
    assert incident["reasons"][-1]["text"] == "The failed messages went to carts-dlt"
    assert incident["reasons"][-1]["evidence"].startswith("60 sent")


@_TRACINGS
def test_stopped_workers_are_one_incident_for_all_their_queues(options):
    incident = _only(_stop(**options))

    assert (causes(incident)[0], mechanism(incident)) == ("worker", "stopped")
    assert incident["affectedRequests"] == 75 * options.get("weight", 1)
    assert "from the queues carts, exports and mails" in incident["summary"]
    assert "hold" not in incident


def test_stop_ends_when_the_workers_resume_however_long_they_catch_up():
    summary = _only(_stop(drain_s=180))["summary"]

    assert summary.endswith(
        "was stopped for 2 min: it consumed nothing from the queues carts, exports and"
        " mails, and then worked off a backlog for 3 min."
    )


def test_summary_of_resumed_workers_says_only_of_their_stop_that_they_were_idle():
    summary = _only(_stop(drain_s=180), 480)["summary"]

    assert "for 2 min: it consumed nothing" in summary
    assert "mails, and has since been working off a backlog" in summary


def test_title_follows_the_workers():
    spans = _stop(drain_s=180)

    assert _only(spans, 400)["title"] == "worker is stopped"
    assert _only(spans, 480)["title"] == "worker is working off a backlog"


def test_hold_of_stopped_workers_does_not_claim_that_they_work():
    body = body_of(_stop().batch(), now_s=700)

    [reason] = {e["reason"] for e in body["holds"] if e["service"] == "worker"}
    assert reason.startswith("It consumes messages")


@pytest.mark.parametrize("is_call", [False, True], ids=["own code", "result store"])
def test_requests_that_wait_for_their_jobs_belong_to_the_stop(is_call):
    def send(at_s):
        # A request is slow now and then, so the slowdown seems to start early.
        wait_s = 30 if at_s in _FAULT or at_s in (270, 276, 282, 288, 294) else 0.001
        return {"time_s": wait_s + 0.02, "result_s": wait_s * is_call}

    incident = _only(_stop(send=send))

    assert causes(incident)[0] == "worker"
    assert seconds(incident["startTimeUnixNano"]) == _FAULT.start


@pytest.mark.parametrize(
    ("time_s", "expected"),
    [(10, "60 requests failed, and 75 messages were delayed."), (0.02, "75 messages")],
)
def test_stop_counts_only_failures_of_requests_that_waited(time_s, expected):
    spans = _stop().serve("web GET /result", range(0, _FAULT.start, 2))
    spans.serve("web GET /result", _FAULT[::2], time_s, error="no result")
    spans.serve("web GET /result", range(_FAULT.stop, _TIMES.stop, 2))

    [stop] = (e for e in spans.incidents(1_000) if mechanism(e) == "stopped")

    assert stop["summary"].startswith(expected)


@pytest.mark.parametrize("sender_s", [0.02, 30], ids=["alone", "beside senders"])
@pytest.mark.parametrize(
    ("start_s", "expected"),
    [(330, ["worker", "web"]), (302, ["worker"])],
    ids=["later", "polling"],
)
def test_route_that_sends_nothing_belongs_to_a_stop_only_from_its_start(
    start_s, expected, sender_s
):
    spans = _stop(send=lambda at_s: {"time_s": sender_s if at_s in _FAULT else 0.02})
    for at_s in range(700):
        spans.add("web GET /search", at_s, 8 if start_s <= at_s < 440 else 0.02)

    found = spans.incidents(1_000)

    assert [causes(each)[0] for each in found] == expected
    assert all("GET /search spent 8 s" in each["summary"] for each in found[1:])


def test_senders_that_are_far_slower_than_their_messages_do_not_wait_for_them():
    spans = Jobs()
    for at_s in _TIMES:
        message = spans.send(at_s, time_s=30 if at_s in _FAULT[40:] else 0.02)
        spans.run(message, at_s + 0.01 + 6 * (at_s in _FAULT))

    assert [causes(each)[0] for each in spans.incidents(1_000)] == ["carts", "web"]


def test_backlogs_of_the_same_workers_at_different_times_are_separate():
    spans = Jobs()
    for at_s in _TIMES:
        for queue, late in (("carts", range(300, 360)), ("mails", range(400, 460))):
            spans.run(spans.send(at_s, queue), at_s + 0.01 + 10 * (at_s in late))

    assert [causes(each)[0] for each in spans.incidents(1_000)] == ["carts", "mails"]


def _stop_and_backlog(slow_s=0.5):
    """Return a sample in which only one prompt message separates two faults."""
    spans = Jobs(weight=4)
    for at_s in (*range(0, 430, 5), 460, *range(500, 900, 5)):
        begin_s = at_s + 0.01 + 20 * (500 <= at_s < 600)
        if at_s in range(300, 430):
            begin_s = 420 + (at_s - 300) / 10
        is_slow = at_s in range(400, 600)
        spans.run(spans.send(at_s), begin_s, slow_s if is_slow else 0.5)
    return spans


def test_backlog_ends_once_it_has_drained_although_a_sample_shows_no_recovery():
    found = _stop_and_backlog().incidents(1_000)

    assert [(e["title"], seconds(e["startTimeUnixNano"])) for e in found] == [
        ("worker was stopped", 300),
        ("The queue carts was backed up", 500),
    ]


def test_harmless_slowdown_of_workers_across_two_backlogs_is_no_further_incident():
    assert len(_stop_and_backlog(slow_s=1.4).incidents(1_000)) == 2


@pytest.mark.parametrize(("weight", "count"), [(4, 1), (1, 2)])
def test_logs_of_a_sender_may_precede_the_sampled_failures_of_its_jobs(weight, count):
    spans = Jobs(weight=weight)
    for at_s in range(0, 700, 5):
        error = "boom" if at_s in _FAULT else None
        spans.run(spans.send(at_s), at_s + 0.01, error=error)

    logs = records("job {} has failed", range(275, 420))

    assert len(spans.incidents(1_000, logs=[logs])) == count


def test_job_that_occupies_the_workers_is_the_reason_of_their_backlog():
    spans, free_s = Jobs(), 0
    for at_s in _TIMES:
        is_export = at_s % 30 == 0
        message = spans.send(at_s, "exports" if is_export else "carts")
        time_s = 40 if is_export and at_s in _FAULT else 0.05
        begin_s = max(free_s, at_s + 0.01)
        spans.run(message, begin_s, time_s, "export" if is_export else "cart")
        free_s = begin_s + time_s

    found = examine(spans)

    assert found.cause == "worker"
    assert found.reasons["job"] == (
        "export occupied the workers, so messages waited up to 1 min 10 s"
        " (4 jobs took 99 % of their time, instead of 6 %)"
    )
    assert found.traces("job")


def test_backlogs_of_running_workers_in_several_queues_are_one_incident():
    spans = Jobs()
    for at_s in _TIMES:
        wait_s = min(at_s - _FAULT.start, _FAULT.stop - at_s) / 3 * (at_s in _FAULT)
        spans.run(spans.send(at_s, _QUEUES[at_s % 3]), at_s + wait_s + 0.003)

    incident = _only(spans)

    assert incident["title"] == "worker was backed up"
    assert "up to 20 s in the queues carts, exports and mails" in incident["summary"]


def test_stop_that_follows_a_backlog_escalates_its_incident():
    spans = Jobs()
    for at_s in range(0, 900, 2):
        message = spans.send(at_s)
        if at_s < 420:
            spans.run(message, at_s + 0.01 + max(at_s - 300, 0) / 4)

    async def run():
        async with watched() as stack:
            for now_s in range(400, 800, 40):
                first_s = now_s - 40 if now_s > 400 else -1
                await stack.store.write(spans.batch(first_s, now_s))
                [incident] = await stack.incidents(now_s)
            return await stack.listing.transitions(incident["id"])

    transitions = asyncio.run(run())["transitions"]

    assert "escalated" in [each["kind"] for each in transitions]


def _kept_messages(successor="b", **options):
    """Return two workers, of which `b` keeps six messages until the end of `_FAULT`."""
    spans = Jobs(**options)
    for at_s in _TIMES:
        message, instance = spans.send(at_s), "ab"[at_s // 2 % 2]
        if instance == "b" and at_s in _FAULT[:24]:
            spans.run(message, _FAULT.stop + at_s / 1_000, instance=successor)
        else:
            spans.run(
                message, at_s + 0.01, instance="a" if at_s in _FAULT else instance
            )
    return spans


@_TRACINGS
def test_stuck_worker_is_named_and_notified(options):
    found = examine(_kept_messages(**options))

    assert found.incident["title"] == "worker (instance b) was stuck"
    assert "waited there up to 1 min 58 s" in found.incident["summary"]
    assert "6 of 6 late messages, and none of the 51 jobs" in found.reasons["instance"]
    assert found.traces("instance")
    assert "hold" not in found.incident


def test_successor_of_a_dead_worker_is_not_blamed_for_its_messages():
    incident = _only(_kept_messages(successor="c"))

    assert incident["title"] == "The queue carts was backed up"
    assert "hold" not in incident


@pytest.mark.parametrize(
    ("error", "expected"),
    [
        ("connect ECONNREFUSED", [["message broker"]]),
        ("payload too large", [[each] for each in _QUEUES]),
    ],
)
def test_messages_that_cannot_reach_any_queue_are_an_outage_of_the_broker(
    error, expected
):
    spans = Jobs()
    for at_s in _TIMES:
        if at_s in _FAULT:
            spans.send(at_s, _QUEUES[at_s % 3], error=error)
        else:
            spans.run(spans.send(at_s, _QUEUES[at_s % 3]), at_s + 0.01)

    assert sorted(causes(each)[:1] for each in spans.incidents(1_000)) == expected


_REFUSED = "ConnectionRefusedError: [Errno 111] Connection refused"
_TIMEOUT = "TimeoutError: timed out"


@pytest.mark.parametrize(
    ("error", "packages", "module", "cause"),
    [
        (_REFUSED, ("app", "kombu", "amqp"), "socket", "message broker"),
        (_REFUSED, ("app", "rq", "redis"), "socket", "message broker"),
        (_REFUSED, ("app", "kombu"), "contextlib", "message broker"),
        (_REFUSED, ("rq", "app", "redis"), "socket", "web"),
        (_REFUSED, ("pika", "app", "urllib3"), "socket", "web"),
        (_TIMEOUT, ("app", "amqp"), "socket", "message broker"),
        (_TIMEOUT, ("app", "rq", "redis"), "contextlib", "message broker"),
        (_TIMEOUT, ("rq", "app", "rq"), "threading", "web"),
        ("TypeError: bytes are required", ("app", "amqp"), "socket", "web"),
    ],
)
def test_broker_is_blamed_if_its_client_cannot_reach_it(error, packages, module, cause):
    paths = [f"/venv/lib/python3.11/site-packages/{each}/main.py" for each in packages]
    frames = "".join(
        f'  File "{path}", line 7, in run\n    run()\n'
        for path in (*paths, f"/usr/lib/python3.11/{module}.py")
    )
    event = thrown(
        *error.split(": "), f"Traceback (most recent call last):\n{frames}{error}"
    )
    spans = Recording()
    for at_s in _TIMES:
        fields = {"error": error, "events": [event]} if at_s in _FAULT else {}
        spans.add("web POST", at_s, **fields)

    incident = _only(spans)

    assert causes(incident)[0] == cause
    assert (incident["title"] == "The message broker was unreachable") is (
        cause != "web"
    )
