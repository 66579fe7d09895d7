"""The exporter's table gives back all of a span that it has columns for."""

import asyncio
import itertools
from dataclasses import replace
from math import inf

import pytest
from hypothesis import given, settings

from kit.stack import otlp_strategies
from kit.stack.spans import batch, trace_id
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.clickhouse.insert import END_OF_TIMES_NS
from zerostate.stack.store.clickhouse.store import ClickHouseStore
from zerostate.stack.store.clickhouse.stringify import attribute_text

_LATEST_START_NS = END_OF_TIMES_NS + 5 * 10**17
_trace_ids = map(trace_id, itertools.count(1))


@pytest.fixture(scope="module")
def store(clickhouse_addresses):
    """Return a store, and what runs its coroutines."""
    with asyncio.Runner() as runner:
        # The spans are of all times.
        opened = ClickHouseStore.open(clickhouse_addresses(), keep_s=inf)
        yield opened, runner.run
        runner.run(opened.aclose())


def _texts(attributes):
    return tuple({key: attribute_text(value) for key, value in attributes}.items())


def _has_ids(one):
    ids = (one.trace_id, 16), (one.span_id, 8)
    return all(len(each) == length and any(each) for each, length in ids)


def _as_held(span):
    """Return what is left of `span`."""
    return replace(
        span,
        parent_span_id=span.parent_span_id if any(span.parent_span_id) else b"",
        flags=0,
        kind=span.kind if span.kind in set(SpanKind) else 0,
        attributes=_texts(span.attributes),
        dropped_attributes_count=0,
        events=tuple(
            replace(one, attributes=_texts(one.attributes), dropped_attributes_count=0)
            for one in span.events
        ),
        dropped_events_count=0,
        links=tuple(
            replace(
                one,
                attributes=_texts(one.attributes),
                dropped_attributes_count=0,
                flags=0,
            )
            for one in span.links
            if _has_ids(one)
        ),
        dropped_links_count=0,
    )


def _apart(request):
    """Return `request` with a trace for each span; few start too late to be stored."""
    return tuple(
        replace(
            group,
            scope_spans=tuple(
                replace(
                    scope,
                    spans=tuple(
                        # Where one is missing, the other is taken for it.
                        replace(
                            one,
                            trace_id=next(_trace_ids),
                            start_ns=one.start_ns % _LATEST_START_NS + 1,
                            end_ns=max(1, one.end_ns),
                        )
                        for one in scope.spans
                    ),
                )
                for scope in group.scope_spans
            ),
        )
        for group in request
    )


@settings(max_examples=20, deadline=None)
@given(request=otlp_strategies.requests.map(_apart))
def test_whatever_is_sent_is_taken_and_given_back(store, request):
    opened, run = store
    sent = [
        (group, scope, span)
        for group in request
        for scope in group.scope_spans
        for span in scope.spans
        if _has_ids(span) and len(span.parent_span_id) in {0, 8}
        if span.start_ns < END_OF_TIMES_NS
    ]

    accepted = run(opened.write_protobuf(batch(*request).payload))

    assert accepted.span_count == len(sent)
    for group, scope, span in sent:
        trace = run(opened.reader.trace(span.trace_id))
        [found] = trace.spans
        assert found.span == _as_held(span)
        assert found.origin.resource.attributes == _texts(group.resource.attributes)
        assert found.origin.scope.name == scope.scope.name
        assert found.origin.scope.version == scope.scope.version
