"""Rows that are read through NumPy views equal those that Arrow converts."""

import gc

import numpy as np
import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from zerostate.stack.store.segments.read.segment_cache import matching_indices
from zerostate.stack.store.segments.read.table_rows import SparseColumn, columns_at

_TEXT = st.text(max_size=3)
_ITEM = st.fixed_dictionaries({"at": st.integers(0, 2**64 - 1), "name": _TEXT})
_COLUMNS = {
    "id": (pa.binary(2), st.binary(min_size=2, max_size=2)),
    "narrow": (pa.int8(), st.integers(-128, 127)),
    "double": (pa.float64(), st.floats(allow_nan=False)),
    "flag": (pa.bool_(), st.booleans()),
    "text": (pa.string(), _TEXT),
    "coded": (pa.dictionary(pa.int32(), pa.string()), _TEXT),
    "count:i": (pa.int8(), st.integers(0, 3)),
    "coded:s": (pa.dictionary(pa.int32(), pa.string()), _TEXT),
    "items": (
        pa.list_(pa.struct({"at": pa.uint64(), "name": pa.string()})),
        st.lists(_ITEM, max_size=3),
    ),
}
_SCHEMA = pa.schema({name: kind for name, (kind, _) in _COLUMNS.items()})
_ROW = st.fixed_dictionaries({n: st.none() | v for n, (_, v) in _COLUMNS.items()})


@given(st.lists(st.lists(_ROW, min_size=2), min_size=1, max_size=2), st.data())
def test_columns_at_agrees_with_arrow_on_sliced_and_chunked_tables(chunks, data):
    parts = (pa.Table.from_pylist(rows, _SCHEMA) for rows in chunks)
    table = pa.concat_tables(parts).slice(data.draw(st.integers(0, 1)))
    indices = data.draw(st.lists(st.integers(0, len(table) - 1), min_size=1))

    [batch] = columns_at(table, np.array(indices))
    [sparse] = columns_at(table, np.array(indices), sparse=True)

    assert batch == table.take(indices).to_pydict()
    for name, column in sparse.items():
        if isinstance(column, SparseColumn):
            present = dict(zip(*column, strict=True))
            sparse[name] = list(map(present.get, range(len(indices))))
    assert sparse == batch


def test_columns_at_decodes_a_large_dictionary():
    texts = [f"text {number}" for number in range(5000)]
    table = pa.table({"coded": pa.array(texts).dictionary_encode()})

    [batch] = columns_at(table, np.array([4999, 7, 7]))

    assert batch == {"coded": ["text 4999", "text 7", "text 7"]}


def test_columns_at_does_not_keep_the_memory_of_a_table():
    gc.collect()
    before_bytes = pa.total_allocated_bytes()
    ids = pa.repeat(pa.scalar(bytes(16), pa.binary(16)), 10**5)
    table = pa.table({"trace_id": ids, "text:s": pa.repeat("x" * 20, 10**5)})
    for sparse in (False, True):
        rows = matching_indices(table, [bytes(16)], None)[:1]
        assert len(list(columns_at(table, rows, sparse=sparse))) == 1

    del table, ids

    assert pa.total_allocated_bytes() < before_bytes + 10**6
