"""Span matching and sort order for `TraceQuery`, shared by all stores."""

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from functools import reduce
from typing import Final

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store.evaluation import TraceTree, selected
from zerostate.stack.store.evaluation.values import span_matches
from zerostate.stack.store.model.dedup import deduplicate
from zerostate.stack.store.model.records import StoredSpan, Trace, TraceQuery
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Expression,
    Field,
    Intrinsic,
    Literal,
    Scope,
    Type,
    Value,
)
from zerostate.stack.traceql.tags import TagCondition
from zerostate.units import NS_PER_S

SERVICE_NAME: Final = Attribute(Scope.RESOURCE, "service.name")

MAX_OVERLAP_NS: Final = 24 * 3600 * NS_PER_S
"""Lookback for spans that started before the search range but were still running in it."""

_ENUM_TAGS: Final[Mapping[str, tuple[Intrinsic, Mapping[Value, str | bool]]]] = {
    "error": (
        Intrinsic.STATUS,
        {code: code is StatusCode.ERROR for code in StatusCode},
    ),
    "otel.status_code": (Intrinsic.STATUS, {code: code.name for code in StatusCode}),
    "span.kind": (Intrinsic.KIND, {kind: kind.name.lower() for kind in SpanKind}),
}
"""Jaeger's pseudo-tags for enumerations: the field, and the tag value of each member."""

_STRING_TAGS: Final = {
    "otel.status_description": Intrinsic.STATUS_MESSAGE,
    "otel.scope.name": Intrinsic.INSTRUMENTATION_NAME,
    "otel.scope.version": Intrinsic.INSTRUMENTATION_VERSION,
}
"""Jaeger's pseudo-tags for strings, which are absent if the field is empty."""


def overlapping(query: TraceQuery) -> TraceQuery:
    """Extend `query` to the spans that were still running at the start of its range."""
    earliest_ns = max(0, query.start_min_ns - MAX_OVERLAP_NS)
    return replace(query, start_min_ns=earliest_ns, end_min_ns=query.start_min_ns)


def span_condition(query: TraceQuery) -> Expression | None:
    """Convert the service, operation, duration and tags of `query` to one expression.

    Stores evaluate only this form. It is None if `query` sets none of these fields.
    """
    duration = Field(Intrinsic.DURATION)
    comparisons: tuple[tuple[Attribute | Field, str, Value | None, Type], ...] = (
        (SERVICE_NAME, "=", query.service, Type.STRING),
        (Field(Intrinsic.NAME), "=", query.operation, Type.STRING),
        (duration, ">=", query.duration_min_ns or None, Type.DURATION),
        (duration, "<=", query.duration_max_ns, Type.DURATION),
    )
    return all_of(
        *(
            Binary(sign, field, Literal(value, kind), Type.BOOLEAN)
            for field, sign, value, kind in comparisons
            if value is not None
        ),
        *map(_tag_condition, query.tags),
    )


def all_of(*conditions: Expression | None) -> Expression | None:
    """Return the conjunction of `conditions`, where None matches every span."""
    terms = [term for term in conditions if term is not None]
    if not terms:
        return None
    return reduce(lambda left, right: Binary("&&", left, right, Type.BOOLEAN), terms)


def _tag_condition(tag: TagCondition) -> Expression:
    """Return the condition for `tag`: on an attribute, or on the field of a pseudo-tag."""
    values: list[Value]
    if tag.key in _ENUM_TAGS:
        intrinsic, tag_values = _ENUM_TAGS[tag.key]
        values = [member for member, value in tag_values.items() if tag.accepts(value)]
    elif tag.key in _STRING_TAGS:
        intrinsic = _STRING_TAGS[tag.key]
        values = [text for text in tag.strings if text]
    else:
        return tag
    field = Field(intrinsic)
    condition: Expression = tag
    for value in values:
        equal = Binary("=", field, Literal(value, field.type), Type.BOOLEAN)
        condition = Binary("||", equal, condition, Type.BOOLEAN)
    return condition


def matching_spans(query: TraceQuery, trace: Trace) -> Iterator[StoredSpan]:
    """Yield the spans of `trace` that match every condition of `query`."""
    return spans_meeting(span_condition(query), query, trace)


def spans_meeting(
    condition: Expression | None, query: TraceQuery, trace: Trace
) -> Iterator[StoredSpan]:
    """Like `matching_spans`, given the `span_condition` of `query`."""
    # The condition has no field of the trace, so the tree need not index it.
    tree = TraceTree(Trace(b"", trace.spans[:1]))
    for row in trace.spans if query.traceql is None else selected(query.traceql, trace):
        if query.service not in (None, row.origin.service_name):
            continue  # Much faster than the same test in `condition`.
        in_range = (
            query.start_min_ns <= row.span.start_ns <= query.start_max_ns
            and max(row.span.start_ns, row.span.end_ns) >= query.end_min_ns
        )
        if in_range and span_matches(condition, row, tree):
            yield row


def newest_first(row: StoredSpan) -> tuple[int, bytes, bytes, int]:
    span = row.span
    return -span.start_ns, span.span_id, span.trace_id, -span.kind


def longest_first(row: StoredSpan) -> tuple[int, bytes, bytes, int]:
    span = row.span
    return -span.duration_ns, span.span_id, span.trace_id, -span.kind


def deduplicate_and_sort(rows: Iterable[StoredSpan]) -> list[StoredSpan]:
    """Deduplicate the spans of a trace and sort them by start time and span id.

    If a client and a server span have the same start time and id, the client comes
    first.
    """
    return sorted(
        deduplicate(rows),
        key=lambda row: (row.span.start_ns, row.span.span_id, -row.span.kind),
    )
