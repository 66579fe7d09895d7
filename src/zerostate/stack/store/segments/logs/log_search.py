"""The search for the newest log records, or the oldest, that meet a query."""

import heapq
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final, TypeAlias, final

from sqlglot import exp, select

from zerostate.errors import QueryDeadlineError
from zerostate.stack.patterns import escape
from zerostate.stack.store.logs import LogPage, LogQuery, StoredLog
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment import Segment, trace_numbers
from zerostate.stack.store.segments.logs.stored_logs import stored_logs
from zerostate.stack.store.segments.read.tag_filter import SoughtTag

_GROWTH: Final = 4
"""How many times as many segments are asked together each time."""

_READING_S: Final = 10.0
"""How long the records that were found may take to be read, when time was up."""

_TIME: Final = exp.column("time_ns")
_TIE: Final = "tie"
"""The column that orders records of one time. Where they are stored does not change it."""

_TIE_OF: Final = exp.func(
    "hash",
    *map(exp.column, ("trace_id", "span_id", "severity", "observed_ns", "body")),
    dialect="duckdb",
)

_Found: TypeAlias = tuple[tuple[int, int], StoredLog]
"""A record behind what it is sorted by: its time, negative for the newest first, and tie."""


@final
class LogConditions:
    """Those of one query, as SQL over segments.

    It may let through records whose attributes do not fit: `meets` has the last word.
    """

    def __init__(self, query: LogQuery) -> None:
        self._query = query
        self._tags = list(map(SoughtTag, query.tags))
        self._trace = trace_numbers([query.trace_id] if query.trace_id else [])

    def may_match(self, segment: Segment) -> bool:
        """Return whether a record of `segment` may meet them, by what is known of it."""
        query = self._query
        return (
            segment.last_start_ns >= query.start_ns
            and segment.first_start_ns <= query.end_ns
            and bool(segment.holds(self._trace).all())
            and self._may_say(segment)
            and all(one.may_occur(segment) for one in self._tags)
        )

    def _may_say(self, segment: Segment) -> bool:
        query, listing = self._query, segment.labels.operations
        # Of each service there is one severity at least, not each.
        lowest = query.severity_min if listing.is_complete else 0
        return any(
            query.service in (None, service) and (not lowest or one.kind >= lowest)
            for service, one in listing.values
        )

    def over(self, segments: Sequence[Segment]) -> exp.Expr:
        """Return the condition for records of `segments` that meet them."""
        query = self._query
        found: list[exp.Expr] = [
            _TIME.copy().between(exp.convert(query.start_ns), exp.convert(query.end_ns))
        ]
        if query.service is not None:
            found.append(exp.column("service").eq(query.service))
        if query.severity_min:
            found.append(exp.column("severity") >= query.severity_min)
        for name, value in (("trace_id", query.trace_id), ("span_id", query.span_id)):
            if value:
                text = exp.convert(value.hex())
                found.append(
                    exp.column(name).eq(exp.func("unhex", text, dialect="duckdb"))
                )
        # A third faster than to change the case of each body.
        found += [
            exp.Anonymous(
                this="regexp_matches",
                expressions=[
                    exp.column("body"),
                    exp.convert(escape(word)),
                    exp.convert("i"),
                ],
            )
            for word in query.words
        ]
        found += [one.condition(segments) for one in self._tags]
        return exp.and_(*found)

    def meets(self, found: StoredLog) -> bool:
        """Return whether a record has the attributes that are asked for."""
        return all(
            one.accepts_any(found.record.attributes)
            or one.accepts_any(found.origin.resource.attributes)
            or one.accepts_any(found.origin.scope.attributes)
            for one in self._query.tags
        )


@dataclass(frozen=True, slots=True)
class LogSnapshot:
    """Segments of log records that do not change, and what reads them."""

    engine: Engine
    segments: tuple[Segment, ...]


@final
class LogSearch:
    """Finds the first records in the order asked for without looking at all.

    At first only times are read, of as many segments as it takes; then the records of
    these times.
    """

    def __init__(self, stored: LogSnapshot, query: LogQuery) -> None:
        self._engine = stored.engine
        self._query = query
        self._deadline_s = monotonic() + query.timeout_s
        self._conditions = LogConditions(query)
        self._sign = 1 if query.oldest_first else -1
        self._segments = sorted(
            filter(self._conditions.may_match, stored.segments), key=self._first_key
        )
        self._is_partial = False

    def run(self) -> LogPage:
        """Return the page."""
        after, limit = self._query.after, self._query.limit
        logs: list[StoredLog] = []
        while True:
            skip = after[1] if after else 0
            # One more than the page holds tells whether there is another.
            wanted = skip + limit + 1
            found = self._records(after, wanted)
            has_more = len(found) == wanted
            for key, one in found[skip : wanted - has_more]:
                time_ns = key[0] * self._sign
                is_same = after is not None and after[0] == time_ns
                after = time_ns, after[1] + 1 if after and is_same else 1
                if self._conditions.meets(one):
                    logs.append(one)
                if len(logs) == limit:
                    return LogPage(tuple(logs), after, self._is_partial)
            if not has_more:
                return LogPage(tuple(logs), None, self._is_partial)

    def _records(self, after: tuple[int, int] | None, wanted: int) -> list[_Found]:
        """Return the first records from the time where the page before this one ended on."""
        beyond: exp.Expr = exp.true()
        if after is not None:
            first = exp.convert(after[0])
            beyond = first <= _TIME if self._sign > 0 else first >= _TIME
        times = self._times(beyond, wanted)
        if not times:
            return []
        earliest, latest = sorted((times[0], times[-1]))
        found: list[_Found] = []
        for one in self._segments:
            if any(one.first_start_ns <= at <= one.last_start_ns for at in times):
                condition = exp.and_(
                    self._conditions.over([one]),
                    beyond,
                    _TIME.copy().between(exp.convert(earliest), exp.convert(latest)),
                )
                found += self._whole(one, condition, wanted)
        return heapq.nsmallest(wanted, found, key=_key)

    def _times(self, beyond: exp.Expr, wanted: int) -> list[int]:
        """Return the times of the first records, in their order."""
        direction = "" if self._sign > 0 else " DESC"
        question = (
            select("time_ns").from_(SPANS).order_by(f"time_ns{direction}").limit(wanted)
        )
        times: list[int] = []
        try:
            for group, rest in _groups(self._segments):
                condition = exp.and_(self._conditions.over(group), beyond)
                rows = self._engine.rows(group, condition, question, self._deadline_s)
                times = sorted(
                    [*times, *(time_ns for (time_ns,) in rows)],
                    reverse=self._sign < 0,
                )[:wanted]
                if (
                    len(times) == wanted
                    and rest
                    and times[-1] * self._sign < self._first_key(rest[0])
                ):
                    break
        except QueryDeadlineError:
            self._is_partial = True
        return times

    def _whole(
        self, segment: Segment, condition: exp.Expr, wanted: int
    ) -> Iterator[_Found]:
        direction = "" if self._sign > 0 else " DESC"
        names, rows = self._engine.whole(
            segment,
            condition,
            max(self._deadline_s, monotonic() + _READING_S),
            {_TIE: _TIE_OF},
            first=f"ORDER BY time_ns{direction}, {_TIE} LIMIT {wanted}",
        )
        for row, one in zip(rows, stored_logs(names[:-1], rows), strict=True):
            yield (one.record.time_ns * self._sign, row[-1]), one

    def _first_key(self, segment: Segment) -> int:
        """Return the least that a record of `segment` can be sorted by."""
        return segment.first_start_ns if self._sign > 0 else -segment.last_start_ns


def _groups(
    segments: Sequence[Segment],
) -> Iterator[tuple[Sequence[Segment], Sequence[Segment]]]:
    """Yield segments in growing groups, and those that are left."""
    size = 1
    while segments:
        group, segments = segments[:size], segments[size:]
        yield group, segments
        size *= _GROWTH


def _key(found: _Found) -> tuple[Any, ...]:
    return found[0]
