"""The shapes of the exceptions in log segments."""

from collections.abc import Sequence
from time import monotonic
from typing import Final
from weakref import ref

import pyarrow as pa
from sqlglot import exp, select

from zerostate.stack.store.aggregates.exception_shapes import RESOURCE_KEYS, SCHEMA
from zerostate.stack.store.model.logs import LogQuery
from zerostate.stack.store.queries.backend import SPANS
from zerostate.stack.store.queries.error_text import (
    exception_columns,
    json_member,
    json_text,
)
from zerostate.stack.store.queries.expressions import substitute
from zerostate.stack.store.segments.format.columns import LOG_READINGS
from zerostate.stack.store.segments.format.log_table import lacks_readings
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.logs.log_columns import (
    SEVERITY,
    SPAN_ID,
    TRACE_ID,
    groups_with_columns,
    with_columns,
)
from zerostate.stack.store.segments.logs.log_search import LogConditions, LogSnapshot
from zerostate.stack.store.segments.read.id_conditions import trace_id_in
from zerostate.stack.store.segments.read.partial_cache import PartialCache

CACHE_BYTES: Final = 16 * 10**6
"""Enough for 130,000 records."""

_FIELDS: Final = ("type", "message", "stacktrace")
_STORED: Final = (
    *("time_ns", "trace_id", "span_id", "service", "severity", "severity_text"),
    *LOG_READINGS.names,
    "body",
    *("resource", "scope", "attributes", *(f"exception.{name}:s" for name in _FIELDS)),
)


def list_exceptions(
    snapshot: LogSnapshot, query: LogQuery, cache: PartialCache
) -> pa.Table:
    """Implement `ExceptionShapes`. Each segment is scanned once while it is in `cache`."""
    deadline_s = monotonic() + query.timeout_s
    segments = filter(LogConditions(query).may_match, snapshot.segments)
    parts, count = [SCHEMA.empty_table()], 0
    for segment in sorted(segments, key=lambda each: -each.last_start_ns):
        if count >= query.limit:
            break
        if entry := cache.get(ref(segment)):
            table = entry[1]
        else:
            table = _scan(
                snapshot, with_columns(snapshot.engine, segment, deadline_s), deadline_s
            )
            cache.put(ref(segment), [segment], table, table.nbytes)
        times_ns = table["time_ns"].to_numpy()
        parts.append(
            table.filter((times_ns >= query.start_ns) & (times_ns <= query.end_ns))
        )
        count += len(parts[-1])
    return pa.concat_tables(parts).sort_by([("time_ns", "descending")])[: query.limit]


def traces_with_exceptions(
    snapshot: LogSnapshot, trace_ids: Sequence[bytes]
) -> set[bytes]:
    """Implement `ExceptionLookup`."""
    query = LogQuery(has_exception=True)
    conditions = LogConditions(query)
    traces = trace_fingerprints(trace_ids)
    segments = [
        segment
        for segment in filter(conditions.may_match, snapshot.segments)
        if segment.may_share_traces(traces) or lacks_readings(segment)
    ]
    deadline_s = monotonic() + query.timeout_s
    in_traces = substitute(trace_id_in(trace_ids), {exp.column("trace_id"): TRACE_ID})
    return {
        trace_id
        for group in groups_with_columns(snapshot.engine, segments, deadline_s)
        for (trace_id,) in snapshot.engine.rows(
            group,
            exp.and_(in_traces, conditions.over(group)),
            select(TRACE_ID.copy()).distinct().from_(SPANS),
            deadline_s,
        )
    }


def _attribute(key: str) -> str:
    """Return the SQL for a string attribute, whether or not it has a dedicated column."""
    return f"""coalesce("{key}:s", {json_text("attributes", key)}, '')"""


def _scan(snapshot: LogSnapshot, segment: Segment, deadline_s: float) -> pa.Table:
    origin = ", ".join(json_member("resource", key) for key in RESOURCE_KEYS)
    hashes = exception_columns(
        "duckdb", f"service, scope, {origin}", _attribute, "body"
    )
    statement = (
        select(
            exp.Var(
                this=f"time_ns, coalesce({TRACE_ID}, ''::BLOB), coalesce({SPAN_ID}, ''::BLOB), "
                f"CAST(service AS TEXT), {SEVERITY}, {hashes}"
            )
        )
        .from_("logged")
        # The engine reads the columns that the tree names.
        .with_(
            "logged",
            as_=select(*(exp.column(name, quoted=True) for name in _STORED)).from_(
                SPANS
            ),
        )
    )
    condition = LogConditions(LogQuery(has_exception=True)).over([segment])
    table = snapshot.engine.table([segment], condition, statement, deadline_s, {})
    return table.rename_columns(SCHEMA.names).cast(SCHEMA)
