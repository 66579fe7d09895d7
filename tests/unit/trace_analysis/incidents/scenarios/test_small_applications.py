"""Tests of faults as the instrumentation of a small application really records them."""

from dataclasses import replace

import numpy as np
import pytest

from kit.stack.incidents import briefs, mechanism
from kit.stack.reasons import (
    FAULT,
    TIMES,
    call,
    examine,
    examine_all,
    logged,
    requests,
    slow,
    slowdown,
    thrown,
)
from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.otlp import SpanKind
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.reading.columns.spans import Spans

_DATABASE = "postgresql://db:5432"


def _query(text="SELECT id FROM books"):
    return {
        "db.system": "postgresql",
        "server.address": "db",
        "server.port": 5432,
        "db.statement": text,
    }


def test_query_is_charged_to_its_request_although_the_span_between_them_is_missing():
    spans = Recording()
    for at in TIMES:
        is_aborted = at in FAULT
        top = spans.add("web GET", at, 3 if is_aborted else 0.02)
        handler = spans.add(
            "web handler",
            at,
            parent=top,
            kind=SpanKind.INTERNAL,
            is_exported=not is_aborted,
        )
        call(spans, handler, "web SELECT", 5 if is_aborted else 0.005, facts=_query())

    assert briefs([examine(spans).incident]) == [
        (_DATABASE, "recovered", 100, 144, 40, 0)
    ]


def test_failure_of_a_step_inside_a_call_is_that_of_the_call():
    spans = Recording()
    for at in TIMES:
        error = "refused" if at in FAULT else None
        query = spans.query("web GET", at, facts=_query(), error=error)
        spans.add(
            "web tcp.connect",
            at + 0.002,
            0.001,
            parent=query,
            kind=SpanKind.INTERNAL,
            error=error,
        )

    assert examine(spans).cause == _DATABASE


def test_first_error_of_a_request_explains_an_aborted_transaction_and_a_poller():
    spans = Recording()
    for at in TIMES:
        first, later = ("read-only", "aborted") if at in FAULT else (None, None)
        query = spans.query(
            "web GET", at, 0.001, facts=_query("UPDATE books"), error=first
        )
        top = replace(query, span_id=query.parent_span_id)
        call(spans, top, "web SELECT", facts=_query(), error=later)
        spans.serve(
            "worker SELECT",
            (at, at + 0.5),
            kind=SpanKind.CLIENT,
            facts=_query(),
            error=later,
        )

    assert "UPDATE books failed with read-only" in examine(spans).incident["summary"]


def test_release_is_refuted_by_routes_whose_failures_have_no_name():
    spans = Recording()
    for at in range(400):
        name = "web GET" if at >= 300 or at % 100 == 0 else f"web GET /{'abc'[at % 3]}"
        spans.add(
            name,
            at,
            error="boom" if at >= 300 else None,
            resource={"service.version": "2" if at > 250 else "1"},
        )

    assert mechanism(examine(spans).incident) is None


@pytest.mark.parametrize(
    ("released_s", "error", "cause"),
    [
        (395, "permission denied", "web"),
        (360, "permission denied", _DATABASE),
        (360, "column note does not exist", "web"),
    ],
)
def test_earlier_release_is_blamed_only_for_calls_that_are_invalid(
    released_s, error, cause
):
    spans = Recording()
    for at in range(500):
        resource = {"service.version": "2" if at >= released_s else "1"}
        spans.add("web GET /", at, resource=resource)
        if at % 5 == 0 and not 360 <= at < 400:
            spans.query(
                "web GET /books",
                at,
                facts=_query(),
                resource=resource,
                error=error if at >= 400 else None,
            )

    assert examine(spans).cause == cause


@pytest.mark.parametrize("is_logged", [False, True])
@pytest.mark.parametrize(("port", "cause"), [(5432, _DATABASE), (6379, "web")])
def test_exception_blames_the_dependency_whose_address_it_has(port, cause, is_logged):
    spans, traces = Recording(), {}
    exception = thrown(
        "OperationalError", f'server at "db", port {port}: wrong password'
    )
    for at in TIMES:
        if at in FAULT:
            events = (
                [thrown("HTTPServiceUnavailable", "try later")]
                if is_logged
                else [exception]
            )
            traces[at] = spans.add(
                "web GET", at, error="", facts=http(503), events=events
            ).trace_id
        else:
            spans.query("web GET", at, facts=_query())
    logs = [logged("request failed", FAULT, traces=traces, facts=exception.attributes)]

    found = examine(spans, logs=logs if is_logged else ())

    assert found.cause == cause
    assert "wrong password" in found.incident["summary"]
    assert (found.records if is_logged else found.traces)("exception") == list(FAULT)


def _wrapped(root, address="db:5432"):
    message = f"Connection to {address} refused."
    stack = (
        f"org.example.PoolException: {message}\n\tat org.example.Pool.get(Pool.java:1)\n"
        f"Caused by: {root}\n\tat java.base/sun.nio.ch.Net.connect(Net.java:2)"
    )
    return thrown("org.example.PoolException", message, stack)


def test_logged_root_exception_is_placed_but_not_counted_by_its_wrapper():
    spans, traces = Recording(), {}
    for at in TIMES:
        if at in FAULT:
            traces[at] = spans.add("web GET", at, error="", facts=http(500)).trace_id
        else:
            spans.query("web GET", at, facts=_query())
    logs = [
        logged(
            "failed",
            [FAULT[0] - 60],
            facts=_wrapped("java.io.EOFException: closed").attributes,
        ),
        logged(
            "failed",
            FAULT,
            traces=traces,
            facts=_wrapped("java.net.ConnectException: refused").attributes,
        ),
    ]

    found = examine(spans, logs=logs)

    assert found.cause == _DATABASE
    assert f"names the address of {_DATABASE}" in found.incident["summary"]
    assert "before" not in found.incident["summary"]


@pytest.mark.parametrize(
    ("usual", "first", "cause"),
    [("db:5432", "mail:25", _DATABASE), ("mail:25", "db:5432", "web")],
)
def test_wrapper_of_one_failure_does_not_place_the_others(usual, first, cause):
    spans = Recording()
    for at in TIMES:
        if at in FAULT:
            address = first if at == FAULT[0] else usual
            event = _wrapped("java.net.ConnectException: refused", address)
            spans.add("web GET", at, error="", facts=http(500), events=[event])
        else:
            spans.query("web GET", at, facts=_query())

    assert examine(spans).cause == cause


def test_warning_does_not_precede_an_error():
    spans = requests(lambda at: {"error": "disk full" if at in FAULT else None})

    found = examine(spans, logs=[logged("cache is cold", FAULT)])

    assert (
        "web was failing for 39 s: GET failed with disk full"
        in found.incident["summary"]
    )
    assert "log" in found.reasons


def test_port_of_a_new_process_is_no_reason():
    def fields(at):
        number = 9000 + (at >= FAULT.start)
        return slow(at in FAULT) | {
            "facts": {"listener": number},
            "resource": {"process.pid": number},
        }

    assert examine(requests(fields)).reasons == {}


def test_path_that_only_the_proxy_recorded_is_named():
    spans, lost_s = Recording(), range(300, 400, 8)
    for at in range(500):
        is_lost = at in lost_s
        path = f"/orders/{at}/export" if is_lost else f"/{'abc'[at % 3]}"
        fields = {"time_s": 30, "error": ""} if is_lost else {}
        top = spans.add("proxy GET", at, facts={"url.path": path}, **fields)
        sent = call(
            spans,
            top,
            "proxy GET",
            facts=http(504 if is_lost else 200),
            delay_s=0,
            **fields,
        )
        spans.add(f"web GET {path}", at, 0.005, parent=sent, is_exported=not is_lost)

    found = examine(spans)

    assert found.cause == "web"
    assert found.reasons["path"].startswith(
        "The affected requests ask for /orders/?/export (13 of 13 "
    )
    assert found.traces("path") == list(lost_s)


def test_client_with_few_expensive_requests_of_a_usual_route_is_named():
    spans = requests(
        lambda at: slow(at >= 300, 1) | {"facts": {"client": "browser"}}, range(400)
    )
    spans.serve("web GET", range(300, 400, 4), 12, facts={"client": "crawler"})

    assert (
        examine(spans)
        .reasons["surge"]
        .startswith(
            "Requests with client = crawler kept web busy (25 requests took at least 7"
        )
    )


@pytest.mark.parametrize(("time_s", "subjects"), [(3, ["web (host 7)"]), (0.3, [])])
def test_one_host_of_fifty_matters_if_it_adds_much_time(time_s, subjects):
    spans = Recording()
    for number in range(3_000):
        is_slow = number >= 2_000 and number % 50 == 7
        spans.add(
            "web GET",
            number / 5,
            time_s if is_slow else 0.05,
            resource={"host.name": str(number % 50)},
        )

    assert [
        each.incident["summary"].split(". ")[1][:12] for each in examine_all(spans)
    ] == subjects


def test_two_hosts_on_which_several_services_suffer_are_one_incident():
    spans = Recording()
    for at in range(400):
        host = "abcdef"[at % 6]
        for name in ("web GET", "mail POST"):
            spans.add(
                name,
                at,
                **slow(at >= 300 and host in "ad"),
                resource={"host.name": host},
            )

    assert "Hosts a and d were slow" in examine(spans).incident["summary"]


def test_reason_is_found_at_one_request_in_three_minutes():
    spans = Recording()
    for number in range(300):
        tenant = "acme" if number % 3 else f"tenant-{number % 7}"
        spans.add(
            "web GET",
            number * 180,
            **slow(number >= 230 and tenant == "acme", 2),
            facts={"tenant": tenant},
        )

    [incident] = spans.incidents(300 * 180)

    assert "The affected requests have tenant = acme" in incident["summary"]


def test_worker_that_polls_under_the_span_of_its_process_can_fall_silent():
    spans = Recording().serve("web GET", range(900))
    process = spans.add("worker main", 0, kind=SpanKind.INTERNAL, is_exported=False)
    spans.serve(
        "worker SELECT",
        range(600),
        parent=process,
        kind=SpanKind.CLIENT,
        facts=_query(),
    )

    assert briefs(spans.incidents(900)) == [("worker", "ongoing", 599, None, 0, 0)]


@pytest.mark.parametrize("restart_s", [0, 40])
def test_worker_whose_polls_are_traces_can_fall_silent(restart_s):
    spans = Recording().serve("web GET", range(1_500))
    polls_s = [*range(290), *range(290 + restart_s, 1_200)]
    redis = {"db.system": "redis", "db.statement": "ZRANGEBYSCORE ? ? ?"}
    spans.serve("worker ZRANGEBYSCORE", polls_s, kind=SpanKind.CLIENT, facts=redis)

    assert briefs(spans.incidents(1_500)) == [("worker", "ongoing", 1_199, None, 0, 0)]


@pytest.mark.parametrize(
    ("scope", "is_reason"),
    [
        ("opentelemetry.context", False),
        ("opentelemetry.exporter.otlp.proto.grpc.exporter", False),
        ("io.opentelemetry.exporter.internal.http.HttpExporter", False),
        ("opentelemetry.sdk._logs._internal", True),
        ("@opentelemetry/instrumentation-pino", True),
    ],
)
def test_warning_of_an_sdk_is_no_reason(scope, is_reason):
    logs = [logged("something failed", FAULT, scope=scope)]

    assert ("log" in examine(slowdown(), logs=logs).reasons) is is_reason


@pytest.mark.parametrize(("later", "count"), [("KeyError", 1), ("TypeError", 2)])
def test_failures_with_one_status_recur_only_with_the_same_exception(later, count):
    def fields(at):
        exception = thrown("KeyError" if at in FAULT else later, "badge")
        is_failing = at in FAULT or at - 200 in FAULT
        return (
            {"error": "", "facts": http(500), "events": [exception]}
            if is_failing
            else {}
        )

    assert len(examine_all(requests(fields, range(450)))) == count


@pytest.mark.parametrize(("later", "count"), [("access denied", 1), ("refused", 2)])
def test_errors_that_name_one_database_recur_only_with_the_same_message(later, count):
    spans, database = Recording(), MYSQL | {"server.address": "db", "server.port": 3306}
    for at in range(450):
        if at in FAULT or at - 200 in FAULT:
            message = "access denied" if at in FAULT else later
            events = [thrown("OperationalError", f"db:3306: {message}")]
            spans.add("web GET", at, error="", facts=http(500), events=events)
        else:
            spans.query("web GET", at, facts=database)

    incidents = examine_all(spans)

    assert ["dependency" in each.reasons for each in incidents] == [True] * count


def test_query_finds_a_tenant_whose_name_is_a_number():
    spans = requests(
        lambda at: slow(at in FAULT and at % 2) | {"facts": {"tenant": str(at % 2)}}
    )

    assert examine(spans).traces("attribute") == list(FAULT[1::2])


def test_size_that_only_tells_writes_from_reads_is_no_reason():
    def fields(at):
        facts = {
            "http.method": "PUT" if at % 2 else "GET",
            "body.size": at % 2 * (70 + at % 7),
        }
        return slow(at in FAULT and at % 2) | {"facts": facts}

    assert examine(requests(fields, name="web /notes")).reasons == {}


def test_lock_is_named_although_more_time_is_lost_in_the_queue_for_a_connection():
    spans = Recording()
    for at in range(400):
        wait_s = 360 - at if 300 <= at < 360 else 0.002
        times_s = (0.002, wait_s) if at < 306 else (wait_s, 0.002)
        top = spans.add("web GET", at, sum(times_s) + 0.01)
        call(spans, top, "web connect", times_s[0], facts=_query(""))
        call(
            spans,
            top,
            "web SELECT",
            times_s[1],
            delay_s=times_s[0] + 0.001,
            facts=_query(),
        )

    assert "for SELECT id FROM books" in examine(spans).incident["summary"]


def test_requests_that_suffer_slightly_do_not_hide_the_value_of_the_others():
    def fields(at):
        return slow(at in FAULT, (5, 0.2, 0.01)[at % 3]) | {
            "facts": {"plan": "abc"[at % 3]}
        }

    assert (
        "plan = a (13 of 13 sampled slow"
        in examine(requests(fields)).reasons["attribute"]
    )


def test_links_of_omitted_spans_are_ignored():
    spans = Spans.of(())._replace(links=np.array([[1, 2]], np.uint64))

    assert len(charges_of(spans).rows) == 0


def test_route_is_no_surge_if_the_others_merely_cease_while_it_hangs():
    spans = Recording()
    for at in range(400):
        is_hanging = 300 <= at < 390
        if at % 3 == 0:
            spans.add("web GET /order", at, 9 if is_hanging else 0.02)
        if not is_hanging:
            spans.serve("web GET /page", [at + 0.2, at + 0.5, at + 0.8])

    assert "route" not in examine(spans).reasons
