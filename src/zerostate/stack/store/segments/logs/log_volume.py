"""Histograms of log volume by time and severity."""

from time import monotonic

from sqlglot import select

from zerostate.stack.store.model.logs import LogQuery, LogVolume
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.logs.log_search import LogConditions, LogSnapshot
from zerostate.stack.store.segments.logs.structured_logs import severity_of


def log_volume(snapshot: LogSnapshot, query: LogQuery, step_ns: int) -> LogVolume:
    conditions = LogConditions(query)
    deadline_s = monotonic() + query.timeout_s
    segments = conditions.prune(snapshot.engine, snapshot.segments, deadline_s)
    counts: LogVolume = {}
    if segments:
        statement = (
            select(
                f"(time_ns - {query.start_ns}) // {step_ns} AS step",
                ((severity_of(segments) + 3) // 4).as_("level"),
                "count(*)",
                dialect="duckdb",
            )
            .from_(SPANS)
            .group_by("step", "level")
        )
        rows = snapshot.engine.rows(
            segments, conditions.over(segments), statement, deadline_s
        )
        for step, level, count in rows:
            counts.setdefault(level, {})[step] = count
    return counts
