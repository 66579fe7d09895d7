"""Span outlines of one trace, fetched as one table."""

from collections.abc import Iterator
from typing import Final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp, parse_one

from zerostate.semconv.attributes import REPORTED_CLOCK_OFFSET_NS
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.context.result_memory import reserve
from zerostate.stack.store.model.dedup import MAX_CORRECTION_NS
from zerostate.stack.store.model.outlines import (
    OUTLINE_COLUMNS,
    SpanLabels,
    SpanOutline,
    collapse_outlines,
    outline_table,
    outlines_in,
    separate_outlines,
)
from zerostate.stack.store.model.records import Label
from zerostate.stack.store.queries.backend import (
    SPANS,
    BackendSnapshot,
    TooManySpansError,
    empty_spans_table,
)
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.points import label_columns, pop_label
from zerostate.stack.store.queries.span_ids import colliding_rows, span_ids
from zerostate.stack.traceql.syntax import (
    Attribute,
    Expression,
    Field,
    Scope,
    Type,
)
from zerostate.trace_analysis.reading.service_names import NAMESPACE_KEY

MAX_OUTLINES: Final = 1_000_000
"""Maximum number of outlines per trace: about 500 MB."""

OUTLINE_BYTES: Final = 500
_HUGE_SPANS: Final = 200_000
"""From this size, memory is reserved and caches are evicted before the rest is loaded: the
process would grow faster than it is checked."""

_BATCH_ROWS: Final = 50_000

_HOST_KEYS: Final = ("host.id", "host.ip", "host.name")
"""Resource attributes that identify a host, as in `clock_skew.host_of`."""

_RESOURCE_COLUMNS: Final = {
    key.replace(".", "_"): Column(
        Attribute(Scope.RESOURCE, key), Type.STRING, is_label=True
    )
    for key in (*_HOST_KEYS, NAMESPACE_KEY)
} | {
    "clock_offset": Column(
        Attribute(Scope.RESOURCE, REPORTED_CLOCK_OFFSET_NS), Type.NUMBER
    )
}
_OUTLINE: Final = parse_one(
    f"""
    SELECT span_id AS stored_id, span_id, coalesce(parent_id, '') AS parent_id, kind, start_ns,
        greatest(duration_ns, 0) AS duration_ns, status, service, operation AS name,
        coalesce(nullif(host_id, ''), nullif(host_ip, ''), host_name, '') AS host,
        substring(md5(resource), 1, 16) AS resource,
        coalesce(service_namespace, '') AS namespace,
        CAST(CASE WHEN abs(clock_offset) < {MAX_CORRECTION_NS} THEN clock_offset ELSE 0 END AS BIGINT)
            AS correction_ns
    FROM {SPANS}
    """,  # noqa: S608  # our own names
    dialect="duckdb",
    into=exp.Select,
)
"""Selects `OUTLINE_COLUMNS`, in order."""


def find_outline_table(snapshot: BackendSnapshot, trace_id: bytes) -> pa.Table:
    """Implement `Reader.outline_table`.

    Raises:
        TooManySpansError: The trace has more than `MAX_OUTLINES` spans.
    """
    table = _sorted_table(snapshot, trace_id, {})
    if _has_unique_ids(table):
        return table
    with CPU_LIMITER:
        return outline_table(separate_outlines(outlines_in(table)))


def find_labels(
    snapshot: BackendSnapshot, trace_id: bytes, of: Expression
) -> SpanLabels:
    """Implement `Reader.span_labels`. Raises like `find_outlines`."""
    table = _sorted_table(snapshot, trace_id, _label_columns(of))
    with CPU_LIMITER:
        if not _has_unique_ids(table):
            return SpanLabels.of(outlines_in(table, _labels(table, of)))
        ids = span_ids(table["span_id"]).tobytes()
        table = table.drop_columns(OUTLINE_COLUMNS.names)
        return SpanLabels(ids, list(_labels(table, of)))


def find_outlines(
    snapshot: BackendSnapshot, trace_id: bytes, of: Expression | None
) -> tuple[SpanOutline, ...]:
    """Implement `Reader.outlines`.

    Raises:
        TooManySpansError: The trace has more than `MAX_OUTLINES` spans.
    """
    table, outlines = _sorted_table(snapshot, trace_id, _label_columns(of)), []
    with CPU_LIMITER:
        # In copies, so that the table shrinks as the objects accumulate.
        parts = [
            table.take(np.arange(first, min(first + _BATCH_ROWS, len(table))))
            for first in reversed(range(0, len(table), _BATCH_ROWS))
        ]
        del table
        while parts:
            part = parts.pop()
            outlines += outlines_in(part, None if of is None else _labels(part, of))
        return tuple(outlines)


def _label_columns(of: Expression | None) -> dict[str, Column]:
    if isinstance(of, (Attribute, Field)):
        return label_columns(of, 0)
    return {} if of is None else {"is_met": Column(of, Type.BOOLEAN)}


def _labels(table: pa.Table, of: Expression) -> Iterator[Label]:
    for part in table.select(list(_label_columns(of))).to_batches(_BATCH_ROWS):
        shared: dict[Label, Label] = {}
        for values in zip(*part.to_pydict().values(), strict=True):
            if isinstance(of, (Attribute, Field)):
                label = pop_label(of, list(values))
                yield shared.setdefault(label, label)
            else:
                yield "true" if values[0] else "false"


def _sorted_table(
    snapshot: BackendSnapshot, trace_id: bytes, extra: dict[str, Column]
) -> pa.Table:
    """Return the `OUTLINE_COLUMNS` and the `extra` columns of `Trace.spans`, in order."""
    types = empty_spans_table(extra).select(list(extra)).schema
    schema = pa.schema([*OUTLINE_COLUMNS, *types])
    statement = _OUTLINE.select(*extra) if extra else _OUTLINE
    spans, columns = snapshot.of_traces([trace_id]), _RESOURCE_COLUMNS | extra
    table = spans.table(statement.limit(_HUGE_SPANS), columns, schema)
    reserve(len(table) * OUTLINE_BYTES, clamp=True)
    if len(table) == _HUGE_SPANS:
        del table
        MEMORY.make_room(MAX_OUTLINES * OUTLINE_BYTES)
        limited = statement.limit(MAX_OUTLINES + 1)
        parts = spans.table(limited, columns, schema).to_batches()
        # Copied, because the columns of a received batch can only be freed together.
        copies = (pa.concat_batches([parts.pop(0)]) for _ in range(len(parts)))
        table = pa.Table.from_batches(copies, schema)
    if len(table) > MAX_OUTLINES:
        raise TooManySpansError(
            f"trace has more than {MAX_OUTLINES:,} spans; use a span search instead"
        )
    repeated = colliding_rows(
        np.zeros(len(table), np.int64), span_ids(table["span_id"])
    )
    if len(repeated):
        table = pa.concat_tables([table, _merged(table.take(repeated))])
    # Sorting in DuckDB would take three times the memory.
    order = (
        pc.sort_indices(
            table,
            [
                ("start_ns", "ascending"),
                ("stored_id", "ascending"),
                ("kind", "descending"),
            ],
        )
        .to_numpy()
        .view(np.int64)
    )
    order = order[~np.isin(order, repeated)]
    # One column at a time, so that the table is never held twice.
    arrays = table.columns
    del table
    return pa.table([arrays.pop(0).take(order) for _ in schema], schema=schema)


def _merged(copies: pa.Table) -> pa.Table:
    """Apply `collapse_outlines` to a table. Further columns are those of the best copy."""
    with CPU_LIMITER:
        outlines = collapse_outlines(outlines_in(copies, range(len(copies))))
        merged, best = outline_table(outlines), [span.value for span in outlines]
    rest = copies.drop_columns(OUTLINE_COLUMNS.names).take(best)
    return pa.table([*merged.columns, *rest.columns], schema=copies.schema)


def _has_unique_ids(table: pa.Table) -> bool:
    return bool(np.diff(np.sort(span_ids(table["span_id"]))).all())
