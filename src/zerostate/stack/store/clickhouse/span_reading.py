"""The conversion of selected ClickHouse rows to the `Spans` that analyses read.

The server returns the wanted attributes as two arrays, which are split here. It would need
half a second to plan a statement with one column for each attribute.
"""

from collections.abc import Iterable, Sequence
from functools import cache
from typing import Final, Protocol

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from sqlglot import exp, parse_one

from zerostate.stack.otlp import StatusCode
from zerostate.stack.store.clickhouse.fields import MAPS
from zerostate.stack.store.queries.backend import SPANS, Columns
from zerostate.stack.store.queries.expressions import Column
from zerostate.stack.store.queries.span_facts import (
    SERVER_KEYS,
    SPAN_KEYS,
    Readers,
    attribute_of_fact,
    distinct_rows,
)
from zerostate.stack.store.queries.span_samples import (
    MAX_SAMPLED_SPANS,
    check_sample_size,
    convert,
    joined,
)
from zerostate.stack.traceql.syntax import Field, Intrinsic, Scope, Type
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.origin import ORIGIN_KEYS, Origin
from zerostate.trace_analysis.reading.partial_traces import PARTIAL_PATTERN

_RESOURCE_KEYS: Final = tuple(key for each in ORIGIN_KEYS.values() for key in each)

_EVENT_COLUMNS: Final = {
    key: f"event{number}"
    for number, key in enumerate(SPAN_KEYS)
    if attribute_of_fact(key).scope is Scope.EVENT
}

_COLUMNS: Final[Columns] = {
    "span_weight": Column(Field(Intrinsic.WEIGHT), Type.NUMBER),
    "trace_state": Column(Field(Intrinsic.TRACE_STATE), Type.STRING),
    "status_text": Column(Field(Intrinsic.STATUS_MESSAGE), Type.STRING),
    "scope_name": Column(Field(Intrinsic.INSTRUMENTATION_NAME), Type.STRING),
    **{
        name: Column(attribute_of_fact(key), Type.STRING, is_label=True)
        for key, name in _EVENT_COLUMNS.items()
    },
}

_FIELDS: Final = {
    **dict.fromkeys(("trace_id", "span_id", "parent_id"), pa.binary()),
    "start_ns": pa.uint64(),
    **dict.fromkeys(("duration_ns", "kind", "status"), pa.int64()),
    "span_weight": pa.float64(),
    "is_partial": pa.bool_(),
    "links": pa.list_(pa.struct({"trace_id": pa.binary(), "span_id": pa.binary()})),
    **dict.fromkeys(("service", "operation", "scope_name", "trace_state"), pa.string()),
    **dict.fromkeys(_EVENT_COLUMNS.values(), pa.string()),
    **dict.fromkeys(
        ("span_keys", "span_texts", "resource_keys", "resource_texts"),
        pa.list_(pa.string()),
    ),
}


class Readable(Protocol):
    """The part of `selection.ClickHouseSelection` that this module uses."""

    def table(
        self, statement: exp.Query, columns: Columns, schema: pa.Schema, extra: str = ""
    ) -> pa.Table: ...


def _arrays_sql(name: str, column: str, keys: Iterable[str]) -> str:
    """Return the SQL of two columns: those of `keys` that a map has, and their values."""
    wanted = ", ".join(exp.convert(key).sql("clickhouse") for key in keys)
    is_wanted = f"(item, map_key) -> map_key IN ({wanted})"
    names, texts = (
        f"arrayFilter({is_wanted}, {part}({column}), mapKeys({column}))"
        for part in ("mapKeys", "mapValues")
    )
    # Other writers of the table may store any bytes.
    valid = f"arrayMap(item -> toValidUTF8(item), {texts})"
    return f", {names} AS {name}_keys, {valid} AS {name}_texts"


_ARRAYS: Final = _arrays_sql(
    "span", MAPS[Scope.SPAN], (key for key in SPAN_KEYS if key not in _EVENT_COLUMNS)
) + _arrays_sql("resource", MAPS[Scope.RESOURCE], _RESOURCE_KEYS)

_EXTRA: Final = (
    f"{_ARRAYS}, toBool(match(TraceState, '{PARTIAL_PATTERN}')) AS is_partial"
)


def read_spans(selection: Readable, factor: str = "") -> Spans:
    """Read the spans of a selection, and multiply their weights by its column `factor`, if any.

    Raises:
        TooManySpansError: They are too many. With a `factor`, the sample has its own limits.
    """
    statement, schema = _query(factor)
    table = selection.table(statement, _COLUMNS, schema, _EXTRA)
    if factor:
        return _spans_of(table, pc.multiply(table["span_weight"], table[factor]))
    check_sample_size(len(table))
    return _spans_of(table, table["span_weight"])


@cache
def _query(factor: str) -> tuple[exp.Select, pa.Schema]:
    fields = _FIELDS | ({factor: pa.float64()} if factor else {})
    message = f"CASE WHEN status = {int(StatusCode.ERROR)} THEN status_text END"
    limit = "" if factor else f"LIMIT {MAX_SAMPLED_SPANS + 1}"
    columns = f"{', '.join(fields)}, {message} AS status_message"
    text = f"SELECT {columns} FROM {SPANS} {limit}"  # noqa: S608  # our own names
    schema = pa.schema(fields | {"status_message": pa.string()})
    return parse_one(text, dialect="duckdb", into=exp.Select), schema


def _spans_of(table: pa.Table, weights: pa.ChunkedArray) -> Spans:
    if not len(table):
        return Spans.of(())
    readers = Readers(table, table["operation"])
    attributes = _split(table["span_keys"], table["span_texts"], SPAN_KEYS)
    attributes |= {key: table[name] for key, name in _EVENT_COLUMNS.items()}
    for key, values in attributes.items():
        if key not in SERVER_KEYS and values.null_count < len(values):
            attributes[key] = pc.if_else(readers.is_server, None, values)
    facts = {
        "operation": table["operation"],
        "scope": table["scope_name"],
        "status_message": table["status_message"],
        **attributes,
    }
    resource = _split(table["resource_keys"], table["resource_texts"], _RESOURCE_KEYS)
    codes, distinct = distinct_rows({"": table["service"], **resource})
    origins = [Origin.of(each[""], each) for each in distinct]
    part = convert(table, weights.to_numpy(), facts, readers, (codes, origins))
    part.rows["is_partial"] = table["is_partial"].to_numpy()
    return joined([part])


def _split(
    keys: pa.ChunkedArray, texts: pa.ChunkedArray, names: Sequence[str]
) -> dict[str, pa.ChunkedArray]:
    """Return a column for each of `names`. Like a lookup in SQL, it has the first value of a key."""
    columns = dict.fromkeys(names, pa.chunked_array([pa.nulls(len(keys), pa.string())]))
    lists, values = keys.combine_chunks(), texts.combine_chunks().flatten()
    owners = lists.value_parent_indices().to_numpy()
    encoded = lists.flatten().dictionary_encode()
    codes = encoded.indices.to_numpy()
    for code, name in enumerate(encoded.dictionary.to_pylist()):
        items = np.flatnonzero(codes == code)
        rows, firsts = np.unique(owners[items], return_index=True)
        positions = np.full(len(keys), -1)
        positions[rows] = items[firsts]
        own = values.take(pa.array(positions, mask=positions < 0))
        columns[name] = pa.chunked_array([own])
    return columns
