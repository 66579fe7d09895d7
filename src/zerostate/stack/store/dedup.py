"""Deduplication of spans that were stored more than once."""

from collections.abc import Iterable, Sequence

from zerostate.stack.store.records import StoredSpan
from zerostate.units import NS_PER_US


def each_once(spans: Iterable[StoredSpan]) -> list[StoredSpan]:
    """Deduplicate a trace's spans, preferring the copy with the most precise start time.

    A trace re-imported from Jaeger JSON has its timestamps truncated to microseconds.
    """
    rows = list(spans)
    keys = [(row.span.span_id, row.span.kind, row.span.start_ns) for row in rows]
    return [rows[index] for index in places_once(keys)]


def places_once(spans: Sequence[tuple[bytes, int, int]]) -> list[int]:
    """Return the indices that `each_once` selects, given (id, kind, start) tuples."""
    indices: dict[tuple[bytes, int, int], int] = {}
    for index, (span_id, kind, start_ns) in enumerate(spans):
        key = span_id, kind, start_ns // NS_PER_US
        if start_ns > spans[indices.setdefault(key, index)][2]:
            indices[key] = index
    return list(indices.values())
