"""Contract tests for longest-first search, outlined traces and trace summaries."""

from dataclasses import replace

import pytest

from kit.stack.partial_traces import PARTIAL
from kit.stack.spans import batch, of_service, span, trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import TraceQuery, summary_of
from zerostate.stack.store.model.records import ServiceSpans
from zerostate.stack.traceql import parse

_BATCH = batch(
    of_service(
        "shop",
        span(1, 1, "checkout", duration_ms=90, attributes=(("size", 1),)),
        span(1, 2, "pay", parent=1, start_ms=5, duration_ms=80),
        span(2, 1, "checkout", start_ms=1000, duration_ms=5),
        span(2, 2, "pay", parent=1, start_ms=1000, duration_ms=85, error=True),
        span(3, 1, "ship", start_ms=2000, duration_ms=70),
    )
)


def _ids(traces):
    return [int.from_bytes(trace.trace_id, "big") for trace in traces]


@pytest.mark.parametrize(
    ("query", "limit", "expected"),
    [
        (None, 9, [1, 2, 3]),
        (None, 2, [1, 2]),
        ('{ name = "pay" }', 9, [2, 1]),
        ('{ name = "checkout" } > { name = "pay" }', 1, [2]),
        ('{ name = "none" }', 9, []),
    ],
)
def test_longest_first_orders_traces_by_matching_span(
    query_shared_store, query, limit, expected
):
    search = TraceQuery(
        traceql=parse(query).root if query else None, limit=limit, longest_first=True
    )
    assert (
        _ids(query_shared_store([_BATCH], lambda r: r.find_traces(search))) == expected
    )


def test_longest_first_applies_service_and_operation_filters(query_shared_store):
    search = TraceQuery(service="shop", operation="pay", limit=1, longest_first=True)
    assert _ids(query_shared_store([_BATCH], lambda r: r.find_traces(search))) == [2]


def test_longest_first_orders_spans_by_duration(query_shared_store):
    search = TraceQuery(limit=3, longest_first=True)
    page = query_shared_store([_BATCH], lambda reader: reader.find_spans(search))
    assert [row.span.duration_ns for row in page.spans] == [
        90_000_000,
        85_000_000,
        80_000_000,
    ]


@pytest.mark.parametrize("operation", [None, "checkout"])
def test_outlined_traces_keep_fields_needed_by_trace_lists(
    query_shared_store, operation
):
    def find(*, outlined):
        query = TraceQuery(operation=operation, limit=2, outlined=outlined)
        return query_shared_store([_BATCH], lambda reader: reader.find_traces(query))

    def list_fields(traces):
        return [
            (row.origin, replace(row.span, attributes=()))
            for trace in traces
            for row in trace.spans
        ]

    traces = find(outlined=True)
    assert list_fields(traces) == list_fields(find(outlined=False))
    assert traces[-1].trace_id == trace_id(2 if operation is None else 1)


def test_summary_matches_summary_of_full_trace(query_store):
    """Includes traces with a shared span id and with a missing root span."""
    call = span(3, 1, "call", kind=SpanKind.CLIENT, duration_ms=9)
    batches = [
        batch(
            of_service(
                "shop",
                span(1, 1, "GET Ö", duration_ms=20),
                span(1, 2, "later root", start_ms=1, duration_ms=50),
                span(1, 3, parent=1, start_ms=2, error=True),
                replace(
                    span(2, 1, "no root", parent=7, duration_ms=1), trace_state=PARTIAL
                ),
                call,
            ),
            of_service(
                "bank",
                span(1, 4, parent=3, start_ms=-5, duration_ms=1),
                span(1, 5, parent=9, start_ms=4),
                replace(call, name="serve", kind=SpanKind.SERVER),
                span(3, 2, parent=1),
            ),
        )
    ]

    def find(*, summarised):
        query = TraceQuery(summarised=summarised)
        return query_store(batches, lambda reader: reader.find_traces(query))

    full_traces = find(summarised=False)
    summaries = [(trace.trace_id, summary_of(trace)) for trace in find(summarised=True)]

    assert summaries == [(trace.trace_id, summary_of(trace)) for trace in full_traces]
    summary = dict(summaries)[trace_id(1)]
    assert summary.services == (ServiceSpans("bank", 2, 0), ServiceSpans("shop", 3, 1))
    assert summary.root == ("shop", "GET Ö")
    assert (summary.root_duration_ns, summary.orphan_count) == (20_000_000, 1)
    assert summary.end_ns - summary.start_ns == 56_000_000
    assert dict(summaries)[trace_id(2)].root is None
    assert dict(summaries)[trace_id(3)].orphan_count == 0
    assert [key for key, each in summaries if each.is_partial] == [trace_id(2)]
