"""Error groups and incidents find the same origin of a failed request."""

from types import SimpleNamespace

from hypothesis import example, given
from hypothesis import strategies as st

from kit.stack.recording import Recording
from zerostate.stack.error_groups.location import locate
from zerostate.stack.otlp import Event, SpanKind, StatusCode
from zerostate.stack.store import SpanOutline
from zerostate.trace_analysis.incidents.measure.forest import charges_of
from zerostate.trace_analysis.incidents.measure.spans import (
    Origin,
    Shape,
    SpanRecord,
    Spans,
    keys_of,
)

QUERIES = st.tuples(
    st.sampled_from(["primary", "replica"]),
    st.sampled_from(["orders", "audit", "stock"]),
    st.sampled_from(["succeeds", "fails", "raises"]),
    st.booleans(),
)
"""A host, a table, an outcome, and whether an internal span encloses the query."""


def failed_request(queries, proxies):
    """Yield the service and the span of each step of a request."""
    spans, request = Recording(), None
    for service in ("edge", "gateway")[:proxies]:
        for kind in (SpanKind.SERVER, SpanKind.CLIENT):
            request = spans.add(
                f"{service} GET", 0, 20, parent=request, kind=kind, error=""
            )
            yield service, request
    request = spans.add("shop GET /", 0, 20, parent=request, error="")
    yield "shop", request
    for at_s, (host, table, outcome, is_enclosed) in enumerate(queries, 1):
        parent = request
        if is_enclosed:
            parent = spans.add(
                "shop load", at_s, parent=request, kind=SpanKind.INTERNAL
            )
            yield "shop", parent
        statement = f"SELECT id FROM {table}"  # never executed
        query = spans.add(
            "shop SELECT",
            at_s,
            parent=parent,
            kind=SpanKind.CLIENT,
            facts={
                "db.system": "mysql",
                "server.address": host,
                "db.statement": statement,
            },
            error=None if outcome == "succeeds" else "broken",
            events=[Event(0, "exception", ())] if outcome == "raises" else [],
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


@given(st.lists(QUERIES, max_size=8), st.integers(0, 2))
@example([("a", "orders", "fails", True), ("a", "audit", "raises", False)], 1)
@example([("a", "orders", "raises", False), ("a", "orders", "succeeds", True)], 0)
def test_origin_is_the_failure_that_incidents_charge_to_its_dependency(
    queries, proxies
):
    spans = list(failed_request(queries, proxies))

    assert origin_of_error_group(spans) in origins_of_incidents(spans)
