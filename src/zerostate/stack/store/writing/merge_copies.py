"""Merging of the differing copies of a span before it is written, so that it counts once."""

from collections.abc import Sequence
from typing import Final

import numpy as np

from zerostate.semconv.attributes import REPORTED_CLOCK_OFFSET_NS
from zerostate.stack.otlp import (
    ResourceSpans,
    ScopeSpans,
    decode_protobuf,
    encode_protobuf,
)
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_selection import request_of
from zerostate.stack.store.model.batches import traces_of
from zerostate.stack.store.model.dedup import correction_ns, deduplicate
from zerostate.stack.store.model.records import StoredSpan
from zerostate.units import NS_PER_US

_MIXER: Final = np.uint64(0x9E3779B97F4A7C15)
"""An arbitrary large odd multiplier."""


def identities(columns: Columns) -> Numbers:
    """Return a hash of each span that is equal for its copies, and rarely otherwise."""
    spans = Spans(*columns.spans)
    mixed = spans.kind.astype(np.uint64)
    for word in (
        columns.values(spans.trace_id, "<u8"),
        columns.values(spans.trace_id + 8, "<u8"),
        columns.values(spans.span_id, "<u8"),
        _uncorrected_starts(columns) // np.uint64(NS_PER_US),
    ):
        mixed ^= word
        mixed *= _MIXER
        mixed ^= mixed >> np.uint64(32)
    return mixed


def _uncorrected_starts(columns: Columns) -> Numbers:
    starts, key = columns.starts(), REPORTED_CLOCK_OFFSET_NS.encode()
    if not any(key in resource for resource in set(columns.resources)):
        return starts
    corrections = np.array(
        [correction_ns(group.resource) for group in columns.resource_spans()], np.int64
    )
    # Unsigned addition wraps around, which subtracts a negative correction.
    uncorrected: Numbers = (
        starts + corrections.view(np.uint64)[Spans(*columns.spans).resource]
    )
    return uncorrected


def merged_blocks(parts: Sequence[Columns]) -> list[Columns]:
    """Return the `Columns.blocks` of `parts`, with the copies of each span merged."""
    blocks = Columns.blocks(parts)
    # Copies share their span id, which is much cheaper to compare than their identity.
    for key in (_span_ids, identities):
        if not len(_repeated(np.concatenate([*map(key, blocks)]))):
            return blocks
    # Joining the blocks would keep their buffers alive, through the parts.
    del blocks
    return [merge_copies(Columns.join(parts))]


def _span_ids(columns: Columns) -> Numbers:
    return columns.values(Spans(*columns.spans).span_id, "<u8")


def _repeated(keys: Numbers) -> Numbers:
    ordered = np.sort(keys)
    repeated: Numbers = ordered[1:][ordered[1:] == ordered[:-1]]
    return repeated


def merge_copies(columns: Columns) -> Columns:
    """Merge the copies of each span. Returns `columns` itself if there are none."""
    keys = identities(columns)
    repeated = _repeated(keys)
    if not len(repeated):
        return columns
    is_copy = np.isin(keys, repeated)
    copies = decode_protobuf(request_of(columns, np.flatnonzero(is_copy))).batch
    # Keyed by identity: the spans of a scope share one origin, which is slow to hash.
    groups: dict[int, list[StoredSpan]] = {}
    for trace in traces_of(copies):
        for row in deduplicate(trace.spans):
            groups.setdefault(id(row.origin), []).append(row)
    others = request_of(columns, np.flatnonzero(~is_copy))
    merged = encode_protobuf(map(_resource_spans, groups.values()))
    return Columns.join(decode_requests([others + merged])[0])


def _resource_spans(rows: Sequence[StoredSpan]) -> ResourceSpans:
    origin, spans = rows[0].origin, tuple(row.span for row in rows)
    scope_spans = ScopeSpans(origin.scope, spans, origin.scope_schema_url)
    return ResourceSpans(origin.resource, (scope_spans,), origin.resource_schema_url)
