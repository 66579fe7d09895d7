"""Spans as the library exports them when it samples, and also keeps failed and slow work."""

from dataclasses import replace
from hashlib import blake2b

from kit.stack.traffic import edited, stored_spans
from zerostate.stack.otlp import SpanKind, StatusCode

SAMPLED = "ot=th:e6666666666666"
KEPT = "ot=th:0"
PARTIAL = "ot=th:0,zerostate=partial"

_SLOW_NS = 300_000_000


def with_state(span, trace_state):
    return replace(span, trace_state=trace_state)


def keeping_failures(spans):
    """Return what remains of a batch at a rate of 10 %, if each service is one process."""
    rows = {(e.span.trace_id, e.span.span_id): e for e in stored_spans(spans)}

    def local_root(span):
        own = rows[span.trace_id, span.span_id]
        parent = rows.get((span.trace_id, span.parent_span_id))
        is_local = parent and parent.origin.service_name == own.origin.service_name
        is_entry = span.kind in (SpanKind.SERVER, SpanKind.CONSUMER)
        return local_root(parent.span) if is_local and not is_entry else span

    kept = {
        local_root(row.span)
        for row in rows.values()
        if row.span.status.code == StatusCode.ERROR or row.span.duration_ns > _SLOW_NS
    }

    def exported(_service, span):
        root = local_root(span)
        sender = root.links[0] if root.links else root
        is_sampled = int.from_bytes(blake2b(sender.trace_id).digest()) % 10 == 0
        if root in kept:
            return with_state(span, KEPT if is_sampled else PARTIAL)
        return with_state(span, SAMPLED) if is_sampled else None

    return edited(spans, exported)
