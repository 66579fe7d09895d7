"""What answers of a search tell of a trace."""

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
    Spans,
)
from zerostate.units import NS_PER_MS

_ALWAYS_TOLD: Final = (Field(Intrinsic.NAME), Field(Intrinsic.DURATION))


def summary(trace: Trace) -> JsonDict:
    """Return a trace in a few words. Its root's names are missing if that is."""
    return _summary(trace, TraceTree(trace))


def summary_with_spans(query: Spans, most_spans: int, trace: Trace) -> JsonDict:
    """Return a trace with the spans that a query finds in it.

    Each span comes with the values that the query looks at or selects, and each set of
    spans with those that it was grouped by.

    Args:
        query: The query.
        most_spans: How many spans of each set are told.
        trace: The trace.
    """
    told = [one for one in dict.fromkeys(_fields(query)) if one not in _ALWAYS_TOLD]
    tree, keys = TraceTree(trace), _group_keys(query)
    return _summary(trace, tree) | {
        "spanSets": [
            {
                "spans": [_span(one, tree, told) for one in found.spans[:most_spans]],
                "matched": len(found.spans),
                "attributes": [
                    attribute(f"by({_text(key)})", value)
                    for key, value in zip(keys, found.by, strict=True)
                ],
            }
            for found in span_sets(query, trace)
        ]
    }


def _summary(trace: Trace, tree: TraceTree) -> JsonDict:
    spans: Counter[str] = Counter()
    errors: Counter[str] = Counter()
    for one in trace.spans:
        spans[one.origin.service_name] += 1
        if one.span.status.code == StatusCode.ERROR:
            errors[one.origin.service_name] += 1
    names: JsonDict = {}
    if tree.root is not None:
        names["rootServiceName"] = tree.root.origin.service_name
        names["rootTraceName"] = tree.root.span.name
    return {
        "traceID": trace.trace_id.hex(),
        **names,
        "startTimeUnixNano": str(min(one.span.start_ns for one in trace.spans)),
        "durationMs": min(tree.duration_ns // NS_PER_MS, 2**32 - 1),
        "serviceStats": {
            name: {"spanCount": count, "errorCount": errors[name]}
            for name, count in sorted(spans.items())
        },
    }


def _span(one: StoredSpan, tree: TraceTree, told: list[Attribute | Field]) -> JsonDict:
    found = {
        short_name(field): value
        # The first of a name counts, so it comes last here.
        for field in reversed(told)
        for value in values(field, one, tree)[:1]
    }
    return {
        "spanID": one.span.span_id.hex(),
        "name": one.span.name,
        "startTimeUnixNano": str(one.span.start_ns),
        "durationNanos": str(one.span.duration_ns),
        "attributes": [attribute(*pair) for pair in reversed(found.items())],
    }


def _fields(part: object) -> Iterator[Attribute | Field]:
    """Yield the fields that a part of a query speaks of."""
    if isinstance(part, (Attribute, Field)):
        yield part
    elif isinstance(part, tuple):
        for one in part:
            yield from _fields(one)
    elif is_dataclass(part):
        for member in fields(part):
            yield from _fields(getattr(part, member.name))


def _group_keys(query: Spans) -> tuple[Expression, ...]:
    """Return what `SpanSet.by` has the values of."""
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
