import itertools
from collections import deque

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.trace import Link, SpanContext

from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.initial_links import MAX_LINKS_READ
from zerostate.telemetry.recorder.limits import SpanLimits

HUGE = 10**12


def links(count):
    return [Link(SpanContext(7, number + 1, True)) for number in range(count)]


def linked_span_ids(span):
    return [link.context.span_id for link in span.links]


@pytest.mark.parametrize("form", [list, tuple, deque, iter, dict.fromkeys])
def test_links_are_read_from_any_iterable(recording, form):
    span = recording.tracer.start_span("n", links=form(links(3)))

    assert (linked_span_ids(span), span.dropped_links) == ([1, 2, 3], 0)


def test_newest_links_are_retained_over_limit(recording):
    span = recording.tracer.start_span("n", links=links(130))

    assert (linked_span_ids(span), span.dropped_links) == ([*range(3, 131)], 2)


def test_long_sequence_is_read_from_end_and_fully_counted(recording):
    many = links(1) * (MAX_LINKS_READ * 2) + links(128)

    span = recording.tracer.start_span("n", links=many)

    assert (linked_span_ids(span), span.dropped_links) == (
        [*range(1, 129)],
        MAX_LINKS_READ * 2,
    )


def test_higher_link_limit_raises_read_limit(make_recording):
    limits = SpanLimits(max_links=MAX_LINKS_READ + 2)
    span = make_recording(limits).tracer.start_span("n", links=links(1030))

    assert (len(span.links), span.dropped_links) == (MAX_LINKS_READ + 2, 4)


def test_huge_sequence_is_not_iterated(recording):
    with recording.tracer.start_as_current_span("n", links=range(HUGE)) as span:
        assert (linked_span_ids(span), span.dropped_links) == (
            [],
            HUGE - MAX_LINKS_READ,
        )

    payload = SpanEncoder({}).encode(recording.spans).payload
    (decoded,) = (
        ExportTraceServiceRequest.FromString(payload)
        .resource_spans[0]
        .scope_spans[0]
        .spans
    )
    assert decoded.dropped_links_count == 2**32 - 1


def test_infinite_iterable_is_not_exhausted(recording):
    endless = itertools.cycle(links(2))

    span = recording.tracer.start_span("n", links=endless)

    assert len(span.links) == SpanLimits().max_links
    assert span.dropped_links == MAX_LINKS_READ - SpanLimits().max_links + 1


@pytest.mark.parametrize("given", [5, range(10**30), "text", [None], [], object()])
def test_invalid_links_argument_is_ignored(recording, given):
    span = recording.tracer.start_span("n", links=given)

    assert (span.links, span.dropped_links) == ((), 0)
