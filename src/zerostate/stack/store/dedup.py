"""Merging of the copies of a span.

Copies have the same trace id, span id and kind, and start in the same microsecond, the
precision of Jaeger JSON. Spans that start at other times are distinct, like the
attempts of a call that a proxy retries under one Zipkin span id.
"""

from collections.abc import Callable, Hashable, Iterable, Sequence
from dataclasses import replace
from typing import TypeVar

from zerostate.stack.store.records import StoredSpan
from zerostate.units import NS_PER_US

_Item = TypeVar("_Item")


def deduplicate(spans: Iterable[StoredSpan]) -> list[StoredSpan]:
    """Merge the copies among a trace's spans, which must be in order of arrival."""
    rows = list(spans)
    keys = [(row.span.span_id, row.span.kind, row.span.start_ns) for row in rows]
    return [
        _merge([rows[index] for index in group]) if len(group) > 1 else rows[group[0]]
        for group in copy_groups(keys)
    ]


def copy_groups(spans: Sequence[tuple[bytes, int, int]]) -> Iterable[list[int]]:
    """Return the indices of each span's copies, given (id, kind, start) tuples."""
    groups: dict[tuple[bytes, int, int], list[int]] = {}
    for index, (span_id, kind, start_ns) in enumerate(spans):
        groups.setdefault((span_id, kind, start_ns // NS_PER_US), []).append(index)
    return groups.values()


def completeness(start_ns: int, duration_ns: int) -> tuple[int, int, int]:
    """Return the sort key of a copy: the longest wins, then the most precise.

    An unfinished copy has no duration, or the time that had elapsed when it was sent.
    """
    return duration_ns // NS_PER_US, start_ns, duration_ns


def _merge(copies: list[StoredSpan]) -> StoredSpan:
    """Return the most complete copy, with the fields that only the others have."""

    def rank(row: StoredSpan) -> tuple[int, int, int]:
        return completeness(row.span.start_ns, row.span.duration_ns)

    # Among equally complete copies, the latest wins. The resource is that of the
    # earliest, as when ingestion drops a copy that differs only in its resource.
    best, *others = sorted(copies, key=rank)[::-1]
    spans = [row.span for row in (best, *others)]
    events = _union(
        [span.events for span in spans],
        lambda event: (event.time_ns // NS_PER_US, event.name),
    )
    if len(events) > len(best.span.events):
        events = tuple(sorted(events, key=lambda event: event.time_ns))
    merged = replace(
        best.span,
        parent_span_id=next(filter(None, (span.parent_span_id for span in spans)), b""),
        trace_state=next(filter(None, (span.trace_state for span in spans)), ""),
        name=next(filter(None, (span.name for span in spans)), ""),
        status=next((s.status for s in spans if s.status.code), best.span.status),
        attributes=_union([span.attributes for span in spans], lambda pair: pair[0]),
        events=events,
        links=_union(
            [span.links for span in spans], lambda link: (link.trace_id, link.span_id)
        ),
    )
    return replace(max(copies, key=rank), span=merged)


def _union(
    copies: Sequence[tuple[_Item, ...]], key: Callable[[_Item], Hashable]
) -> tuple[_Item, ...]:
    """Return the items of each copy whose keys occur in no earlier copy."""
    items: list[_Item] = []
    seen: set[Hashable] = set()
    for copy in copies:
        items += (item for item in copy if key(item) not in seen)
        seen.update(map(key, copy))
    return tuple(items)
