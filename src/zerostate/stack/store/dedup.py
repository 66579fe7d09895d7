"""Spans that were stored more than once."""

from collections.abc import Iterable, Sequence

from zerostate.stack.store.records import StoredSpan
from zerostate.units import NS_PER_US


def each_once(spans: Iterable[StoredSpan]) -> list[StoredSpan]:
    """Return each span of a trace once, as the copy whose start is the most precise.

    A trace that comes back in Jaeger's JSON has lost what is below a microsecond.
    """
    given = list(spans)
    keys = [(one.span.span_id, one.span.kind, one.span.start_ns) for one in given]
    return [given[place] for place in places_once(keys)]


def places_once(spans: Sequence[tuple[bytes, int, int]]) -> list[int]:
    """Return where the spans are that `each_once` returns.

    Args:
        spans: The id of each, its kind and its start.
    """
    found: dict[tuple[bytes, int, int], int] = {}
    for place, (span_id, kind, start_ns) in enumerate(spans):
        key = span_id, kind, start_ns // NS_PER_US
        if start_ns > spans[found.setdefault(key, place)][2]:
            found[key] = place
    return list(found.values())
