"""Histograms of log volume by time and severity."""

from time import monotonic

from sqlglot import select

from zerostate.stack.store.model.logs import LogQuery, LogVolume
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.logs.log_columns import SEVERITY
from zerostate.stack.store.segments.logs.log_search import LogConditions, LogSnapshot


def log_volume(snapshot: LogSnapshot, query: LogQuery, step_ns: int) -> LogVolume:
    conditions = LogConditions(query)
    deadline_s = monotonic() + query.timeout_s
    statement = (
        select(
            f"(time_ns - {query.start_ns}) // {step_ns} AS step",
            ((SEVERITY.copy() + 3) // 4).as_("level"),
            "count(*)",
            dialect="duckdb",
        )
        .from_(SPANS)
        .group_by("step", "level")
    )
    counts: LogVolume = {}
    for group in conditions.groups(snapshot.engine, snapshot.segments, deadline_s):
        rows = snapshot.engine.rows(
            group, conditions.over(group), statement, deadline_s
        )
        for step, level, count in rows:
            steps = counts.setdefault(level, {})
            steps[step] = steps.get(step, 0) + count
    return counts
