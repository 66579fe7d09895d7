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


def cut_query(query: MetricsQuery, minutes: range) -> Iterator[MetricsQuery]:
    """Yield the queries for some minutes of a query, each of whose steps lies within one of its own."""
    aligned = minutes.stop
    if query.step_minutes and query.step_of(minutes.start) != minutes.start:
        aligned = min(query.step_of(minutes.start) + query.step_minutes, aligned)
    for first, end in ((minutes.start, aligned), (aligned, minutes.stop)):
        starts_ns = query.starts_ns
        if starts_ns is not None:
            starts_ns = range(
                max(starts_ns.start, first * MINUTE_NS),
                min(starts_ns.stop, end * MINUTE_NS),
            )
        if first < end:
            yield replace(
                query, first_minute=first, last_minute=end - 1, starts_ns=starts_ns
            )


def merged_metrics(
    fetch: Callable[[MetricsQuery], Iterable[OperationMetrics]], query: MetricsQuery
) -> tuple[OperationMetrics, ...]:
    """Return the rows of a query, given those of each result of `split_query`."""
    if query.starts_ns is None:
        return tuple(fetch(query))
    return in_steps_of(query, (row for e in split_query(query) for row in fetch(e)))


def in_steps_of(
    query: MetricsQuery, parts: Iterable[OperationMetrics]
) -> tuple[OperationMetrics, ...]:
    """Add up the rows of parts of a query in its steps."""
    groups = defaultdict[Hashable, list[OperationMetrics]](list)
    for row in parts:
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
