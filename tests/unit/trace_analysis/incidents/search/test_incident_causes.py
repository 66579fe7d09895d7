"""Tests for causes that a symptom disguises: retries, busy workers and nested jobs."""

import heapq

import pytest

from kit.stack.incidents import brief, causes, mechanism
from kit.stack.recording import JOBS, MYSQL, Recording
from zerostate.stack.otlp import SpanKind

_FAULT_S = range(100, 140)


class _Recording:
    """A `Recording` of spans that are given by their parent, start and end."""

    def __init__(self):
        self._spans = Recording()

    def add(self, parent, name, kind, times_s, facts=(), error=None):  # noqa: PLR0917  # a span
        start_s, end_s = times_s
        fields = {"parent": parent, "kind": kind, "facts": facts, "error": error}
        return self._spans.add(name, start_s, end_s - start_s, **fields)

    def incidents(self):
        return self._spans.incidents(201)


def test_retries_do_not_blame_the_caller_of_a_dead_service():
    spans, error = _Recording(), "RpcError: terminated with:\n\tstatus = UNAVAILABLE"
    for at in range(200):
        failure = error if at in _FAULT_S else None
        rpc = {"rpc.system": "grpc", "rpc.grpc.status_code": 14 if failure else 0}
        top = spans.add(None, "web GET", SpanKind.SERVER, (at, at + 0.1), (), failure)
        for attempt in range(3 if failure else 1):
            times_s = at + attempt * 0.03, at + attempt * 0.03 + 0.02
            call = spans.add(top, "web Quote", SpanKind.CLIENT, times_s, rpc, failure)
        if not failure:
            spans.add(call, "pricing Quote", SpanKind.SERVER, times_s)

    [incident] = spans.incidents()

    assert incident["summary"] == (
        "40 of 40 requests failed. pricing was unreachable for 39 s: Quote failed with gRPC status 14."
    )


def _request_quote(spans, route, times_s, error):
    rpc = {"rpc.system": "grpc", "rpc.grpc.status_code": 14 if error else 0}
    top = spans.add(None, f"web {route}", SpanKind.SERVER, times_s, (), error)
    call = spans.add(top, "web Quote", SpanKind.CLIENT, times_s, rpc, error)
    if not error:
        spans.add(call, "pricing Quote", SpanKind.SERVER, times_s)


def _outage_of_pricing():
    spans = _Recording()
    for at in range(200):
        error = "Connection refused" if at in _FAULT_S else None
        _request_quote(spans, "GET /quote", (at, at + 0.02), error)
    return spans


@pytest.mark.parametrize("route", ["GET /quote", "GET /report"])
@pytest.mark.parametrize("times_s", [(65.5, 99.6), (88.5, 100.5), (96.5, 99.6)])
def test_call_that_a_crash_interrupts_counts(route, times_s):
    spans = _outage_of_pricing()
    _request_quote(spans, route, times_s, "Connection reset")

    [incident] = spans.incidents()

    assert incident["failedRequests"] == 41


def test_outage_does_not_count_other_long_failures():
    spans = _outage_of_pricing()
    _request_quote(spans, "GET /report", (50, 190), "Deadline exceeded")
    spans.add(None, "mail GET /send", SpanKind.SERVER, (70, 100), (), "Disk full")
    spans.add(None, "web GET /quote", SpanKind.SERVER, (85, 100), (), "Disk full")

    [incident] = spans.incidents()

    assert (brief(incident).start_s, brief(incident).failed) == (100, 40)


def test_outage_does_not_count_usual_timeouts_that_end_at_its_start():
    spans = _outage_of_pricing()
    for at in range(0, 170, 2):
        _request_quote(spans, "GET /report", (at + 0.5, at + 30.5), "Deadline exceeded")

    [incident] = spans.incidents()

    assert (brief(incident).start_s, brief(incident).failed) == (100, 40)


def test_partial_outage_starts_with_its_first_timeout():
    spans = _Recording()
    for at in range(200):
        _request_quote(spans, "GET /quote", (at + 0.5, at + 0.52), None)
        if at in _FAULT_S:
            time_s = 10 if at < 110 else 0.02
            _request_quote(spans, "GET /quote", (at, at + time_s), "Unavailable")

    [incident] = spans.incidents()

    assert (brief(incident).start_s, brief(incident).failed) == (100, 40)


@pytest.mark.parametrize(
    ("error", "cause", "clause"),
    [("deadlock", "mysql", "GET retried UPDATE"), (None, "web", "GET made 3 calls")],
)
def test_successful_retries_differ_from_more_calls(error, cause, clause):
    spans = _Recording()
    for at in range(200):
        errors = [error, error, None] if at in _FAULT_S else [None]
        top = spans.add(None, "web GET", SpanKind.SERVER, (at, at + 0.1 * len(errors)))
        for attempt, each in enumerate(errors):
            times_s = at + attempt * 0.1, at + attempt * 0.1 + 0.09
            spans.add(top, "web UPDATE", SpanKind.CLIENT, times_s, MYSQL, each)

    [incident] = spans.incidents()

    assert causes(incident)[0] == cause
    assert clause in incident["summary"]


@pytest.mark.parametrize(("usual_s", "count"), [((), 1), ((20, 70), 0)])
def test_first_failures_need_less_evidence_than_more_failures(usual_s, count):
    spans = _Recording()
    for at in range(200):
        error = "KeyError" if at in (*usual_s, *_FAULT_S[::4]) else None
        spans.add(None, "web GET", SpanKind.SERVER, (at, at + 0.01), (), error)

    assert len(spans.incidents()) == count


def test_long_requests_that_occupy_the_workers_are_named():
    spans, free_s = _Recording(), [0, 0]
    for number in range(800):
        at, is_long = number / 4, number // 4 in _FAULT_S and number % 8 < 2
        name, time_s = ("GET /report", 1.95) if is_long else ("GET /item", 0.01)
        start_s = max(at, free_s[0])
        heapq.heapreplace(free_s, end_s := start_s + time_s)
        top = spans.add(None, f"web {name}", SpanKind.SERVER, (at, end_s))
        call = spans.add(top, "web GET", SpanKind.CLIENT, (at, end_s))
        spans.add(call, f"api {name}", SpanKind.SERVER, (start_s + 0.001, end_s))

    [incident] = spans.incidents()

    assert (causes(incident)[0], mechanism(incident)) == ("api", "concurrency_limit")
    assert incident["mechanism"]["evidence"] == (
        "api handled at most 2 at a time while others waited,"
        " and spent 99 % of that time on GET /report."
    )


@pytest.mark.parametrize(
    ("time_s", "error", "status", "cause"),
    [(0.5, None, 200, "worker"), (0.02, "", 200, "worker"), (0.02, "", 401, "mail")],
)
def test_job_in_a_client_span_is_the_consumers_work(time_s, error, status, cause):
    spans, job = _Recording(), {"messaging.operation.type": "process"}
    for at in range(200):
        length_s, failure = (time_s, error) if at in _FAULT_S else (0.02, None)
        top = spans.add(None, "worker consume", SpanKind.CONSUMER, (at, at + length_s))
        run = spans.add(
            top, "worker perform", SpanKind.CLIENT, (at, at + length_s), job, failure
        )
        http = {"http.url": "http://mail/send", "http.status_code": status}
        rejection = failure if status != 200 else None
        spans.add(run, "worker POST", SpanKind.CLIENT, (at, at + 0.01), http, rejection)

    [incident] = spans.incidents()

    assert causes(incident)[0] == cause


@pytest.mark.parametrize(
    ("last_job_s", "names"),
    [(200, ["mysql"]), (139, ["mysql", "worker"])],
)
def test_backlog_belongs_to_an_outage_if_its_consumer_resumes(last_job_s, names):
    spans, free_s = _Recording(), 0
    for at in range(200):
        sent_s = (_FAULT_S.stop if at in _FAULT_S else at) + 0.01
        top = spans.add(None, "web POST", SpanKind.SERVER, (at, sent_s))
        spans.add(top, "web UPDATE", SpanKind.CLIENT, (at, sent_s), MYSQL)
        message = spans.add(top, "web send", SpanKind.PRODUCER, (sent_s, sent_s), JOBS)
        free_s = max(free_s, sent_s) + 0.2
        if sent_s < last_job_s:
            spans.add(message, "worker job", SpanKind.CONSUMER, (free_s - 0.2, free_s))

    found = spans.incidents()

    assert [causes(each)[0] for each in found] == names
    assert "jobs" in causes(found[-1])
