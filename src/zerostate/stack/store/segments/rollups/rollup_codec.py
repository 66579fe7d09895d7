"""What the spans of a segment add up to, as the catalog keeps it."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

import numpy as np
import pyarrow as pa

from zerostate.stack.store.segments.rollups.rollup import SLOWEST, Numbers, Rollup
from zerostate.stack.store.segments.rollups.service_graph import END_COLUMNS, Calls
from zerostate.stack.store.span_metrics import MetricsQuery

_SIZES: Final = np.dtype("<u4")
"""Before all else: bytes without compression, of the JSON, and rows of each table."""

_ROWS: Final = {
    "of": "<u4",
    "minutes": "<i8",
    "totals_ns": "<i8",
    "slowest_ns": "<i8",
    "slowest": SLOWEST,
    "sizes": "<u4",
}
_CELLS: Final = {"buckets": "<i2", "counts": "<u4"}


KeptCalls: TypeAlias = tuple[bytes, bytes, bytes]
"""What calls between services add up to, the same for each minute, and the ends of calls
whose other end is not in the segment."""


@dataclass(frozen=True, slots=True)
class KeptSums:
    """What is kept of a segment.

    Attributes:
        services: Each service, what its spans add up to, and the same for each minute.
        calls: The calls between them.
    """

    services: tuple[tuple[str, bytes, bytes], ...]
    calls: KeptCalls

    @classmethod
    def of_spans(cls, table: pa.Table, calls: Calls | None = None) -> "KeptSums":
        """Return what to keep of the spans in a segment's table.

        Args:
            table: The spans.
            calls: Their calls, if these are known.
        """
        spans = Rollup.of_spans(table)
        first = int(spans.minutes.min())
        services = []
        for service in sorted({one[0] for one in spans.series}):
            part = spans.selected(MetricsQuery(service=service, step_minutes=1))
            services.append((service, _together(part, first), rollup_bytes(part)))
        return cls(tuple(services), calls_bytes(calls or Calls.of_spans(table)))


def calls_bytes(calls: Calls) -> KeptCalls:
    """Return `calls` as `KeptSums` has them."""
    minutes = calls.rollup.minutes
    first = int(minutes.min()) if len(minutes) else 0
    ends = b""
    if len(calls.ends["id"]):
        ends = _to_bytes(calls.names, [(calls.ends, END_COLUMNS)])
    return _together(calls.rollup, first), rollup_bytes(calls.rollup), ends


def rollup_bytes(rollup: Rollup) -> bytes:
    """Return `rollup` as `rollup_from` reads it."""
    present, of = np.unique(rollup.of, return_inverse=True)
    rows = {name: getattr(rollup, name) for name in _ROWS} | {"of": of}
    # Neighbours differ by little, which takes less space.
    buckets = np.diff(rollup.buckets.astype(np.int64), prepend=0)
    cells = {"buckets": buckets, "counts": rollup.counts}
    series = [rollup.series[one] for one in present.tolist()]
    return _to_bytes(series, [(rows, _ROWS), (cells, _CELLS)])


def rollup_from(data: bytes) -> Rollup:
    """Return what `rollup_bytes` was given.

    Raises:
        ValueError: It did not write `data`.
    """
    series, columns = _from_bytes(data, [_ROWS, _CELLS])
    columns["buckets"] = np.cumsum(columns["buckets"], dtype=np.int16)
    return Rollup(tuple(map(tuple, series)), **columns)


def calls_from(rollup: bytes, ends: bytes) -> Calls:
    """Return calls, given the first or the second part of what is kept, and the last.

    Raises:
        ValueError: It is something else.
    """
    if not ends:
        nothing = {name: np.zeros(0, kind) for name, kind in END_COLUMNS.items()}
        return Calls(rollup_from(rollup), (), nothing)
    names, columns = _from_bytes(ends, [END_COLUMNS])
    return Calls(rollup_from(rollup), tuple(names), columns)


def _together(rollup: Rollup, minute: int) -> bytes:
    """Return a rollup as if all of it had been in one minute."""
    return rollup_bytes(
        Rollup.union([rollup.selected(MetricsQuery(first_minute=minute))])
    )


_Columns = Mapping[str, Any]


def _to_bytes(
    about: Iterable[object], tables: list[tuple[_Columns, _Columns]]
) -> bytes:
    head = json.dumps(list(about), ensure_ascii=False, separators=(",", ":")).encode()
    columns = [
        values[name].astype(kind).tobytes()
        for values, kinds in tables
        for name, kind in kinds.items()
    ]
    raw = b"".join([head, *columns])
    counts = [len(next(iter(values.values()))) for values, _ in tables]
    compressed: bytes = pa.compress(raw, codec="zstd", asbytes=True)
    return np.array([len(raw), len(head), *counts], _SIZES).tobytes() + compressed


def _from_bytes(
    data: bytes, tables: list[_Columns]
) -> tuple[list[Any], dict[str, Numbers]]:
    size, at, *counts = np.frombuffer(data, _SIZES, 2 + len(tables)).tolist()
    rest = memoryview(data)[(2 + len(tables)) * _SIZES.itemsize :]
    raw = pa.decompress(rest, size, codec="zstd", asbytes=True)
    about = json.loads(raw[:at])
    columns = {}
    for kinds, count in zip(tables, counts, strict=True):
        for name, kind in kinds.items():
            columns[name] = np.frombuffer(raw, kind, count, at)
            at += columns[name].nbytes
    return about, columns
