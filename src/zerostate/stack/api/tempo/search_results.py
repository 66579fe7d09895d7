"""Trace summaries and span sets in Tempo's search response format."""

import json
from collections import Counter
from typing import Final

from zerostate.stack.api.tempo.values import JsonDict, attribute, short_name, typed
from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.stack.store import StoredSpan, Trace
from zerostate.stack.store.evaluation import SpanSet, TraceTree, span_sets, values
from zerostate.stack.traceql.items import of_matching_items
from zerostate.stack.traceql.syntax import (
    Attribute,
    Binary,
    Coalesce,
    Expression,
    Field,
    GroupBy,
    Intrinsic,
    Literal,
    Pipeline,
    SpansetExpression,
    Type,
    Unary,
    Value,
)
from zerostate.stack.traceql.tree import fields_in
from zerostate.units import NS_PER_MS, NS_PER_S, NS_PER_US

_UNITS: Final = (("s", NS_PER_S), ("ms", NS_PER_MS), ("µs", NS_PER_US), ("ns", 1))
_ALWAYS_INCLUDED: Final = (Field(Intrinsic.NAME), Field(Intrinsic.DURATION))


def summary(trace: Trace) -> JsonDict:
    """Return a trace summary. The root names are omitted if the root span is missing."""
    return _summary(trace, TraceTree(trace))


def summary_with_spans(
    query: SpansetExpression, max_spans: int, trace: Trace
) -> JsonDict:
    """Return a trace summary with the matching span sets, of at most `max_spans` spans each.

    Each span includes the fields that the query references or selects, and each span
    set includes its grouping keys and aggregates.
    """
    fields = (field for field in fields_in(query) if field not in _ALWAYS_INCLUDED)
    selected = of_matching_items(tuple(dict.fromkeys(fields)), query)
    tree, keys = TraceTree(trace), _group_keys(query)
    return _summary(trace, tree) | {
        "spanSets": [
            {
                "spans": [
                    _span(stored, tree, selected)
                    for stored in span_set.spans[:max_spans]
                ],
                "matched": len(span_set.spans),
                "attributes": _set_attributes(span_set, keys),
            }
            for span_set in span_sets(query, trace)
        ]
    }


def _summary(trace: Trace, tree: TraceTree) -> JsonDict:
    spans: Counter[str] = Counter()
    errors: Counter[str] = Counter()
    for stored in trace.spans:
        spans[stored.origin.service_name] += 1
        if stored.span.status.code == StatusCode.ERROR:
            errors[stored.origin.service_name] += 1
    names: JsonDict = {}
    if tree.root is not None:
        names["rootServiceName"] = tree.root.origin.service_name
        names["rootTraceName"] = tree.root.span.name
    return {
        "traceID": trace.trace_id.hex(),
        **names,
        "startTimeUnixNano": str(min(stored.span.start_ns for stored in trace.spans)),
        "durationMs": min(tree.duration_ns // NS_PER_MS, 2**32 - 1),
        "serviceStats": {
            name: {"spanCount": count, "errorCount": errors[name]}
            for name, count in sorted(spans.items())
        },
    }


def _span(
    stored: StoredSpan, tree: TraceTree, selected: tuple[Attribute | Field, ...]
) -> JsonDict:
    attributes = {
        short_name(field): value
        # Reversed, so that the first field with a given name wins.
        for field in reversed(selected)
        for value in values(field, stored, tree)[:1]
    }
    return {
        "spanID": stored.span.span_id.hex(),
        "name": stored.span.name,
        "startTimeUnixNano": str(stored.span.start_ns),
        "durationNanos": str(stored.span.duration_ns),
        "attributes": [attribute(*pair) for pair in reversed(attributes.items())],
    }


def _group_keys(query: SpansetExpression) -> tuple[Expression, ...]:
    """Return the expressions whose values `SpanSet.by` holds."""
    if not isinstance(query, Pipeline):
        return ()
    keys = _group_keys(query.first)
    for stage in query.then:
        match stage:
            case GroupBy(key=key):
                keys += (key,)
            case Coalesce():
                keys = ()
            case Pipeline():
                keys += _group_keys(stage)
    return keys


def _set_attributes(span_set: SpanSet, keys: tuple[Expression, ...]) -> list[JsonDict]:
    by_name: dict[str, Value | None] = {
        f"by({_text(key)})": value
        for key, value in zip(keys, span_set.by, strict=False)
    }
    for aggregate, value in span_set.aggregates:
        name = f"{aggregate.function}({_text(aggregate.of)})"
        is_duration = value is not None and aggregate.type is Type.DURATION
        by_name[name] = _duration(value or 0) if is_duration else typed(value)
    return [attribute(*pair) for pair in by_name.items()]


def _duration(value_ns: float) -> str:
    """Format a duration in Go's syntax, because Tempo reports durations as strings."""
    unit, size_ns = next((u for u in _UNITS if u[1] <= abs(value_ns)), _UNITS[-1])
    return f"{value_ns / size_ns:.9f}".rstrip("0").rstrip(".") + unit


def _text(expression: Expression | None, *, is_operand: bool = False) -> str:
    match expression:
        case Literal(value=SpanKind() | StatusCode() as member):
            return member.name.lower()
        case Literal(value=int() | float() as value, type=Type.DURATION):
            return _duration(value)
        case Literal(value=value):
            return "nil" if value is None else json.dumps(value, ensure_ascii=False)
        case Unary(operator=sign, operand=operand):
            return sign + _text(operand, is_operand=True)
        case Binary(operator=sign, left=left, right=right):
            parts = (_text(side, is_operand=True) for side in (left, right))
            text = f" {sign} ".join(parts)
            return f"({text})" if is_operand else text
    return str(expression or "")
