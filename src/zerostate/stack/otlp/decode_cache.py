"""Requests with the columns that were found in them, so that none is read twice."""

from itertools import pairwise
from typing import Final, final

import numpy as np

from zerostate.stack.otlp.columns import Columns, Events, Extents, Links, Spans
from zerostate.stack.otlp.fields import MARGIN, Numbers

_LAYOUT: Final = 1
"""Changes with the columns, so that others than these are never taken for them."""

_NUMBER: Final = np.dtype("<u4")
"""Of places, for no receiver takes requests of gigabytes, and of counts, which OTLP limits."""

_ROWS: Final = {
    "spans": len(Spans._fields),
    "events": len(Events._fields),
    "links": len(Links._fields),
    "attributes": len(Extents._fields),
    "event_attributes": len(Extents._fields),
    "link_attributes": len(Extents._fields),
}
"""How many rows each of the arrays has."""


@final
class ReadRequest(bytes):
    """An ``ExportTraceServiceRequest`` whose spans are known.

    Attributes:
        columns: All of its spans, whatever bytes they stand in.
    """

    columns: Columns

    @classmethod
    def of(cls, body: bytes, columns: Columns) -> "ReadRequest":
        """Return the request `body` with its spans."""
        request = cls(body)
        request.columns = columns
        return request


def pack_columns(columns: Columns) -> bytes:
    """Return all but the request's bytes, in half of their length."""
    parts = (*columns.resources, *columns.scopes)
    rows = [
        np.array([_LAYOUT, len(columns.resources)]),
        np.fromiter(map(len, parts), np.int64, len(parts)),
        *(row for name in _ROWS for row in getattr(columns, name)),
    ]
    return b"".join((*map(_pack, rows), *parts))


def unpack_columns(packed: bytes, body: bytes) -> Columns | None:
    """Return the columns of the request `body`; None if another version packed them."""
    rows = _Rows(packed)
    [[layout, resource_count]] = rows.next(1).tolist()
    if layout != _LAYOUT:
        return None
    [sizes] = rows.next(1)
    arrays = {name: rows.next(count) for name, count in _ROWS.items()}
    ends = [rows.at, *(rows.at + sizes.cumsum()).tolist()]
    parts = tuple(packed[begin:end] for begin, end in pairwise(ends))
    return Columns(
        data=np.frombuffer(body + MARGIN, np.uint8),
        resources=parts[:resource_count],
        scopes=parts[resource_count:],
        **arrays,
    )


@final
class _Rows:
    """Reads what `_pack` wrote."""

    def __init__(self, packed: bytes) -> None:
        self._packed = packed
        self.at = 0

    def next(self, count: int) -> Numbers:
        """Return the next rows, which are of one length."""
        rows = [self._row() for _ in range(count)]
        found = np.empty((count, rows[0][0]), np.int64)
        for number, (_, given) in enumerate(rows):
            found[number] = given
        return found

    def _row(self) -> tuple[int, Numbers]:
        length, given = self._take(2).tolist()
        return length, self._take(given)

    def _take(self, count: int) -> Numbers:
        found = np.frombuffer(self._packed, _NUMBER, count, self.at)
        self.at += found.nbytes
        return found


def _pack(row: Numbers) -> bytes:
    """Return the length of a row, how many numbers follow, and these: one if all are alike."""
    is_same = len(row) > 0 and row[0] == row[-1] and bool((row == row[0]).all())
    given = row[:1] if is_same else row
    head = np.array((len(row), len(given)), _NUMBER)
    return head.tobytes() + given.astype(_NUMBER).tobytes()
