"""Python values of scattered rows of a table, read through NumPy views of its buffers.

Arrow's `take` and `to_pylist` have a fixed cost per column, which for a trace of typical
size exceeds all other work of a lookup.
"""

from collections.abc import Callable, Generator, Mapping, Sequence
from functools import cache
from itertools import islice, pairwise
from typing import Any, Final, NamedTuple, TypeAlias, TypeVar, final
from weakref import finalize

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from zerostate.stack.store.segments.engine import FETCH_BATCH_ROWS

_Result = TypeVar("_Result")
_Getter: TypeAlias = Callable[[np.ndarray], list[Any]]

_MAX_KEPT_DICTIONARY_BYTES: Final = 8_000
"""The decoded entries of a dictionary up to this size are kept as long as its table."""


class SparseColumn(NamedTuple):
    """The values of a column that are not null, and their positions in the batch."""

    positions: Sequence[int]
    values: Sequence[Any]


_EMPTY: Final = SparseColumn((), ())


@final
class _View:
    """The getters and the indexes of a table. It must not refer to the table."""

    def __init__(self, table: pa.Table) -> None:
        columns = dict(zip(table.column_names, table.columns, strict=True))
        self.names = table.column_names
        self.getter = cache(lambda name: _of_chunks(columns[name]))
        attributes = {
            name: column.chunk(0)
            for name, column in columns.items()
            if ":" in name and column.num_chunks == 1 and column.null_count < len(table)
        }
        self._present = {n: _present_getter(array) for n, array in attributes.items()}
        self._bitmaps = np.empty((-(-len(table) // 8), len(attributes)), np.uint8)
        for index, array in enumerate(attributes.values()):
            # The copy has no offset.
            bits = pa.concat_arrays([array.is_valid()]).buffers()[1]
            self._bitmaps[:, index] = np.frombuffer(bits, np.uint8, len(self._bitmaps))

    def attributes(self, rows: np.ndarray) -> dict[str, Any]:
        """Return attribute columns. Most of their values are null, which one step finds."""
        is_valid = self._bitmaps[rows >> 3].T >> (rows & 7) & 1
        positions = is_valid.nonzero()[1]
        valid_rows, listed = rows[positions], positions.tolist()
        ends = pairwise([0, *is_valid.sum(1).cumsum().tolist()])
        return {
            name: SparseColumn(listed[first:end], get(valid_rows[first:end]))
            if first < end
            else _EMPTY
            for (name, get), (first, end) in zip(
                self._present.items(), ends, strict=True
            )
        }


def per_table(make: Callable[[pa.Table], _Result]) -> Callable[[pa.Table], _Result]:
    """Keep the result of `make` as long as the table exists."""
    results: dict[int, _Result] = {}

    def get(table: pa.Table) -> _Result:
        if (result := results.get(id(table))) is None:
            result = results[id(table)] = make(table)
            finalize(table, results.pop, id(table), None)
        return result

    return get


_view_of: Final = per_table(_View)


def columns_at(
    table: pa.Table,
    indices: np.ndarray,
    names: Sequence[str] = (),
    *,
    sparse: bool = False,
) -> Generator[Mapping[str, Sequence[Any]]]:
    """Yield batches of the rows at `indices` by column, by default with all columns.

    With `sparse`, an attribute column may be a `SparseColumn`. Equal values of a dictionary
    column are one object, because a resource may be huge.
    """
    view = _view_of(table)
    for offset in range(0, len(indices), FETCH_BATCH_ROWS):
        rows = indices[offset : offset + FETCH_BATCH_ROWS]
        known = view.attributes(rows) if sparse else {}
        yield {n: known.get(n) or view.getter(n)(rows) for n in names or view.names}


def _of_chunks(column: pa.ChunkedArray) -> _Getter:
    if column.num_chunks == 1:
        return _getter(column.chunk(0))
    return lambda rows: _getter(column.take(rows).combine_chunks())(
        np.arange(len(rows))
    )


def _getter(array: pa.Array) -> _Getter:
    if array.null_count == len(array):
        return lambda rows: [None] * len(rows)
    present = _present_getter(array)
    if not array.null_count:
        return present
    bitmap, first = np.frombuffer(array.buffers()[0], np.uint8), array.offset

    def get(rows: np.ndarray) -> list[Any]:
        bits = rows + first if first else rows
        is_valid = bitmap[bits >> 3] >> (bits & 7) & 1
        if not len(valid := is_valid.nonzero()[0]):
            return [None] * len(rows)
        values = iter(present(rows[valid]))
        return [next(values) if flag else None for flag in is_valid.tolist()]

    return get


def _present_getter(array: pa.Array) -> _Getter:
    """Return a getter for the rows of `array` that are not null."""
    kind = array.type
    if pa.types.is_dictionary(kind):
        codes, entries = _present_getter(array.indices), _getter(array.dictionary)
        if array.dictionary.nbytes <= _MAX_KEPT_DICTIONARY_BYTES:
            kept = cache(array.dictionary.to_pylist)
            return lambda rows: list(map(kept().__getitem__, codes(rows)))

        def decoded(rows: np.ndarray) -> list[Any]:
            distinct = list(set(wanted := codes(rows)))
            values = dict(zip(distinct, entries(np.array(distinct, int)), strict=True))
            return [values[code] for code in wanted]

        return decoded
    if pa.types.is_string(kind) or pa.types.is_list(kind):
        return _variable_getter(array)
    if pa.types.is_struct(kind):
        members = {field.name: _getter(array.field(field.name)) for field in kind}
        return lambda rows: [
            dict(zip(members, values, strict=True))
            for values in zip(*(get(rows) for get in members.values()), strict=True)
        ]
    if pa.types.is_fixed_size_binary(kind):
        view = _view(array, f"V{kind.byte_width}")
    elif pa.types.is_integer(kind) or pa.types.is_floating(kind):
        view = _view(array, kind.to_pandas_dtype())
    else:
        return lambda rows: array.take(rows).to_pylist()
    return lambda rows: view[rows].tolist()


def _variable_getter(array: pa.Array) -> _Getter:
    offsets = _view(array, np.int32)
    ends = offsets[1:]
    if pa.types.is_string(array.type):
        data = memoryview(array.buffers()[2] or b"")
        return lambda rows: [
            str(data[start:end], "utf-8")
            for start, end in zip(
                offsets[rows].tolist(), ends[rows].tolist(), strict=True
            )
        ]
    get_items = _getter(array.values)

    def lists(rows: np.ndarray) -> list[Any]:
        firsts, lasts = offsets[rows].tolist(), ends[rows].tolist()
        if firsts == lasts:
            return [[]] * len(rows)
        ranges = list(map(range, firsts, lasts))
        wanted = [index for each in ranges for index in each]
        items = iter(get_items(np.array(wanted)))
        return [list(islice(items, len(each))) if each else [] for each in ranges]

    return lists


def _view(array: pa.Array, dtype: npt.DTypeLike) -> np.ndarray:
    buffer = array.buffers()[1]
    count = buffer.size // np.dtype(dtype).itemsize
    return np.frombuffer(buffer, dtype, count)[array.offset :]
