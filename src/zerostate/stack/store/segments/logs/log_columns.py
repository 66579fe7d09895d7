"""DuckDB's expressions for the `reading_of` stored log records."""

from collections.abc import Iterator, Sequence
from dataclasses import replace
from time import monotonic
from typing import Final

from sqlglot import exp, parse_one

from zerostate.errors import QueryDeadlineError, StoreCorruptError
from zerostate.stack.store.model.log_severity import severity_sql
from zerostate.stack.store.segments.engine import Engine, UnreadableError
from zerostate.stack.store.segments.format.log_readings import with_readings
from zerostate.stack.store.segments.format.log_table import lacks_readings
from zerostate.stack.store.segments.format.parquet import from_parquet
from zerostate.stack.store.segments.format.reindex import reindex_logs
from zerostate.stack.store.segments.format.segment import Segment

TRACE_ID: Final = parse_one("coalesce(trace_id, field_trace_id)")
SPAN_ID: Final = parse_one(
    "CASE WHEN field_trace_id IS NULL THEN span_id ELSE field_span_id END"
)

_SEVERITY_COLUMNS: Final = ("severity", "severity_text", "field_severity")

# Copying and rendering a syntax tree of this size would take longer than most queries.
# The columns are not rendered: the engine reads those that the tree names.
SEVERITY: Final = exp.Var(
    this=f"({severity_sql(*_SEVERITY_COLUMNS)})",
    expressions=list(map(exp.column, _SEVERITY_COLUMNS)),
)


def with_columns(engine: Engine, segment: Segment, deadline_s: float) -> Segment:
    """Return a segment that has these columns. One of an earlier format is read into memory."""
    if not lacks_readings(segment):
        return segment
    if monotonic() > deadline_s:
        raise QueryDeadlineError("query timed out")
    try:
        table = from_parquet(engine.files.read(segment))
    except StoreCorruptError as error:
        raise UnreadableError(str(error), [segment]) from error
    return replace(reindex_logs(with_readings(table)), stored_ns=segment.stored_ns)


def groups_with_columns(
    engine: Engine, segments: Sequence[Segment], deadline_s: float
) -> Iterator[list[Segment]]:
    """Divide segments among queries, so that only one of an earlier format is in memory."""
    if current := [each for each in segments if not lacks_readings(each)]:
        yield current
    for segment in filter(lacks_readings, segments):
        yield [with_columns(engine, segment, deadline_s)]
