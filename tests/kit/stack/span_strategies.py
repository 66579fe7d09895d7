"""Hypothesis strategies for spans and queries, drawn from small domains to match often."""

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import replace

from hypothesis import strategies as st

from zerostate.stack.otlp import (
    AnyValue,
    Attributes,
    Event,
    Link,
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    SpanKind,
    Status,
    ValueMap,
)
from zerostate.stack.store import TagCondition, TraceQuery
from zerostate.stack.traceql.tags import value_text

_KEYS = ["k", "K", "^k", "$k", 'a"b', "a'b", "a.b", "é", "", "$bytes"]
_VALUES: list[AnyValue] = [
    "1",
    "1.0",
    "true",
    "",
    "a'\\",
    "[1]",
    "{}",
    "null",
    "%",
    "AP8=",
    True,
    False,
    0,
    1,
    -(2**63),
    2**63 - 1,
    1.0,
    0.5,
    1e300,
    float("inf"),
    b"",
    b"\x00\xff",
    None,
    (1,),
    ((), "1"),
    ValueMap(()),
    ValueMap((("k", "1"), ("$k", 1), ("k", 2))),
]
_PSEUDO_TAGS = [
    "error",
    "span.kind",
    "otel.status_code",
    "otel.status_description",
    "otel.scope.name",
    "otel.scope.version",
    "service.name",
]
_PSEUDO_TAG_VALUES = [
    "client",
    "server",
    "unspecified",
    "ERROR",
    "UNSET",
    "false",
    "a",
    "b",
]
_NEAR_TIMES = (1, 2, 3, 5, 8)
_TIMES = (*_NEAR_TIMES, 2**63 - 1, 2**63, 2**64 - 1)

trace_ids = st.sampled_from(
    # The last two share a suffix.
    [bytes(15) + b"\x01", b"\xff" * 16, b"\x01" + b"\x02" * 15, b"\x03" + b"\x02" * 15]
)
_span_ids = st.sampled_from([bytes([first]) + b"\x01" * 7 for first in range(4)])
_pairs = st.tuples(st.sampled_from(_KEYS), st.sampled_from(_VALUES))
_unique_pairs = st.lists(_pairs, max_size=3, unique_by=lambda pair: pair[0]).map(tuple)
_common_pairs = tuple((f"common{number}", number) for number in range(32))
"""Enough attributes to fill the dedicated columns, so that others use the shared column."""

_spans = st.builds(
    Span,
    trace_id=trace_ids,
    span_id=_span_ids,
    parent_span_id=st.just(b"") | _span_ids,
    trace_state=st.sampled_from(["", "x=1"]),
    flags=st.sampled_from([0, 2**32 - 1]),
    name=st.sampled_from(["op", "Op", "o'p", ""]),
    kind=st.sampled_from([*map(int, SpanKind), 77]),
    start_ns=st.sampled_from(_TIMES),
    end_ns=st.sampled_from(_TIMES),
    attributes=_unique_pairs | st.just(_common_pairs),
    dropped_attributes_count=st.sampled_from([0, 7]),
    events=st.lists(
        st.builds(Event, st.just(5), st.just("e"), _unique_pairs), max_size=2
    ).map(tuple),
    links=st.lists(
        st.builds(Link, trace_ids, _span_ids, st.just(""), _unique_pairs), max_size=2
    ).map(tuple),
    status=st.builds(Status, st.sampled_from(["", "a", "1"]), st.integers(0, 3)),
)


def _identity(span: Span) -> tuple[object, ...]:
    return span.trace_id, span.span_id, span.kind, span.start_ns


def _end_of_call(span: Span) -> tuple[object, ...]:
    return span.trace_id, span.span_id, span.kind


def _as_call(span: Span, start_ns: int) -> Span:
    kind = span.kind if span.kind == SpanKind.SERVER else int(SpanKind.CLIENT)
    return replace(span, kind=kind, start_ns=start_ns, end_ns=span.end_ns % 2**63)


some_spans = st.lists(_spans, min_size=1, max_size=9, unique_by=_identity)
"""Spans that may share ids."""

calls = st.lists(
    st.builds(_as_call, _spans, st.sampled_from(_NEAR_TIMES)),
    min_size=1,
    max_size=9,
    unique_by=_end_of_call,
)
"""Spans that share an id only as client and server, start close together and end before 2262."""


@st.composite
def requests(
    draw: st.DrawFn, some: st.SearchStrategy[list[Span]] = some_spans
) -> list[tuple[ResourceSpans, ...]]:
    """Draw export requests of one or two spans each, including retries."""
    spans = draw(some)
    sent = []
    while spans:
        request_spans = [
            spans.pop() for _ in range(min(len(spans), draw(st.integers(1, 2))))
        ]
        service = draw(st.sampled_from(["a", "b", "A", "", None]))
        named = () if service is None else (("service.name", service),)
        resource = Resource((*named, *draw(_unique_pairs)))
        scope = Scope(draw(st.sampled_from(["", "a"])), "1", draw(_unique_pairs))
        sent.append(
            (ResourceSpans(resource, (ScopeSpans(scope, tuple(request_spans)),)),)
        )
    return sent + draw(st.lists(st.sampled_from(sent), max_size=2))


_LONG = "k" * 70_000
_crowd_ids = bytes(15) + b"\x07", bytes(7) + b"\x07"
crowd = (
    ResourceSpans(
        Resource((("service.name", "a"), ("k", _LONG))),
        (
            ScopeSpans(
                Scope("", "", (("k", _LONG),)),
                (
                    Span(
                        *_crowd_ids,
                        attributes=(*_common_pairs, (_LONG, "1")),
                        events=(Event(5, "e", ((_LONG, "1"),)),),
                        links=(Link(*_crowd_ids, "", ((_LONG, "1"),)),),
                    ),
                    *(
                        Span(_crowd_ids[0], number.to_bytes(8, "big"), name=str(number))
                        for number in range(100, 1101)
                    ),
                ),
            ),
        ),
    ),
)
"""A request with more names and longer strings than segment metadata can index."""


def _condition(attribute: tuple[str, AnyValue]) -> st.SearchStrategy[TagCondition]:
    """Return conditions that match an attribute: as a string and, if possible, by type."""
    key, value = attribute
    by_text = st.just(TagCondition.from_text(key, value_text(value)))
    if isinstance(value, (str, bool, int, float)):
        return by_text | st.just(TagCondition.from_value(key, value))
    return by_text


def _attributes(sent: Iterable[tuple[ResourceSpans, ...]]) -> Iterator[Attributes]:
    for resource_spans in itertools.chain(*sent):
        yield resource_spans.resource.attributes
        for scope_spans in resource_spans.scope_spans:
            yield scope_spans.scope.attributes
            for span in scope_spans.spans:
                yield span.attributes
                yield from (item.attributes for item in (*span.events, *span.links))


_pseudo_tag_conditions = st.builds(
    TagCondition.from_text,
    st.sampled_from(_PSEUDO_TAGS),
    st.sampled_from(_PSEUDO_TAG_VALUES),
)
_maybe = st.none() | st.sampled_from([0, 1, 3, 2**63 - 1])


@st.composite
def queries(draw: st.DrawFn, sent: Iterable[tuple[ResourceSpans, ...]]) -> TraceQuery:
    """Draw a query, biased towards values that occur in the requests `sent`."""
    attributes = [*itertools.chain(*_attributes(sent)), ("k", "1")]
    conditions = (
        st.sampled_from(attributes).flatmap(_condition) | _pseudo_tag_conditions
    )
    return TraceQuery(
        service=draw(st.none() | st.sampled_from(["a", "b", "", "unknown_service"])),
        operation=draw(st.none() | st.sampled_from(["op", "o'p", ""])),
        tags=tuple(draw(st.lists(conditions, max_size=2))),
        start_min_ns=draw(st.just(0) | st.sampled_from(_TIMES)),
        start_max_ns=draw(st.just(2**64 - 1) | st.sampled_from(_TIMES)),
        duration_min_ns=draw(_maybe),
        duration_max_ns=draw(_maybe),
        limit=draw(st.integers(1, 4)),
        # Avoid partial results on a loaded machine.
        timeout_s=3600.0,
    )


def in_order(span: Span) -> Span:
    """Return `span` with its attributes sorted by key, as stores return them."""
    return replace(
        span, attributes=tuple(sorted(span.attributes, key=lambda pair: pair[0]))
    )
