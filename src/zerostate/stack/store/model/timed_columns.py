"""The `TimedSpan`s of an outline table, at a fifth of the memory of one object each."""

from collections.abc import Iterator, Sequence
from itertools import repeat
from typing import cast, final

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.otlp import SpanKind, StatusCode
from zerostate.trace_analysis.reading.timed_spans import TimedSpan


def timed_spans_in(table: pa.Table) -> Sequence[TimedSpan]:
    """Return a view with the values of `SpanOutline.timed` for each row of `table`.

    It keeps no reference to the table, and does not support slices. Its rows are not
    dataclasses, so they can be read but not copied.
    """
    return cast("Sequence[TimedSpan]", _Columns(table))


@final
class _Columns:
    def __init__(self, table: pa.Table) -> None:
        self.span_ids, self.span_id_bounds = _packed(table["span_id"])
        self.parent_ids, self.parent_id_bounds = _packed(table["parent_id"])
        self.starts_ns, self.durations_ns, self.kinds, self.statuses = (
            _numbers(table[name])
            for name in ("start_ns", "duration_ns", "kind", "status")
        )
        names = table["name"].combine_chunks().dictionary_encode()
        self.names: list[str] = names.dictionary.to_pylist()
        self.name_codes = _numbers(names.indices)
        hosts = table["host"]
        clocks = pc.if_else(pc.equal(hosts, ""), table["resource"], hosts)
        self.clocks = _numbers(clocks.combine_chunks().dictionary_encode().indices)

    def __len__(self) -> int:
        return len(self.kinds)

    def __getitem__(self, index: int) -> "_Row":
        return _Row(self, range(len(self.kinds))[index])

    def __iter__(self) -> Iterator["_Row"]:
        return map(_Row, repeat(self), range(len(self)))


@final
class _Row:
    """The attributes of a `TimedSpan`, read from the columns on access."""

    __slots__ = ("_columns", "_index")

    def __init__(self, columns: _Columns, index: int) -> None:
        self._columns = columns
        self._index = index

    @property
    def span_id(self) -> bytes:
        bounds, index = self._columns.span_id_bounds, self._index
        return self._columns.span_ids[bounds[index] : bounds[index + 1]]

    @property
    def parent_id(self) -> bytes:
        bounds, index = self._columns.parent_id_bounds, self._index
        return self._columns.parent_ids[bounds[index] : bounds[index + 1]]

    @property
    def is_root(self) -> bool:
        return not self.parent_id

    @property
    def start_ns(self) -> int:
        return self._columns.starts_ns[self._index]

    @property
    def duration_ns(self) -> int:
        return self._columns.durations_ns[self._index]

    @property
    def end_ns(self) -> int:
        return self.start_ns + self.duration_ns

    @property
    def clock(self) -> int:
        return self._columns.clocks[self._index]

    @property
    def is_consumer(self) -> bool:
        return self._columns.kinds[self._index] == SpanKind.CONSUMER

    @property
    def is_client(self) -> bool:
        return self._columns.kinds[self._index] == SpanKind.CLIENT

    @property
    def has_response(self) -> bool:
        status = self._columns.statuses[self._index]
        return self.is_client and status != StatusCode.ERROR

    @property
    def name(self) -> str:
        return self._columns.names[self._columns.name_codes[self._index]]


def _numbers(column: pa.Array | pa.ChunkedArray) -> memoryview:
    """Return a copy of `column`; a memoryview is indexed much faster than an array."""
    return np.array(column).data


def _packed(column: pa.ChunkedArray) -> tuple[bytes, memoryview]:
    """Return the concatenated values, and the offsets that delimit them."""
    values = column.combine_chunks()
    as_list = pa.ListArray.from_arrays([0, len(values)], values)
    lengths = np.concatenate([[0], pc.binary_length(values)]).astype(np.int32)
    return pc.binary_join(as_list, b"")[0].as_py(), lengths.cumsum(dtype=np.int32).data
