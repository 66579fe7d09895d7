"""Trace summaries and span sets in Tempo's search response format."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import fields, is_dataclass
from typing import Final

from zerostate.stack.api.tempo.values import JsonDict, attribute, short_name
from zerostate.stack.otlp import StatusCode
from zerostate.stack.store import StoredSpan, Trace
from zerostate.stack.store.evaluation import TraceTree, span_sets, values
from zerostate.stack.traceql.syntax import (
    Attribute,
    Coalesce,
    Expression,
    Field,
    GroupBy,
    Intrinsic,
    Pipeline,
    SpansetExpression,
)
from zerostate.units import NS_PER_MS

_ALWAYS_INCLUDED: Final = (Field(Intrinsic.NAME), Field(Intrinsic.DURATION))


def summary(trace: Trace) -> JsonDict:
    """Return a trace summary. The root names are omitted if the root span is missing."""
    return _summary(trace, TraceTree(trace))


def summary_with_spans(
    query: SpansetExpression, max_spans: int, trace: Trace
) -> JsonDict:
    """Return a trace summary with the matching span sets, of at most `max_spans` spans each.

    Each span includes the fields that the query references or selects, and each span
    set includes its grouping keys.
    """
    selected = [
        field
        for field in dict.fromkeys(_fields(query))
        if field not in _ALWAYS_INCLUDED
    ]
    tree, keys = TraceTree(trace), _group_keys(query)
    return _summary(trace, tree) | {
        "spanSets": [
            {
                "spans": [
                    _span(stored, tree, selected)
                    for stored in span_set.spans[:max_spans]
                ],
                "matched": len(span_set.spans),
                "attributes": [
                    attribute(f"by({_text(key)})", value)
                    for key, value in zip(keys, span_set.by, strict=True)
                ],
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
    stored: StoredSpan, tree: TraceTree, selected: list[Attribute | Field]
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


def _fields(node: object) -> Iterator[Attribute | Field]:
    if isinstance(node, (Attribute, Field)):
        yield node
    elif isinstance(node, tuple):
        for child in node:
            yield from _fields(child)
    elif is_dataclass(node):
        for member in fields(node):
            yield from _fields(getattr(node, member.name))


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


def _text(key: Expression) -> str:
    return str(key) if isinstance(key, (Attribute, Field)) else "…"
