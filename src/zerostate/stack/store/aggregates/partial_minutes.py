"""The division of a range into whole minutes, which have rollups, and parts of minutes."""

from collections import defaultdict
from collections.abc import Callable, Hashable, Iterable, Iterator
from dataclasses import replace

from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    Durations,
    MetricsQuery,
    OperationMetrics,
    minutes_of,
    sorted_metrics,
)


def partial_minutes(starts_ns: range | None) -> dict[int, range]:
    """Return the minutes that a range covers only in part, and those parts."""
    if not starts_ns:
        return {}
    minutes = minutes_of(starts_ns.start, starts_ns.stop)
    parts = {}
    for minute in (minutes[0], minutes[-1]):
        first_ns = max(starts_ns.start, minute * MINUTE_NS)
        end_ns = min(starts_ns.stop, (minute + 1) * MINUTE_NS)
        if end_ns - first_ns < MINUTE_NS:
            parts[minute] = range(first_ns, end_ns)
    return parts


def split_query(query: MetricsQuery) -> Iterator[MetricsQuery]:
    """Yield queries for whole minutes, and queries with `starts_ns` for a part of one minute.

    Each of their steps lies within one step of `query`.
    """
    parts = partial_minutes(query.starts_ns)
    for minute, starts_ns in parts.items():
        yield replace(
            query, first_minute=minute, last_minute=minute, starts_ns=starts_ns
        )
    first = query.first_minute + (query.first_minute in parts)
    end = query.last_minute + 1 - (query.last_minute in parts)
    aligned = first
    if query.step_minutes and query.step_of(first) != first:
        aligned = min(query.first_minute + query.step_minutes, end)
    for start, stop in ((first, aligned), (aligned, end)):
        if start < stop:
            yield replace(
                query, first_minute=start, last_minute=stop - 1, starts_ns=None
            )


def merged_metrics(
    fetch: Callable[[MetricsQuery], Iterable[OperationMetrics]], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Return the rows of a query, given those of each result of `split_query`."""
    if query.starts_ns is None:
        return tuple(fetch(query))
    groups = defaultdict[Hashable, list[OperationMetrics]](list)
    for part in split_query(query):
        for row in fetch(part):
            step = query.step_of(row.minute)
            groups[step, row.identity, row.operation, row.kind, row.status].append(row)
    return sorted_metrics(
        replace(
            rows[0],
            minute=query.step_of(rows[0].minute),
            durations=Durations.union(row.durations for row in rows),
            slowest=max(row.slowest for row in rows),
        )
        for rows in groups.values()
    )
