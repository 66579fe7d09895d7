"""Span ids that a client and a server share, told apart.

Zipkin's libraries and Envoy give both sides of a call one span id. A tree can hang
children under one span of an id only, so whoever assembles a trace's tree asks here
first.
"""

import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import Final, TypeAlias

from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.dedup import each_once
from zerostate.stack.store.records import StoredSpan

_TIME_BYTES: Final = 8

SpanIds: TypeAlias = tuple[bytes, bytes]
"""The id of a span, and its parent's."""


def separate_shared_ids(spans: Iterable[StoredSpan]) -> tuple[StoredSpan, ...]:
    """Return the spans of one trace, with no server span under its client's id.

    Such a server span gets an id of its own and the client span as its parent; the
    spans that name the shared id as their parent become its children, as in Jaeger.
    Where several server spans share the id, they go to the one that comes last.

    The new id depends on the span alone. It stays the same while more of the trace
    arrives, and a trace that was exported with it and sent back holds each span once.
    """
    given = tuple(spans)
    changed = separated_ids(
        [
            (one.span_id, one.parent_span_id, one.kind, one.start_ns)
            for one in (stored.span for stored in given)
        ]
    )
    if not changed:
        return given
    return tuple(
        each_once(
            replace(
                one,
                span=replace(one.span, span_id=ids[0], parent_span_id=ids[1]),
            )
            if (ids := changed.get(position))
            else one
            for position, one in enumerate(given)
        )
    )


def separated_ids(
    spans: Sequence[tuple[bytes, bytes, int, int]],
) -> dict[int, SpanIds]:
    """Return the new ids of those spans of a trace that need some, by their position.

    Args:
        spans: The id of each, its parent's, its kind and its start.
    """
    clients = {span_id for span_id, _, kind, _ in spans if kind == SpanKind.CLIENT}
    server_ids = {
        span_id: _own_id(span_id, start_ns)
        for span_id, _, kind, start_ns in spans
        if kind == SpanKind.SERVER and span_id in clients
    }
    if not server_ids:
        return {}
    changed: dict[int, SpanIds] = {}
    for position, (span_id, parent_id, kind, start_ns) in enumerate(spans):
        if kind == SpanKind.SERVER and span_id in clients:
            changed[position] = _own_id(span_id, start_ns), span_id
        # A server span that was separated before it was stored is no child of its own.
        elif server_ids.get(parent_id, span_id) != span_id:
            changed[position] = span_id, server_ids[parent_id]
    return changed


def _own_id(span_id: bytes, start_ns: int) -> bytes:
    start = start_ns.to_bytes(_TIME_BYTES, "big")
    return hashlib.blake2b(span_id + start, digest_size=len(span_id)).digest()
