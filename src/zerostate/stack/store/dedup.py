"""Deduplication of spans that were stored more than once."""

from collections.abc import Iterable, Sequence

from zerostate.stack.store.records import StoredSpan
from zerostate.units import NS_PER_US


def deduplicate(spans: Iterable[StoredSpan]) -> list[StoredSpan]:
    """Deduplicate a trace's spans, preferring the copy with the most precise start time.

    A trace re-imported from Jaeger JSON has its timestamps truncated to microseconds.
    """
    rows = list(spans)
    keys = [(row.span.span_id, row.span.kind, row.span.start_ns) for row in rows]
    return [rows[index] for index in unique_indices(keys)]


def unique_indices(spans: Sequence[tuple[bytes, int, int]]) -> list[int]:
    """Return the indices that `deduplicate` selects, given (id, kind, start) tuples."""
    indices: dict[tuple[bytes, int, int], int] = {}
    for index, (span_id, kind, start_ns) in enumerate(spans):
        key = span_id, kind, start_ns // NS_PER_US
        if start_ns > spans[indices.setdefault(key, index)][2]:
            indices[key] = index
    return list(indices.values())
