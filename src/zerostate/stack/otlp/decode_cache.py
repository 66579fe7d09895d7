"""Requests that carry their decoded columns, so that each is decoded only once."""

from itertools import pairwise
from typing import Final, final

import numpy as np

from zerostate.stack.otlp.columns import Columns, Events, Extents, Links, Spans
from zerostate.stack.otlp.fields import PADDING, Numbers

_FORMAT_VERSION: Final = 1
"""Version of the packed format. Increment it when the columns change."""

_DTYPE: Final = np.dtype("<u4")
"""Column type. 32 bits suffice: requests are far below 4 GiB, and OTLP counts are uint32."""

_ROWS: Final = {
    "spans": len(Spans._fields),
    "events": len(Events._fields),
    "links": len(Links._fields),
    "attributes": len(Extents._fields),
    "event_attributes": len(Extents._fields),
    "link_attributes": len(Extents._fields),
}


@final
class PredecodedRequest(bytes):
    """A serialized ``ExportTraceServiceRequest`` with its decoded columns.

    Attributes:
        columns: All spans of the request. The offsets may refer to a different buffer.
    """

    columns: Columns

    @classmethod
    def of(cls, body: bytes, columns: Columns) -> "PredecodedRequest":
        request = cls(body)
        request.columns = columns
        return request


def pack_columns(columns: Columns) -> bytes:
    """Serialize the columns without the request bytes, in about half the request's size."""
    parts = (*columns.resources, *columns.scopes)
    rows = [
        np.array([_FORMAT_VERSION, len(columns.resources)]),
        np.fromiter(map(len, parts), np.int64, len(parts)),
        *(row for name in _ROWS for row in getattr(columns, name)),
    ]
    return b"".join((*map(_pack, rows), *parts))


def unpack_columns(packed: bytes, body: bytes) -> Columns | None:
    """Restore the columns of the request `body`; return None if the format version differs."""
    rows = _Rows(packed)
    [[layout, resource_count]] = rows.next(1).tolist()
    if layout != _FORMAT_VERSION:
        return None
    [sizes] = rows.next(1)
    arrays = {name: rows.next(count) for name, count in _ROWS.items()}
    ends = [rows.offset, *(rows.offset + sizes.cumsum()).tolist()]
    parts = tuple(packed[start:end] for start, end in pairwise(ends))
    return Columns(
        data=np.frombuffer(body + PADDING, np.uint8),
        resources=parts[:resource_count],
        scopes=parts[resource_count:],
        joints=(),
        **arrays,
    )


@final
class _Rows:
    def __init__(self, packed: bytes) -> None:
        self._packed = packed
        self.offset = 0

    def next(self, count: int) -> Numbers:
        """Read the next `count` rows, which must have equal lengths."""
        rows = [self._row() for _ in range(count)]
        array = np.empty((count, rows[0][0]), np.int64)
        for index, (_, values) in enumerate(rows):
            array[index] = values
        return array

    def _row(self) -> tuple[int, Numbers]:
        length, stored_count = self._read(2).tolist()
        return length, self._read(stored_count)

    def _read(self, count: int) -> Numbers:
        values = np.frombuffer(self._packed, _DTYPE, count, self.offset)
        self.offset += values.nbytes
        return values


def _pack(row: Numbers) -> bytes:
    """Serialize a row as length, stored count and values. A constant row stores one value."""
    is_constant = len(row) > 0 and row[0] == row[-1] and bool((row == row[0]).all())
    values = row[:1] if is_constant else row
    head = np.array((len(row), len(values)), _DTYPE)
    return head.tobytes() + values.astype(_DTYPE).tobytes()
