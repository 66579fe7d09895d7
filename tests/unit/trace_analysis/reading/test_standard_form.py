"""The standard form of single spans, and what it means for their requests and calls."""

import numpy as np
import pytest

from kit.stack.recording import MYSQL, Recording, http
from zerostate.stack.findings.trace_findings import AnalysedTrace
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import SpanOrigin, StoredSpan, Trace
from zerostate.stack.store.model.span_records import columns_of
from zerostate.trace_analysis.incidents.measure.forest import queries_of
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.requests import Outcome
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import SpanFacts, standard_form
from zerostate.trace_analysis.reading.timed_spans import TimedSpan, parents_first
from zerostate.trace_analysis.timing.clock_skew import clock_offsets

_GET = {"http.request.method": "GET"}
_CANCELLED = "context canceled"


def _rows(spans):
    return tuple(
        StoredSpan(span, SpanOrigin(group.resource, scope.scope, "", "", service))
        for group in spans.batch().resource_spans
        for service in [dict(group.resource.attributes)["service.name"]]
        for scope in group.scope_spans
        for span in scope.spans
    )


@pytest.mark.parametrize(
    "span",
    [
        SpanFacts("pay", Kind.SERVER, {"method": "card", "status": 500, "uri": "/a"}),
        SpanFacts("get", Kind.SERVER, {"method": "GET", "status": 500}),
        SpanFacts("handler", Kind.INTERNAL, _GET | {"http.route": "/a"}),
        SpanFacts("GET", Kind.CLIENT, _GET | {"url.path": "/a"}, is_root=True),
        SpanFacts("GET", Kind.SERVER, _GET | {"url.path": "/blog/first-post"}),
        SpanFacts("Users#index", Kind.SERVER, _GET | {"http.route": "/users"}),
        SpanFacts("work", Kind.SERVER, {"event.exception.type": "Handled"}),
        SpanFacts("shop.Shop/StreamOrders", Kind.SERVER, {"rpc.grpc.status_code": 1}),
        SpanFacts("GET", Kind.CLIENT, _GET, scope="by hand", duration_ns=10**9),
        SpanFacts("GET", Kind.CLIENT, _GET, scope="io.opentelemetry.netty"),
        SpanFacts("dial", Kind.CLIENT, {"error.type": "busy"}, scope="zerostate.p2p"),
        SpanFacts(
            "GET",
            Kind.CLIENT,
            _GET | {"zerostate.span.state": "running"},
            scope="io.opentelemetry.netty",
            duration_ns=10**9,
        ),
    ],
)
def test_span_without_evidence_stays_as_it_is(span):
    assert standard_form(span) is span


@pytest.mark.parametrize(
    ("kind", "path", "status", "name"),
    [
        (Kind.INTERNAL, "/v2/users/ann@example.com?tab=1", 200, "GET /v2/users/?"),
        (Kind.INTERNAL, "https://example.com/items/x7", 200, "GET /items/?"),
        (Kind.INTERNAL, "/wp-admin", 404, "request"),
        (Kind.SERVER, "/ping/7", 200, "request"),
        (Kind.SERVER, "/ping/backup", 200, "request"),
        (Kind.SERVER, "/healthz", 200, "GET /healthz"),
    ],
)
def test_request_without_route_is_named_by_its_path(kind, path, status, name):
    attributes = _GET | {"http.target": path, "http.status_code": status}

    span = standard_form(SpanFacts("request", kind, attributes, is_root=True))

    assert (span.kind, span.name) == (Kind.SERVER, name)


def test_slow_call_without_status_fails_if_its_instrumentation_records_all():
    span = SpanFacts(
        "GET", Kind.CLIENT, _GET, None, "opentelemetry.httpx", duration_ns=10**9
    )

    assert standard_form(span).error is not None


@pytest.mark.parametrize(
    ("call", "errors", "status", "outcome"),
    [
        (None, [_CANCELLED], 500, Outcome.REJECTED),
        (None, [_CANCELLED], 504, Outcome.FAILED),
        (None, [_CANCELLED, "deadlock"], 500, Outcome.FAILED),
        (None, ["CancelledError"], 500, Outcome.FAILED),
        ({"error": _CANCELLED}, [_CANCELLED], 500, Outcome.REJECTED),
        ({"error": _CANCELLED, "time_s": 10}, [_CANCELLED], 500, Outcome.FAILED),
        ({"error": "deadline exceeded"}, [_CANCELLED], 500, Outcome.FAILED),
        ({"error": "", "facts": http(500)}, [_CANCELLED], 500, Outcome.FAILED),
    ],
)
def test_request_is_withdrawn_only_if_nothing_else_failed(
    call, errors, status, outcome
):
    spans = Recording()
    parent = call and spans.add("web GET", 0, kind=SpanKind.CLIENT, **call)
    server = spans.add("api GET /a", 0.001, parent=parent, facts=http(status), error="")
    for error in errors:
        spans.add("api step", 0.002, parent=server, kind=SpanKind.INTERNAL, error=error)

    requests = RequestColumns(columns_of(_rows(spans)))

    assert requests.outcome[1 if call else 0] == outcome


@pytest.mark.parametrize(
    ("command", "text", "is_cost"),
    [
        ("find", "", True),
        ("aggregate", '{"pipeline": [{"$match": {}}]}', True),
        ("aggregate", '{"pipeline": [{"$changeStream": {}}]}', False),
        ("find", '{"filter": {}, "tailable": true}', False),
        ("aggregate", "", False),
        ("insert", "", False),
    ],
)
def test_further_batches_are_the_cost_of_a_finite_query(command, text, is_cost):
    spans = Recording()
    server = spans.add("api GET /a", 0, 5)
    for at_s, (name, statement) in enumerate([(command, text), ("getMore", "")], 1):
        facts = {
            "db.system": "mongodb",
            "db.operation": name,
            "db.statement": statement,
        }
        spans.add(f"api {name}", at_s, parent=server, kind=SpanKind.CLIENT, facts=facts)

    counted, _, _ = queries_of(columns_of(_rows(spans)))
    tree = AnalysedTrace.of(Trace(server.trace_id, _rows(spans))).tree

    assert (2 in counted, not tree.calls[2].is_blocking) == (is_cost, is_cost)


def test_iteration_adds_to_its_statement_until_the_next_call():
    spans = Recording()
    fields = {"parent": spans.add("api GET /a", 0, 9), "kind": SpanKind.CLIENT}
    spans.add("api sql.conn.query", 1, 1, facts=MYSQL, **fields)
    spans.add("api sql.rows", 2, 5, facts={"db.system": "mysql"}, **fields)
    spans.add("api sql.conn.query", 4, 1, facts=MYSQL, **fields)

    _, times_s, _ = queries_of(columns_of(_rows(spans)))

    assert np.allclose(times_s, [3, 1])


def test_request_that_is_served_after_its_caller_gave_up_is_not_skew():
    call = TimedSpan(1, None, 0, 10**10, "web", has_response=True, is_client=True)
    spans = [call, TimedSpan(2, 1, 3 * 10**10, 3 * 10**10 + 10**7, "api")]

    assert clock_offsets(spans, parents_first(spans)) == {0: 0, 1: 0}


def test_failure_of_a_consumer_is_described_by_its_exception():
    job = SpanFacts("process", Kind.CONSUMER, {"event.exception.type": "Declined"})

    assert standard_form(job).error == "Declined"
