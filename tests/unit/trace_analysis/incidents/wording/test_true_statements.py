"""Tests that a summary claims no more than the spans show, and keeps its point."""

import asyncio

import pytest

from kit.stack.incidents import briefs, erase, expire, mechanism, stored, watched
from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    failing,
    logged,
    requests,
    slow,
    thrown,
)
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import LogQuery
from zerostate.trace_analysis.incidents.shared.facts import shorten


@pytest.mark.parametrize(
    ("released_s", "until_s", "cause"),
    [(294, 500, "web"), (290, 500, "mysql"), (294, 400, "mysql")],
)
def test_same_calls_succeed_before_or_after_the_fault_of_a_harmless_release(
    released_s, until_s, cause
):
    spans = Recording()
    for at in range(500):
        resource = {"service.version": "2" if at >= released_s else "1"}
        spans.add("web GET /about", at, resource=resource)
        if 292 <= at < 300:
            continue
        spans.query(
            "web GET",
            at,
            resource=resource,
            error="gone" if 300 <= at < until_s else None,
        )

    assert examine(spans).cause == cause


def test_slow_connection_without_other_requests_is_no_exhausted_pool():
    spans = Recording()
    for at in TIMES:
        time_s = 0.4 if at in FAULT else 0.004
        call(
            spans,
            spans.add("web GET", at, time_s + 0.01),
            "web connect",
            time_s,
            facts={"db.system": "mysql"},
        )

    found = examine(spans)

    assert (found.cause, mechanism(found.incident)) == ("mysql", None)


def _slow_then_failing(version):
    def fields(at):
        if at >= 400:
            return {"error": "boom", "resource": {"service.version": version}}
        return {
            "time_s": 1.5 if at >= 300 else 0.01,
            "resource": {"service.version": "1"},
        }

    return requests(fields, range(500)).incidents(500)


def test_failures_after_a_slowdown_have_their_own_duration():
    [incident] = _slow_then_failing("1")

    assert "failing for 99 s, following 100 s of delays" in incident["summary"]


def test_release_does_not_get_the_slowdown_before_it():
    _, release = briefs(_slow_then_failing("2"))

    assert release == ("web", "ongoing", 400, None, 100, 100)


def test_route_that_is_too_rare_for_an_alarm_is_counted():
    spans = requests(lambda at: slow(at in FAULT)).serve(
        "web GET /fast", [at / 2 for at in range(400)]
    )
    spans.serve("web GET /rare", (10, 50)).serve("web GET /rare", (110, 130), 0.8)

    assert examine(spans).incident["affectedRequests"] == 42


@pytest.mark.parametrize(
    ("message", "shown"),
    [
        (
            "1 validation error\nkey\n  Field required [input=secret]",
            "1 validation error key Field required",
        ),
        ("duplicate key\nDETAIL: (email)=(secret)", "duplicate key"),
    ],
)
def test_only_a_heading_is_followed_by_further_lines_of_its_message(message, shown):
    spans = requests(
        lambda at: (
            {"error": "", "events": [thrown("E", message)]} if at in FAULT else {}
        )
    )

    assert f"E: {shown} (40 of 40" in examine(spans).reasons["exception"]


@pytest.mark.parametrize("column", ["EXTRACT(month FROM day)", "(SELECT n FROM b)"])
def test_columns_end_at_the_outermost_from(column):
    assert shorten(f"SELECT {column}{', count(*)' * 6} FROM a") == "SELECT … FROM a"


@pytest.mark.parametrize("calls", [5, 20])
def test_timeout_of_concurrent_calls_is_stated_correctly(calls):
    spans = Recording()
    for at in TIMES:
        fields = {"time_s": 10, "error": "timeout"} if at in FAULT else {}
        top = spans.add("web GET", at, **fields)
        for _ in range(calls):
            sent = call(
                spans,
                top,
                "web GET",
                delay_s=0,
                facts={"http.request.method": "GET", "url.full": "http://api/x"},
                **fields,
            )
            if not fields:
                spans.add("api GET /x", at, 0.005, parent=sent)
    text = examine(spans).incident["summary"]
    assert "did not respond within 10 s" in text


def test_timeouts_before_routing_are_not_more_requests():
    spans = Recording()
    for at in range(400):
        if 300 <= at < 360:
            spans.query("web GET", at, 5, facts=MYSQL, error="statement timeout")
        else:
            spans.query(f"web GET /{'abc'[at % 3]}", at, facts=MYSQL)
    text = examine(spans).incident["summary"]
    assert "More requests" not in text


@pytest.mark.parametrize(
    "error",
    ["disk full", "HTTPSConnectionPool(host='pay', port=443): certificate has expired"],
)
def test_untraced_exception_does_not_displace_the_error(error):
    spans = requests(lambda at: failing(at in FAULT, error))
    logs = [
        logged(
            "could not send the error report",
            FAULT,
            facts=thrown("SMTPException", "no mail server").attributes,
        )
    ]
    text = examine(spans, logs=logs).incident["summary"]
    assert error in text
    assert "root exception is SMTP" not in text


def test_records_of_one_trace_are_not_the_root_exception_of_forty():
    spans = Recording()
    ids = {
        at: spans.add("web GET", at, **failing(at in FAULT, "disk full")).trace_id
        for at in TIMES
    }
    times = [110 + n / 10000 for n in range(25)]
    logs = [
        logged(
            "skipped a row",
            times,
            traces=dict.fromkeys(times, ids[110]),
            facts=thrown("ValueError", "bad date").attributes,
        )
    ]
    text = examine(spans, logs=logs).incident["summary"]
    assert "root exception is ValueError" not in text


@pytest.mark.parametrize(
    "secret", ["/hooks/token=sEcReT", "/bot77:AAHsEcReTxq9ZkLmPw3/update"]
)
def test_secret_in_a_path_is_not_quoted(secret):
    spans = Recording()
    for at in range(500):
        is_lost = at in range(300, 400, 8)
        fields = {"time_s": 30, "error": ""} if is_lost else {}
        top = spans.add(
            "proxy GET", at, facts={"url.path": secret if is_lost else "/a"}, **fields
        )
        sent = call(
            spans,
            top,
            "proxy GET",
            facts=http(504 if is_lost else 200),
            delay_s=0,
            **fields,
        )
        spans.add("web GET /a", at, 0.005, parent=sent, is_exported=not is_lost)
    text = examine(spans).incident["summary"]
    assert "sEcReT" not in text


def test_secret_at_the_end_of_an_error_is_not_quoted():
    error = "503 Server Error: Service Unavailable for url: https://maps.example/api/geocode/json?language=en&region=eu&components=country&address=main+street&api_key=sEcReT"
    text = examine(requests(lambda at: failing(at in FAULT, error))).incident["summary"]
    assert "sEcReT" not in text


@pytest.mark.parametrize(
    ("system", "statement"),
    [
        (
            "mongodb",
            '{"find": "users", "filter": {"n": {"$in": ["a", "b", "c", "d", "e", "f g"]}, "pw": "sEcReT"}}',
        ),
        (
            "elasticsearch",
            '{"terms": ["a", "b", "c", "d", "e", "f g"], "pw": "sEcReT"}',
        ),
    ],
)
def test_folding_columns_does_not_unmask_literals(system, statement):
    spans = Recording()
    for at in TIMES:
        spans.query(
            "web GET",
            at,
            1 if at in FAULT else 0.01,
            facts={"db.system": system, "db.statement": statement},
        )
    text = examine(spans).incident["summary"]
    assert "sEcReT" not in text


@pytest.mark.parametrize("start", [630, 700])
def test_later_slowdown_of_another_dependency_is_not_hidden(start):
    spans = Recording()
    for at in range(1000):
        if at % 5 == 0:
            spans.query("web GET /report", at, 30 if at >= 500 else 0.05, facts=MYSQL)
        spans.query("web POST /pay", at, 2 if at >= start else 0.02, facts=http(200))
    found = spans.incidents(1000)
    assert len(found) == 2


@pytest.mark.parametrize(
    "facts", [{"rpc.system": "grpc", "rpc.grpc.status_code": 8}, http(499)]
)
def test_overload_errors_of_one_request_in_twelve_are_an_incident(facts):
    spans = requests(
        lambda at: (
            {"error": "out of memory", "facts": facts}
            if at >= 900 and at % 12 == 0
            else {}
        ),
        range(1500),
    )
    assert spans.incidents(1500)


def test_value_of_all_victims_is_no_expensive_client():
    spans = Recording()
    for at in range(400):
        is_affected = 300 <= at < 360
        top = spans.add(
            "web GET",
            at,
            3.01 if is_affected else 0.02,
            facts={"served.from": "fallback" if is_affected else "primary"},
        )
        call(spans, top, "web q", 3 if is_affected else 0.01, facts=MYSQL)
    text = examine(spans).incident["summary"]
    assert "kept web busy" not in text


def test_script_that_has_finished_is_not_silent():
    spans = Recording().serve("web GET", range(0, 6_000, 10))
    for start_s in (600, 3_600):
        top = spans.add("backup main", start_s, 1_200, kind=SpanKind.INTERNAL)
        spans.serve(
            "backup SELECT",
            range(start_s, start_s + 1_200, 2),
            parent=top,
            kind=SpanKind.CLIENT,
            facts=MYSQL,
        )

    assert spans.incidents(6_000) == []


def test_slow_release_shortly_after_another_slowdown_has_its_own_incident():
    spans = Recording()
    for at in range(600):
        resource = {"service.version": "2" if at >= 420 else "1"}
        spans.add(
            f"web GET /{'abcde'[at % 5]}",
            at,
            **slow(300 <= at < 400 or at >= 420),
            resource=resource,
        )

    assert [(mechanism(e), e["affectedRequests"]) for e in spans.incidents(600)] == [
        (None, 100),
        ("deployment", 180),
    ]


def test_deletion_removes_a_logged_exception_after_its_spans_have_expired():
    spans = Recording()
    traces = {
        at: spans.add("web GET", at, **failing(at in FAULT, "KeyError")).trace_id
        for at in TIMES
    }
    records = logged(
        "lookup failed",
        FAULT,
        traces=traces,
        facts=thrown("KeyError", "secret").attributes,
    )

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.store.logs.write_protobuf(records)
            assert "with KeyError: secret" in str(await stack.incidents(1_000))
            await stack.body(8_000)
            await expire(stack, traces=traces.values())
            await stack.body(9_000)
            found = await stack.store.eraser.find_logs(LogQuery(words=("lookup",)), 100)
            await erase(stack, logs=found.counts)
            await stack.listing.evaluator.erase_deleted()
            assert b"secret" not in stored(stack)

    asyncio.run(run())


def test_earlier_records_of_another_exception_are_not_counted():
    logs = [
        logged("request failed", times_s, facts=thrown(kind, "x").attributes)
        for kind, times_s in (("KeyError", range(9)), ("OSError", FAULT))
    ]

    found = examine(requests(lambda at: failing(at in FAULT, "")), logs=logs)

    assert found.reasons["exception"].endswith("OSError: x (40 records, and 0 before)")


def test_fault_of_many_instances_is_not_confined_to_five_of_them():
    def fields(at):
        pod = at % 12
        version = "1" if pod < 6 else "2"
        resource = {"k8s.pod.name": f"web-{pod}", "service.version": version}
        return {"resource": resource} | failing(version == "1" and 200 <= at < 400)

    summary = examine(requests(fields, range(500))).incident["summary"]

    assert "The affected requests pass through version 1 of web" in summary
    assert "instance" not in summary
