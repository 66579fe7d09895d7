"""Each rule of the standard form, on the smallest span that it applies to."""

import pytest

from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import (
    Ending,
    SpanFacts,
    ending_of,
    names_unknown_path,
    standard_form,
    with_event_facts,
)

METHOD, STATUS = "http.request.method", "http.response.status_code"
GRPC, THROWN = "rpc.grpc.status_code", "event.exception.type"
MESSAGE = "event.exception.message"
GET = {METHOD: "GET"}
WAIT_NS, STREAM_NS = 500_000_000, 25 * 10**9
NO_RESPONSE = "no response"


def read(kind, attributes, name="work", **facts):
    return standard_form(SpanFacts(name, kind, attributes, **facts))


def test_event_facts_come_from_the_first_event_that_has_them():
    of_events = [("exception.type", "A"), ("other", 1), ("exception.type", "B")]
    of_events += [("status", 200), ("target", "t"), ("exception.message", "m")]
    of_events += [("exception.stacktrace", "s"), ("uri", "/a")]

    assert with_event_facts({"own": 1}, of_events) == {
        "own": 1,
        THROWN: "A",
        MESSAGE: "m",
        "event.status": 200,
        "event.target": "t",
    }


@pytest.mark.parametrize(
    ("sent", "added"),
    [
        ({"outcome": "SERVER_ERROR", "uri": "/a/{id}", "status": "500", "exception": "Boom"},
         {"http.route": "/a/{id}", STATUS: "500", "error.type": "Boom"}),
        ({"outcome": "SUCCESS", "uri": "UNKNOWN", "exception": "none", "path": "/a"}, {}),
        ({"uri": "/a", "version": "HTTP/1.1", "event.status": 200},
         {"http.target": "/a", STATUS: "200"}),
        ({"matched_path": "/a", "status_code": 201}, {"http.route": "/a", STATUS: "201"}),
        ({"route": "/a", "status": "404 Not Found"}, {"http.route": "/a", STATUS: "404"}),
        ({"path": "/a", "status": "600"}, {"http.target": "/a"}),
        ({"uri": "https://shop/a"}, {"http.target": "https://shop/a"}),
        ({"path": "/a", "status": 500, "http.status_code": 200}, {"http.target": "/a"}),
        ({"path": "/a", "http.status_code": 200}, {"http.target": "/a"}),
        ({"path": "/a", "http.target": "/b"}, {}),
    ],
)  # fmt: skip
def test_dialect_is_translated_to_standard_attributes(sent, added):
    sent = {"method": "GET", **sent}

    assert read(Kind.SERVER, sent).attributes == sent | GET | added


@pytest.mark.parametrize(
    ("attributes", "is_root", "kind"),
    [
        ({"method": "GET", "uri": "/a", "version": "HTTP/2"}, False, Kind.SERVER),
        ({"method": "GET", "matched_path": "/a"}, False, Kind.SERVER),
        ({"method": "GET", "uri": "/a"}, False, Kind.INTERNAL),
        ({"method": "GET", "uri": "/a"}, True, Kind.SERVER),
        ({"method": 7, "uri": "/a"}, True, Kind.INTERNAL),
        (GET | {"http.route": "/a"}, True, Kind.SERVER),
        (GET | {"url.path": "/a"}, True, Kind.SERVER),
        (GET, True, Kind.INTERNAL),
        ({"http.route": "/a"}, True, Kind.INTERNAL),
    ],
)
def test_internal_span_is_a_request_by_its_dialect_or_as_a_root(
    attributes, is_root, kind
):
    assert read(Kind.INTERNAL, attributes, is_root=is_root).kind == kind


@pytest.mark.parametrize(
    ("attributes", "statement"),
    [
        ({"span.type": "sql", "resource.name": "SELECT 1"}, {"jdbc.query[0]": "SELECT 1"}),
        ({"span.type": "web", "resource.name": "GET /"}, {}),
        ({"span.type": "sql"}, {}),
    ],
)  # fmt: skip
def test_resource_name_is_a_statement_only_in_a_span_of_type_sql(attributes, statement):
    assert read(Kind.CLIENT, attributes).attributes == attributes | statement


@pytest.mark.parametrize(
    ("name", "attributes", "is_unknown"),
    [
        ("GET /a", {}, True),
        ("GET /a b", {"url.path": "/a b"}, True),
        ("GET /a", {"url.path": "/a?q=1"}, True),
        ("GET /a?q=1", {"url.path": "/a?q=1"}, True),
        ("GET /b", {}, False),
        ("GET a", {"url.path": "a"}, False),
        ("PUT /a", {}, False),
        ("GRAB /a", {METHOD: "GRAB"}, False),
        ("GET /a", {STATUS: 200}, False),
        ("GET /a", {"http.route": "/a"}, False),
    ],
)
def test_name_with_an_unmatched_path_is_reduced_to_the_method(
    name, attributes, is_unknown
):
    attributes = GET | {"url.path": "/a", STATUS: 404} | attributes

    assert names_unknown_path(name, attributes) is is_unknown
    assert read(Kind.SERVER, attributes, name).name == ("GET" if is_unknown else name)
    assert read(Kind.CLIENT, attributes, name).name == name


@pytest.mark.parametrize(
    ("name", "attributes", "expected"),
    [
        ("request", GET | {"http.route": "/a"}, "GET /a"),
        ("HTTP GET", GET | {"url.template": "/a"}, "GET /a"),
        ("http.server.request", GET | {"http.route": "GET /a"}, "GET /a"),
        ("/", GET | {"http.route": "/a"}, "GET /a"),
        ("/", GET | {"http.route": "/"}, "/"),
        ("request", {"http.route": "/a"}, "request"),
        ("GET", GET | {"url.path": "/a/7", THROWN: "Boom"}, "GET /a/?"),
        ("GET", GET | {"url.path": "/a/7", THROWN: "Boom", STATUS: 500}, "GET"),
        ("GET", GET | {THROWN: "Boom"}, "GET"),
        ("GET", GET | {"url.path": "/healthz?full"}, "GET /healthz"),
        ("GET", GET | {"url.path": "/orders/7/ready"}, "GET"),
        ("execute", {"graphql.operation.type": "query", "graphql.operation.name": "Cart"}, "query Cart"),
        ("run Cart", {"graphql.operation.type": "query", "graphql.operation.name": "Cart"}, "run Cart"),
        ("execute", {"graphql.operation.type": "query"}, "execute"),
        ("field", {"graphql.operation.type": "query", "graphql.operation.name": "Cart", "graphql.path": "a"}, "field"),
    ],
)  # fmt: skip
def test_generic_server_name_is_replaced(name, attributes, expected):
    assert read(Kind.SERVER, attributes, name).name == expected


@pytest.mark.parametrize(
    ("attributes", "error"),
    [
        ({STATUS: 500}, ""),
        ({STATUS: 404}, None),
        ({STATUS: 200, "error.type": "Handled"}, None),
        ({STATUS: 200, "error": True}, ""),
        ({STATUS: 200, "error": "false"}, None),
        ({STATUS: 499}, ""),
        ({STATUS: "0", "response_flags": "UR,DC"}, NO_RESPONSE),
        ({"response_flags": "DC"}, ""),
        ({STATUS: 200, "response_flags": "DC"}, None),
        ({"response_flags": "DCX"}, None),
        ({"error": True}, ""),
        ({GRPC: 1}, "CANCELLED"),
        ({GRPC: 2}, "UNKNOWN"),
        ({GRPC: 4}, "DEADLINE_EXCEEDED"),
        ({GRPC: 13}, "INTERNAL"),
        ({GRPC: 14}, "UNAVAILABLE"),
        ({GRPC: 15}, "DATA_LOSS"),
        ({GRPC: 13, STATUS: 200}, ""),
        ({GRPC: 13, "error.type": "Boom"}, ""),
        ({GRPC: 13, "error.type": "13"}, "INTERNAL"),
        ({GRPC: 5}, None),
        ({GRPC: 0, "rpc.system": "grpc", THROWN: "Handled"}, None),
        ({GRPC: 99, "error": True}, ""),
        (GET | {THROWN: "Boom"}, ""),
        (GET | {"error.type": "Boom"}, ""),
        (GET, None),
        ({"rpc.system": "grpc", THROWN: "Boom"}, ""),
        ({"rpc.system": "jsonrpc", THROWN: "Handled"}, None),
        ({"rpc.system": "connect_rpc", THROWN: "Handled"}, None),
        ({"rpc.system.name": "connectrpc", THROWN: "Handled"}, None),
        ({"rpc.system": "apache_dubbo", THROWN: "Handled"}, None),
        ({"rpc.system": "home_made", THROWN: "Handled"}, None),
        ({"rpc.system": "apache_dubbo", "error.type": "Boom"}, ""),
        ({"rpc.system": "jsonrpc", "error.type": "Boom"}, ""),
    ],
)
def test_server_without_error_status_fails_by_its_attributes(attributes, error):
    assert read(Kind.SERVER, attributes).error == error


@pytest.mark.parametrize(
    ("attributes", "error_at_once", "error_after_wait"),
    [
        ({THROWN: "Refused"}, "Refused", "Refused"),
        ({THROWN: "Refused", "error.type": "Refused"}, "", ""),
        ({THROWN: "Refused", STATUS: 503}, "", ""),
        ({MESSAGE: "refused"}, "", ""),
        ({"error.type": "Refused"}, "", ""),
        ({"error.type": "CancelledError"}, None, ""),
        ({THROWN: "CancelledError"}, None, "CancelledError"),
        ({THROWN: "Error", MESSAGE: "context canceled"}, None, "Error"),
        ({MESSAGE: "x" * 984 + "context canceled"}, None, ""),
        ({MESSAGE: "x" * 985 + "context canceled"}, "", ""),
        ({GRPC: 1}, None, "CANCELLED"),
        ({STATUS: 499}, None, ""),
        ({STATUS: 599}, NO_RESPONSE, NO_RESPONSE),
        (GET | {STATUS: "0"}, None, NO_RESPONSE),
        (GET, None, NO_RESPONSE),
        (GET | {STATUS: 200}, None, None),
        ({"error": True}, NO_RESPONSE, NO_RESPONSE),
        ({}, None, None),
    ],
)
def test_cancelled_call_fails_only_if_it_has_waited(
    attributes, error_at_once, error_after_wait
):
    errors = [
        read(Kind.CLIENT, attributes, scope="opentelemetry.x", duration_ns=ns).error
        for ns in (WAIT_NS - 1, WAIT_NS)
    ]

    assert errors == [error_at_once, error_after_wait]


@pytest.mark.parametrize(
    "name", ["Shop/OrderStream", "GET /events", "Shop/Watch", "GET /long-poll"]
)
@pytest.mark.parametrize("attributes", [{GRPC: 1}, {"error.type": "AbortError"}])
def test_cancelled_stream_has_not_failed(name, attributes):
    assert read(Kind.CLIENT, attributes, name, duration_ns=WAIT_NS).error is None


def test_long_cancelled_rpc_is_a_stream_but_a_long_http_request_is_not():
    assert read(Kind.SERVER, {GRPC: 1}, duration_ns=STREAM_NS - 1).error == "CANCELLED"
    assert read(Kind.SERVER, {GRPC: 1}, duration_ns=STREAM_NS).error is None
    assert read(Kind.SERVER, {STATUS: 499}, duration_ns=STREAM_NS).error == ""


@pytest.mark.parametrize(
    ("attributes", "scope", "error"),
    [
        ({"error.type": "Boom", THROWN: "Other"}, "", "Boom"),
        ({MESSAGE: "boom"}, "", "boom"),
        ({"error.type": "busy"}, "zerostate.p2p", None),
        ({THROWN: "Boom"}, "zerostate.p2p", "Boom"),
        ({THROWN: "Boom", "celery.state": "SUCCESS"}, "", None),
        ({"celery.retry.reason": "Retry in 5s: Boom('x')"}, "", "Boom"),
        ({"celery.retry.reason": "Retry in 5s"}, "", None),
    ],
)
def test_consumer_fails_by_an_exception_that_it_has_not_handled(
    attributes, scope, error
):
    assert read(Kind.CONSUMER, attributes, scope=scope).error == error


@pytest.mark.parametrize("kind", [Kind.INTERNAL, Kind.PRODUCER, Kind.CLIENT])
def test_only_a_consumer_fails_by_its_retry(kind):
    assert read(kind, {"celery.retry.reason": "Retry in 5s: Boom()"}).error is None


@pytest.mark.parametrize(
    ("attributes", "scope", "error"),
    [
        ({}, "", None),
        ({"method": "GET", "path": "/a"}, "", None),
        ({"method": "GET", "outcome": "SERVER_ERROR"}, "", ""),
        ({}, "org.springframework.boot", ""),
        ({}, "io.micrometer", ""),
    ],
)
def test_status_ok_overrides_attributes_unless_every_span_has_it(
    attributes, scope, error
):
    span = read(Kind.SERVER, attributes | {STATUS: 500}, scope=scope, is_ok=True)

    assert span.error == error


@pytest.mark.parametrize(
    ("sent", "error"), [("", "boom"), ("own", "own"), (None, None)]
)
def test_error_message_attribute_fills_an_empty_status_message(sent, error):
    assert read(Kind.INTERNAL, {"error.message": "boom"}, error=sent).error == error


def test_status_that_was_never_sent_is_removed():
    span = read(Kind.CLIENT, GET | {"http.status_code": 599}, error="timeout")

    assert (span.attributes, span.error) == (GET, "timeout")


@pytest.mark.parametrize(
    ("facts", "kind"),
    [
        ({}, Kind.INTERNAL),
        ({"is_root": True}, Kind.CLIENT),
        ({"error": "refused"}, Kind.CLIENT),
        ({"name": "query"}, Kind.CLIENT),
        ({"attributes": {}}, Kind.CLIENT),
    ],
)
def test_held_connection_is_no_call(facts, kind):
    span = SpanFacts("connection", Kind.CLIENT, {"jdbc.datasource.name": "shop"})

    assert standard_form(span._replace(**facts)).kind == kind


@pytest.mark.parametrize(
    ("kind", "attributes", "error", "ending"),
    [
        (Kind.SERVER, {STATUS: 504}, None, Ending.UNKNOWN),
        (Kind.SERVER, {STATUS: 504}, "context canceled", Ending.TIMEOUT),
        (Kind.SERVER, {STATUS: 499}, "", Ending.CALLER_LEFT),
        (Kind.SERVER, {STATUS: 499}, "Connection reset", Ending.CALLER_LEFT),
        (Kind.SERVER, {STATUS: 499}, NO_RESPONSE, Ending.CALLER_LEFT),
        (Kind.SERVER, {STATUS: 499}, "card declined", Ending.OTHER_ERROR),
        (Kind.SERVER, {GRPC: 1}, "", Ending.CALLER_LEFT),
        (Kind.CLIENT, {GRPC: 1}, "", Ending.UNKNOWN),
        (Kind.SERVER, {STATUS: 500}, "CancelledError", Ending.UNKNOWN),
        (Kind.SERVER, {"error.type": "500"}, "", Ending.UNKNOWN),
        (Kind.SERVER, {"error.type": "Boom"}, "", Ending.OTHER_ERROR),
        (Kind.SERVER, {THROWN: "ClientDisconnect"}, "", Ending.CALLER_LEFT),
        (Kind.CLIENT, {}, "", Ending.OTHER_ERROR),
        (Kind.SERVER, {}, "x" * 1000 + "context canceled", Ending.OTHER_ERROR),
    ],
    ids=lambda value: str(value)[:40],
)
def test_ending_follows_from_status_and_error(kind, attributes, error, ending):
    assert ending_of(SpanFacts("work", kind, attributes, error)) is ending


@pytest.mark.parametrize(
    "error",
    [
        "context canceled",
        "dial: operation was canceled",
        "ClientAbortException",
        "AsyncRequestNotUsableException",
        "ClientDisconnected",
        "ResponseAborted",
        "WebSocketDisconnect",
        "ConnectionClosedOK",
        "Client closed request",
    ],
)
def test_closed_connection_means_that_the_caller_left_on_any_span(error):
    assert ending_of(SpanFacts("work", Kind.INTERNAL, {}, error)) is Ending.CALLER_LEFT


@pytest.mark.parametrize(
    "error",
    [
        "Cancelled",
        "CancellationException",
        "rpc error: code = Canceled",
        "canceling statement due to user request",
        "AbortError",
        "Broken pipe",
        "ClosedChannelException",
    ],
)
def test_interruption_means_that_the_caller_left_only_on_a_server_span(error):
    assert ending_of(SpanFacts("work", Kind.SERVER, {}, error)) is Ending.CALLER_LEFT
    assert ending_of(SpanFacts("work", Kind.CLIENT, {}, error)) is Ending.UNKNOWN
