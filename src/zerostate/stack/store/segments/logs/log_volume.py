"""How many log records there are over time, by severity."""

from time import monotonic

from sqlglot import select

from zerostate.stack.store.logs import LogQuery, LogVolume
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.segments.logs.log_search import LogConditions, LogSnapshot


def log_volume(stored: LogSnapshot, query: LogQuery, step_ns: int) -> LogVolume:
    """Return what `LogReader.volume` does."""
    conditions = LogConditions(query)
    segments = tuple(filter(conditions.may_match, stored.segments))
    counts: LogVolume = {}
    if segments:
        question = (
            select(
                f"(time_ns - {query.start_ns}) // {step_ns} AS step",
                "(severity + 3) // 4 AS level",
                "count(*)",
                dialect="duckdb",
            )
            .from_(SPANS)
            .group_by("step", "level")
        )
        rows = stored.engine.rows(
            segments,
            conditions.over(segments),
            question,
            monotonic() + query.timeout_s,
        )
        for step, level, count in rows:
            counts.setdefault(level, {})[step] = count
    return counts
