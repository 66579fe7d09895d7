"""The values of some attributes in all traces that have a matching span."""

from collections.abc import Sequence
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp, parse_one, select

from zerostate.stack.store.capabilities.analysis import (
    MAX_VALUE_ROWS,
    SpanRange,
    TraceValues,
    values_schema,
)
from zerostate.stack.store.queries.backend import SPANS, BackendSnapshot
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.planner import select_in_range
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Filter,
    Scope,
    Type,
    is_span_level,
)
from zerostate.trace_analysis.reading.query_text import has_any
from zerostate.units import NS_PER_S

_MARGIN_NS: Final = 300 * NS_PER_S
"""How long before or after the range the other spans of a trace are sought."""

_MAX_NAMED_TRACES: Final = 2_000
"""For more traces, a statement with their ids is slower than reading the whole range."""

_COUNTS: Final = parse_one(
    f"""
    SELECT trace_id, count(DISTINCT span_id),
        count(DISTINCT CASE WHEN is_marked THEN span_id END)
    FROM {SPANS} GROUP BY trace_id""",  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)


def find_trace_values(
    snapshot: BackendSnapshot,
    spans: SpanRange,
    marked: Expression | None,
    keys: Sequence[str],
) -> TraceValues:
    """Implement `Analysis.trace_values`."""
    condition, first_ns, last_ns = spans
    found = select_in_range(
        snapshot,
        Filter(condition),
        first_ns,
        last_ns,
        of_traces=not is_span_level(marked),
    )
    columns = {"is_marked": Column(marked, Type.BOOLEAN)}
    counts = found.rows(_COUNTS.limit(MAX_VALUE_ROWS), columns)
    if not counts:
        return TraceValues((), values_schema(keys).empty_table(), is_complete=True)
    trace_ids = [each[0] for each in counts]
    range_ns = max(0, first_ns - _MARGIN_NS), last_ns + _MARGIN_NS
    values = _values(snapshot, range_ns, trace_ids, keys)
    is_complete = max(len(counts), len(values)) < MAX_VALUE_ROWS
    is_own = pc.is_in(values["trace_id"], pa.array(trace_ids, pa.binary()))
    return TraceValues(counts, values.filter(is_own), is_complete)


def _values(
    snapshot: BackendSnapshot,
    range_ns: tuple[int, int],
    trace_ids: Sequence[bytes],
    keys: Sequence[str],
) -> pa.Table:
    """Return the values of the traces, and possibly of others."""
    found = snapshot.select_range(*range_ns, condition_of(has_any(*keys)))
    if len(trace_ids) <= _MAX_NAMED_TRACES:
        found = found.narrowed(*range_ns, trace_ids)
    columns, texts = {}, {}
    for at, key in enumerate(keys):
        attribute = Attribute(Scope.SPAN, key)
        for name, kind in (("text", Type.STRING), ("number", Type.NUMBER)):
            columns[f"{name}{at}"] = Column(
                attribute, kind, is_label=True, is_single=True
            )
        texts[f"value{at}"] = f"coalesce(text{at}, CAST(number{at} AS TEXT))"
    # Copies of baggage put an id on every span, and one of each service is enough.
    statement = (
        select("trace_id", "min(start_ns) AS first_ns", "service")
        .select(*(f"{sql} AS {name}" for name, sql in texts.items()))
        .from_(SPANS)
        .group_by("trace_id", "service", *texts)
        .limit(MAX_VALUE_ROWS)
    )
    schema = values_schema(keys)
    names = ["trace_id", "first_ns", "service", *texts]
    table = found.table(
        statement, columns, pa.schema(zip(names, schema.types, strict=True))
    )
    return table.rename_columns(schema.names)
