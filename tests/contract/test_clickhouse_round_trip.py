"""Round trip of every span field that the ClickHouse schema has a column for."""

import asyncio
import itertools
from dataclasses import replace
from math import inf

import pytest
from hypothesis import given, settings

from kit.stack import otlp_strategies
from kit.stack.spans import batch, trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.clickhouse.insert import MAX_START_NS
from zerostate.stack.store.clickhouse.store import ClickHouseStore
from zerostate.stack.store.clickhouse.stringify import attribute_text

_LATEST_START_NS = MAX_START_NS + 5 * 10**17
_trace_ids = map(trace_id, itertools.count(1))


@pytest.fixture(scope="module")
def store(clickhouse_addresses):
    """Yield a store and a function that runs coroutines on its event loop."""
    with asyncio.Runner() as runner:
        # Disable the TTL, because the generated timestamps are arbitrary.
        opened = ClickHouseStore.open(clickhouse_addresses(), keep_s=inf)
        yield opened, runner.run
        runner.run(opened.aclose())


def _stringified(attributes):
    return tuple({key: attribute_text(value) for key, value in attributes}.items())


def _has_ids(item):
    ids = (item.trace_id, 16), (item.span_id, 8)
    return all(len(id_) == length and any(id_) for id_, length in ids)


def _as_stored(span):
    """Return `span` without the data that the schema does not preserve."""
    return replace(
        span,
        parent_span_id=span.parent_span_id if any(span.parent_span_id) else b"",
        flags=0,
        kind=span.kind if span.kind in set(SpanKind) else 0,
        attributes=_stringified(span.attributes),
        dropped_attributes_count=0,
        events=tuple(
            replace(
                item,
                attributes=_stringified(item.attributes),
                dropped_attributes_count=0,
            )
            for item in span.events
        ),
        dropped_events_count=0,
        links=tuple(
            replace(
                item,
                attributes=_stringified(item.attributes),
                dropped_attributes_count=0,
                flags=0,
            )
            for item in span.links
            if _has_ids(item)
        ),
        dropped_links_count=0,
    )


def _with_unique_trace_ids(request):
    """Give each span a unique trace id and a start time that is usually in range."""
    return tuple(
        replace(
            group,
            scope_spans=tuple(
                replace(
                    scope,
                    spans=tuple(
                        # Avoid zero timestamps, which the decoder replaces with the
                        # other one.
                        replace(
                            span,
                            trace_id=next(_trace_ids),
                            start_ns=span.start_ns % _LATEST_START_NS + 1,
                            end_ns=max(1, span.end_ns),
                        )
                        for span in scope.spans
                    ),
                )
                for scope in group.scope_spans
            ),
        )
        for group in request
    )


@settings(max_examples=20, deadline=None)
@given(request=otlp_strategies.requests.map(_with_unique_trace_ids))
def test_arbitrary_spans_round_trip(store, request):
    opened, run = store
    sent = [
        (group, scope, span)
        for group in request
        for scope in group.scope_spans
        for span in scope.spans
        if _has_ids(span) and len(span.parent_span_id) in {0, 8}
        if span.start_ns < MAX_START_NS
    ]

    accepted = run(opened.write_protobuf(batch(*request).payload))

    assert accepted.span_count == len(sent)
    for group, scope, span in sent:
        trace = run(opened.reader.trace(span.trace_id))
        [row] = trace.spans
        assert row.span == _as_stored(span)
        assert row.origin.resource.attributes == _stringified(group.resource.attributes)
        assert row.origin.scope.name == scope.scope.name
        assert row.origin.scope.version == scope.scope.version
