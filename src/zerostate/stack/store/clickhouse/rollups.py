"""Span metrics and service graph edges, from rollups and the remaining spans.

A materialised view sees one insert at a time, so it can neither pair the spans of a call
nor recognise a copy. Instead, a view counts the inserts per minute, and the minutes that
have changed are aggregated again. A refresh is idempotent.
"""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from time import monotonic
from typing import Any, Final

from zerostate.stack.store.aggregates.call_metrics import EdgePart
from zerostate.stack.store.aggregates.span_metrics import (
    MINUTE_NS,
    MetricsQuery,
    OperationMetrics,
)
from zerostate.stack.store.clickhouse import metrics, periods, service_graph
from zerostate.stack.store.clickhouse.client import STATEMENT_TIMEOUT_S, Client
from zerostate.stack.store.clickhouse.copies import copied_minutes_sql, distinct_sql
from zerostate.stack.store.clickhouse.intervals import (
    Intervals,
    around,
    clipped,
    merge_intervals,
    started_during,
    started_in,
    within,
)
from zerostate.stack.store.clickhouse.minutes import (
    Counts,
    Minute,
    Reach,
    Stored,
    batches,
    due,
    minutes_of,
    omitted_rows,
    plan,
    rows_in,
)
from zerostate.stack.store.clickhouse.schema import TRACES, Schema
from zerostate.stack.store.clickhouse.views import (
    MINUTES,
    SERVICE_GRAPH,
    SPAN_METRICS,
    Views,
)
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.queries.backend import MAX_PARENT_GAP_NS, TooManySpansError

MAX_AGGREGATED_SPANS: Final = 20_000_000
"""Spans without a rollup that one query aggregates. More would exceed its timeout."""

_REACH: Final = {
    SPAN_METRICS: Reach(0, 0),
    SERVICE_GRAPH: Reach(1, MAX_PARENT_GAP_NS // MINUTE_NS),
}
_MERGES: Final = {SPAN_METRICS: metrics.MERGES, SERVICE_GRAPH: service_graph.MERGES}
_ALL_MINUTES: Final = 0, 2**63 // MINUTE_NS

_BATCH_PERIODS: Final = 12
"""Hours or days per statement, which bounds server memory."""


@dataclass(frozen=True, slots=True)
class Rollups:
    """The rollup tables. Until `views` are complete, queries aggregate all their spans."""

    client: Client
    schema: Schema
    views: Views
    deadline_s: float = math.inf

    def operation_metrics(self, query: MetricsQuery) -> tuple[OperationMetrics, ...]:
        if query.starts_ns is not None:
            return self._partial_metrics(query, query.starts_ns)
        raw, _, stored = self._plan(SPAN_METRICS, query, 0)
        rows = []
        if stored:
            where = metrics.of_service(query, "series.1.1")
            key = metrics.SERVICE_KEY if query.merges_operations else "series.1"
            rows += self._stored(SPAN_METRICS, query, stored, where, key)
        if raw:
            where = f"{started_in(raw)} AND {metrics.of_service(query, 'ServiceName')}"
            copied = around(self._copied(raw, self.deadline_s))
            spans = distinct_sql(metrics.PROJECTION, self._spans, where, copied)
            rows += self._rows(metrics.metrics_sql(spans, metrics.step_sql(query)))
        return metrics.parse_metrics(rows, query)

    def edge_parts(self, query: MetricsQuery) -> Iterator[EdgePart]:
        if query.starts_ns is not None:
            return self._partial_edges(query.first_minute, query.starts_ns)
        raw, read, stored = self._plan(SERVICE_GRAPH, query, query.apart_minutes)
        rows = []
        if stored:
            rows += self._stored(SERVICE_GRAPH, query, stored)
        if raw:
            spans = f"{self._spans} WHERE {started_in(read)}"
            rows += self._rows(
                service_graph.calls_sql(spans, raw, metrics.step_sql(query))
            )
        return service_graph.parse_calls(rows)

    def _partial_metrics(
        self, query: MetricsQuery, starts_ns: range
    ) -> tuple[OperationMetrics, ...]:
        """Aggregate the spans of a part of one minute."""
        where = f"{started_during(starts_ns)} AND {metrics.of_service(query, 'ServiceName')}"
        spans = distinct_sql(
            metrics.PROJECTION, self._spans, where, around([query.first_minute])
        )
        rows = self._rows(metrics.metrics_sql(spans, metrics.step_sql(query)))
        return metrics.parse_metrics(rows, query)

    def _partial_edges(self, number: int, starts_ns: range) -> Iterator[EdgePart]:
        """Aggregate the calls of a part of one minute."""
        spans = self._whole_traces([number], self.deadline_s)
        minute = f"toInt64(if({started_during(starts_ns)}, {number}, -1))"
        calls = service_graph.calls_sql(spans, around([number]), "minute", minute)
        return service_graph.parse_calls(self._rows(calls))

    def copied_minutes(self, first: int, last: int) -> Intervals:
        """Return intervals that cover the minutes in a range that have copies of a span.

        Minutes without a rollup are skipped if they exceed `MAX_AGGREGATED_SPANS`.
        """
        known: list[int] = []
        if self.views.are_complete:
            minutes, now_s = self._minutes(SPAN_METRICS, first, last)
            known = [m.number for m in minutes if m.stored and m.stored.has_copies]
            raw, _ = plan(minutes, first, last, _REACH[SPAN_METRICS], now_s)
            count = rows_in(minutes, raw)
        else:
            raw = [(first, last)]
            count = self._count(raw)
        if count > MAX_AGGREGATED_SPANS:
            report_omission(
                "copies", "spans without a rollup were not checked for copies"
            )
        elif count > 1:
            known += self._copied(raw, self.deadline_s)
        return around(known)

    def refresh(self, *, is_forced: bool = False) -> Iterator[None]:
        """Aggregate the minutes, hours and days that are due, yielding after each batch.

        `is_forced` selects all changed minutes, even if they still receive spans.
        """
        pending, known = [], {}
        for table, reach in _REACH.items():
            minutes, now_s = known[table] = self._minutes(table, *_ALL_MINUTES)
            changed = [minute for minute in minutes if not minute.is_exact]
            selected = changed if is_forced else due(minutes, now_s, reach)
            pending += [
                (rank, table, batch, now_s)
                for rank, batch in enumerate(batches(selected))
            ]
        for _, table, batch, now_s in sorted(pending, key=lambda item: item[0]):
            self._refresh(table, batch, now_s)
            yield
        for table in _REACH:
            if is_forced:
                # Otherwise the minutes that were just refreshed wait for the next call.
                known[table] = self._minutes(table, *_ALL_MINUTES)
            yield from self._merge(table, *known[table], is_forced=is_forced)

    def _merge(
        self, table: str, minutes: Sequence[Minute], now_s: int, *, is_forced: bool
    ) -> Iterator[None]:
        name, states = self.schema.table(table), self._states(table)
        for length in periods.LENGTHS_MINUTES:
            selected = [
                period
                for period, group in periods.outdated(minutes, states, length).items()
                if is_forced or periods.is_settled(period, group, _REACH[table], now_s)
            ]
            for offset in reversed(range(0, len(selected), _BATCH_PERIODS)):
                batch = selected[offset : offset + _BATCH_PERIODS]
                self.client.run(periods.merge_sql(name, batch, _MERGES[table]))
                yield

    def _states(self, table: str) -> dict[int, periods.State]:
        rows = self._rows(f"""
SELECT Minute, max((Version, FarRows)) FROM {self.schema.table(table)}
WHERE Minute >= {periods.KEY_FACTOR} GROUP BY Minute
""")  # noqa: S608  # our own names
        return dict(rows)

    def _refresh(self, table: str, batch: Sequence[Minute], now_s: int) -> None:
        deadline_s = monotonic() + STATEMENT_TIMEOUT_S
        minutes = around(minute.number for minute in batch)
        copied: set[int] = set()
        if table == SPAN_METRICS:
            copied = self._copied(minutes, deadline_s)
            spans = distinct_sql(
                metrics.PROJECTION, self._spans, started_in(minutes), around(copied)
            )
            series = metrics.metrics_sql(spans, "minute")
        else:
            spans = self._whole_traces([each.number for each in batch], deadline_s)
            series = service_graph.calls_sql(spans, minutes, "minute")
        states = [
            (
                minute.number,
                max(now_s, minute.stored.version + 1 if minute.stored else 0),
                *minute.counts,
                int(minute.number in copied),
            )
            for minute in batch
        ]
        # The outer join also records the minutes that have no series.
        self.client.run(f"""
INSERT INTO {self.schema.table(table)}
SELECT number, state.2, state.3, state.4, state.5, state.6, all_series
FROM (SELECT arrayJoin({states}) AS state, toInt64(state.1) AS number) AS states
LEFT JOIN (
    SELECT point, groupArray((key, sums)) AS all_series FROM ({series}) GROUP BY point
) AS aggregated ON number = point
""")  # noqa: S608  # our own names

    def _whole_traces(self, numbers: Sequence[int], deadline_s: float) -> str:
        """Return a FROM clause for the spans of the traces that have a span in some minutes."""
        # ClickHouse does not move GLOBAL IN to PREWHERE.
        operator = "GLOBAL IN" if self.schema.is_distributed else "IN"
        of_traces = (
            f"cityHash64(TraceId) {operator} (SELECT cityHash64(TraceId) "  # noqa: S608  # our names
            f"FROM {self._spans} WHERE {started_in(around(numbers))})"
        )
        reach = started_in(around(numbers, _REACH[SERVICE_GRAPH].far))
        rows = self.client.rows(
            f"SELECT DISTINCT {metrics.MINUTE} FROM {self._spans} "  # noqa: S608  # our names
            f"WHERE {reach} AND {of_traces}",
            deadline_s,
        )
        read = around(minute for (minute,) in rows)
        return f"{self._spans} WHERE {started_in(read)} AND {of_traces}"

    def _plan(
        self, table: str, query: MetricsQuery, margin: int
    ) -> tuple[Intervals, Intervals, str]:
        """Return the result of `minutes.plan`, and a condition for the rollups of the rest.

        The condition is empty if rollups cannot be used.

        Raises:
            TooManySpansError: Too many spans have no rollup.
        """
        first, last, reach = query.first_minute, query.last_minute, _REACH[table]
        if first > last:
            return [], [], ""
        stored = ""
        if self.views.are_complete and margin <= reach.far:
            minutes, now_s = self._minutes(table, first, last)
            raw, read = plan(minutes, first, last, reach, now_s)
            stored = self._covering(table, query, minutes, raw)
            count = rows_in(minutes, read)
            if omitted := omitted_rows(minutes, first, last, raw):
                report_omission(
                    "rollup lag",
                    f"{omitted:,} recent or late span(s) are not aggregated yet",
                )
            remedy = "retry when the rollups have caught up"
        else:
            raw, read = [(first, last)], [(first - margin, last + margin)]
            count = self._count(read)
            remedy = "create the materialised views"
        if count > MAX_AGGREGATED_SPANS:
            raise TooManySpansError(
                f"the query would aggregate more than {MAX_AGGREGATED_SPANS:,} spans "
                f"in ClickHouse; narrow the time range, or {remedy}"
            )
        return raw if count else [], clipped(read, *_ALL_MINUTES), stored

    def _covering(
        self, table: str, query: MetricsQuery, minutes: Sequence[Minute], raw: Intervals
    ) -> str:
        """Return a condition for the fewest rows that cover a range, except for `raw`."""
        first, last = query.first_minute, min(query.last_minute, _ALL_MINUTES[1])
        merged = []
        if (query.step_minutes or last + 1 - first) >= periods.LENGTHS_MINUTES[0]:
            merged = periods.usable(minutes, self._states(table), query, raw)
        covered = [*raw, *((period.first, period.last) for period in merged)]
        is_covered = within("Minute", merge_intervals(covered, len(covered)))
        condition = f"Minute BETWEEN {first} AND {last} AND NOT {is_covered}"
        if merged:
            condition += f" OR Minute IN {[period.key for period in merged]}"
        return condition

    def _minutes(self, table: str, first: int, last: int) -> tuple[list[Minute], int]:
        """Return the minutes with spans in and around a range, and the server's time."""
        reach = _REACH[table]
        log = self._rows(f"""
SELECT Minute, sum(Rows), toUnixTimestamp(max(Changed)), toUnixTimestamp(now())
FROM {self.schema.table(MINUTES)}
WHERE Minute BETWEEN {first - reach.far} AND {last + reach.far}
GROUP BY Minute ORDER BY Minute
""")  # noqa: S608  # our own names
        if not log:
            return [], 0
        rows = self._rows(f"""
SELECT Minute, max((Version, Rows, NearRows, FarRows, HasCopies))
FROM {self.schema.table(table)} WHERE Minute BETWEEN {first} AND {last} GROUP BY Minute
""")  # noqa: S608  # our own names
        stored = {
            minute: Stored(version, Counts(*counts), bool(has_copies))
            for minute, (version, *counts, has_copies) in rows
        }
        return minutes_of([row[:3] for row in log], stored, reach), log[0][3]

    def _stored(
        self,
        table: str,
        query: MetricsQuery,
        stored: str,
        where: str = "true",
        key: str = "series.1",
    ) -> list[tuple[Any, ...]]:
        return self._rows(f"""
SELECT {metrics.step_sql(query)} AS point, {key} AS key, ({_MERGES[table]})
FROM (
    SELECT Minute % {periods.KEY_FACTOR} AS minute, Series
    FROM {self.schema.table(table)} FINAL WHERE {stored}
) ARRAY JOIN Series AS series
WHERE {where} GROUP BY point, key
""")  # noqa: S608  # our own names, and conditions that sqlglot has written

    def _copied(self, minutes: Intervals, deadline_s: float) -> set[int]:
        rows = self.client.rows(copied_minutes_sql(self._spans, minutes), deadline_s)
        return {minute for (minute,) in rows}

    def _count(self, minutes: Intervals) -> int:
        """Count the spans in `minutes`, stopping once they exceed the limit."""
        [(count,)] = self._rows(
            f"SELECT count() FROM (SELECT 1 FROM {self._spans} "  # noqa: S608  # our names
            f"WHERE {started_in(minutes)} LIMIT {MAX_AGGREGATED_SPANS + 1})"
        )
        return int(count)

    @property
    def _spans(self) -> str:
        return self.schema.table(TRACES)

    def _rows(self, query: str) -> list[tuple[Any, ...]]:
        return self.client.rows(query, self.deadline_s)
