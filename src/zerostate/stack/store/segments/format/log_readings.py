"""The columns with the level, trace and logger that the fields of log records state."""

from collections.abc import Callable, Iterator
from operator import or_
from typing import Any, Final, TypedDict

import msgspec
import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.patterns import escape
from zerostate.stack.store.model.json_text import (
    attributes_from_text,
    value_from_text,
)
from zerostate.stack.store.model.log_reading import read_attributes
from zerostate.stack.store.segments.format.columns import (
    LOG_READINGS,
    OVERFLOW,
    attribute_key,
)
from zerostate.trace_analysis.reading.log_fields import (
    OBJECT_START,
    READ_KEYS,
    LogReading,
    parse_object,
    read_fields,
)

_BATCH_ROWS: Final = 512
"""The bodies that are Python objects at a time."""

_NOTHING: Final = LogReading()

_ReadFields: Final = TypedDict(  # type: ignore[misc]  # its keys are computed
    "_ReadFields", dict.fromkeys(READ_KEYS, Any), total=False
)
_decode: Final[Callable[[str], Any]] = msgspec.json.Decoder(_ReadFields).decode
"""Skips all other members without creating objects."""

_QUOTED: Final = {key: f'"{key}"' for key in READ_KEYS}
_IN_OVERFLOW: Final = f'"(?:{"|".join(map(escape, sorted(READ_KEYS)))})":'


def with_readings(table: pa.Table) -> pa.Table:
    """Return a table of log records with newly computed `LOG_READINGS`."""
    table = table.drop_columns(
        [n for n in LOG_READINGS.names if n in table.schema.names]
    )
    attributes = [
        name
        for name in table.column_names
        if ":" in name and attribute_key(name) in READ_KEYS
    ]
    is_object = _matches(table["body"], OBJECT_START.pattern)
    in_overflow = _matches(table[OVERFLOW], _IN_OVERFLOW)
    has_fields = is_object | in_overflow
    for name in attributes:
        has_fields |= table[name].is_valid().to_numpy()
    readings = [_NOTHING]
    for first in range(0, len(table), _BATCH_ROWS):
        rows = slice(first, first + _BATCH_ROWS)
        if has_fields[rows].any():
            names = [*attributes, *[OVERFLOW] * bool(in_overflow[rows].any())]
            batch = table.select(["body", *names])[rows]
            if not has_fields[rows].all():
                batch = batch.filter(has_fields[rows])
            readings += _read(batch, has_objects=bool(is_object[rows].any()))
    severities, trace_ids, span_ids, loggers = zip(*readings, strict=True)
    indices = has_fields.cumsum() * has_fields
    # A record's own trace id takes precedence, and ids are incompressible.
    id_indices = indices * table["trace_id"].is_null().to_numpy()
    columns = (
        pa.array(severities, pa.int32()).take(indices),
        pa.array([each or None for each in trace_ids], pa.binary(16)).take(id_indices),
        pa.array([each or None for each in span_ids], pa.binary(8)).take(id_indices),
        pa.array([each or None for each in loggers], pa.string())
        .dictionary_encode()
        .take(indices),
    )
    for field, column in zip(LOG_READINGS, columns, strict=True):
        table = table.append_column(field, column)
    return table


def trace_ids_of(table: pa.Table) -> pa.ChunkedArray:
    """Return the trace of each record. Rows without readings have only their own."""
    if "field_trace_id" not in table.schema.names:
        return table["trace_id"]
    return pc.coalesce(table["trace_id"], table["field_trace_id"])


def _matches(texts: pa.ChunkedArray, pattern: str) -> np.ndarray:
    matches = pc.match_substring_regex(texts, pattern)
    return np.asarray(matches.fill_null(fill_value=False).to_numpy())


def _read(batch: pa.Table, *, has_objects: bool) -> Iterator[LogReading]:
    bodies = batch["body"].to_pylist() if has_objects else [None] * len(batch)
    fields = map(_body_fields, bodies)
    if batch.num_columns == 1:
        return map(read_fields, fields)
    return map(read_fields, map(or_, _attributes(batch), fields))


def _body_fields(body: str | None) -> dict[str, object]:
    """Return the `READ_KEYS` of `parse_object`, which is several times slower."""
    if not body:
        return {}
    try:
        fields: dict[str, object] = _decode(body)
        for key in fields:
            # msgspec keeps the last of two equal keys.
            if body.count(_QUOTED[key]) > 1:
                break
        else:
            return fields
    except (msgspec.DecodeError, RecursionError):
        # Python's own parser also accepts NaN and unpaired surrogates.
        pass
    return {k: v for k, v in parse_object(body).items() if k in READ_KEYS}


def _attributes(batch: pa.Table) -> list[dict[str, object]]:
    rows: list[list[tuple[str, Any]]] = [[] for _ in range(len(batch))]
    for name in batch.column_names[1:]:
        key, column = attribute_key(name), batch[name]
        if pa.types.is_dictionary(column.type):
            column = column.cast(pa.string())
        for row, value in zip(rows, column.to_pylist(), strict=True):
            if value is None:
                continue
            if name == OVERFLOW:
                row.extend(attributes_from_text(value))
            else:
                row.append(
                    (key, value_from_text(value) if name.endswith(":j") else value)
                )
    return [read_attributes(tuple(row)) for row in rows]
