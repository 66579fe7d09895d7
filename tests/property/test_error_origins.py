"""Error groups and incidents find the same origin of a failed request."""

from types import SimpleNamespace

from hypothesis import example, given
from hypothesis import strategies as st

from kit.stack.recording import Recording
from zerostate.stack.error_groups.location import locate
from zerostate.stack.otlp import Event, SpanKind, StatusCode
from zerostate.stack.store import SpanOutline
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.reading.columns.spans import SpanRecord, Spans, keys_of
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.shape import Shape

QUERIES = st.tuples(
    st.sampled_from(["primary", "replica"]),
    st.sampled_from(["orders", "audit", "stock"]),
    st.sampled_from(["succeeds", "fails", "raises"]),
    st.booleans(),
)
"""A host, a table, an outcome, and whether an internal span encloses the query."""


def raised(message):
    event = Event(0, "exception", (("exception.message", message),))
    return {"error": f"ShopError: {message}", "events": [event]}


OUTCOMES = {"succeeds": {}, "fails": {"error": "broken"}, "raises": raised("lost")}


def failed_request(queries, proxies, query_s, message):
    """Yield the service and the span of each step of a request, which may raise `message`."""
    spans, request = Recording(), None
    for service in ("edge", "gateway")[:proxies]:
        for kind in (SpanKind.SERVER, SpanKind.CLIENT):
            request = spans.add(
                f"{service} GET", 0, 20, parent=request, kind=kind, error=""
            )
            yield service, request
    failure = raised(message) if message else {"error": ""}
    request = spans.add("shop GET /", 0, 20, parent=request, **failure)
    yield "shop", request
    for at_s, (host, table, outcome, is_enclosed) in enumerate(queries, 1):
        parent = request
        if is_enclosed:
            parent = spans.add(
                "shop load", at_s, query_s, parent=request, kind=SpanKind.INTERNAL
            )
            yield "shop", parent
        statement = f"SELECT id FROM {table}"  # never executed
        query = spans.add(
            "shop SELECT",
            at_s,
            query_s,
            parent=parent,
            kind=SpanKind.CLIENT,
            facts={
                "db.system": "mysql",
                "server.address": host,
                "db.statement": statement,
            },
            **OUTCOMES[outcome],
        )
        yield "shop", query


def origins_of_incidents(spans):
    records = []
    for service, span in spans:
        is_failed = span.status.code == StatusCode.ERROR
        error = span.status.message if is_failed else None
        shape = Shape.of(span.name, span.kind, dict(span.attributes), error)
        ids = span.trace_id, span.span_id, span.parent_span_id
        origin = Origin.of(service, {})
        records.append(
            SpanRecord(*ids, span.start_ns, span.end_ns, shape, origin, is_failed)
        )
    rows = charges_of(Spans.of(records)).rows
    return rows["span"][rows["failed"]].tolist()


def origin_of_error_group(spans):
    origin = SimpleNamespace(scope=SimpleNamespace(name="tests"))
    rows = [SimpleNamespace(span=span, origin=origin) for _, span in spans]
    outlines = [
        SpanOutline(
            *(span.span_id, span.span_id, span.parent_span_id, span.kind),
            *(span.start_ns, span.duration_ns, span.status.code, service, span.name),
            *("host", service, "true" if span.events else "false"),
        )
        for service, span in spans
    ]
    found = locate(outlines, {}, {}, rows).origin
    return keys_of([(rows[0].span.trace_id, found.span_id)]).item()


@given(
    st.lists(QUERIES, max_size=8),
    st.integers(0, 2),
    st.sampled_from([0.01, 1, 2.5]),
    st.sampled_from(["", "no such key"]),
)
@example([("a", "orders", "fails", True), ("a", "audit", "raises", False)], 1, 0.01, "")
@example(
    [("a", "orders", "raises", False), ("a", "orders", "succeeds", True)], 0, 0.01, ""
)
@example(
    [("a", "orders", "fails", False), ("a", "orders", "succeeds", False)], 0, 2.5, ""
)
@example(
    [("a", "orders", "fails", False), ("b", "audit", "succeeds", False)],
    1,
    1,
    "no such key",
)
@example(
    [("a", "orders", "fails", False), ("b", "audit", "succeeds", False)],
    1,
    1,
    "a is broken",
)
@example(
    [
        ("a", "orders", "fails", False),
        ("a", "stock", "raises", False),
        ("a", "audit", "succeeds", False),
    ],
    0,
    1,
    "no such key",
)
def test_origin_is_the_failure_that_incidents_charge_to_its_dependency(
    queries, proxies, query_s, message
):
    spans = list(failed_request(queries, proxies, query_s, message))
    _, request = spans[2 * proxies]
    own = keys_of([(request.trace_id, request.span_id)]).item()

    origin = origin_of_error_group(spans)
    charged = origins_of_incidents(spans)

    assert origin in charged
    assert (origin == own) == (own in charged)
