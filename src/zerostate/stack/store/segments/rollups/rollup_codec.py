"""Binary encoding of rollups for the catalog."""

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, TypeAlias

import numpy as np
import pyarrow as pa

from zerostate.stack.store.aggregates.span_metrics import MetricsQuery
from zerostate.stack.store.model.service_identity import Service
from zerostate.stack.store.segments.rollups.call_ends import END_COLUMNS
from zerostate.stack.store.segments.rollups.rollup import SLOWEST, Numbers, Rollup
from zerostate.stack.store.segments.rollups.service_graph import ServiceGraph

_SIZES: Final = np.dtype("<u4")
"""Header fields: uncompressed size, JSON size, and the row count of each table."""

_ROWS: Final = {
    "series_index": "<u4",
    "minutes": "<i8",
    "totals_ns": "<i8",
    "slowest_ns": "<i8",
    "slowest": SLOWEST,
    "estimated": "?",
    "sizes": "<u4",
}
_CELLS: Final = {"buckets": "<i2", "counts": "<u4"}
_LAYOUTS: Final[dict[bytes, list[Mapping[str, Any]]]] = {
    b"i": [_ROWS, _CELLS],
    b"f": [_ROWS | {"totals_ns": "<f8"}, _CELLS | {"counts": "<f8"}],
}
"""Column types by the first byte of a rollup. Sampling weights need floats."""


EncodedServiceGraph: TypeAlias = tuple[bytes, bytes, bytes]
"""An encoded service graph: whole-segment rollup, per-minute rollup, unpaired spans."""


@dataclass(frozen=True, slots=True)
class EncodedRollups:
    """The encoded rollups of one segment.

    Attributes:
        services: Each service's name, whole-segment rollup and per-minute rollup.
        calls: The service graph.
    """

    services: tuple[tuple[str, bytes, bytes], ...]
    calls: EncodedServiceGraph

    @classmethod
    def of_spans(
        cls, table: pa.Table, calls: ServiceGraph | None = None
    ) -> "EncodedRollups":
        """Compute and encode the rollups of `table`, reusing `calls` if it is given."""
        spans = Rollup.of_spans(table)
        both = collapsed(spans), spans
        names = sorted({series[0] for series in spans.series})
        number_of = {name: number for number, name in enumerate(names)}
        # The two lists of series differ if names are equal once invalid UTF-8 is replaced.
        owners = [np.array([number_of[key[0]] for key in each.series]) for each in both]
        query, services = MetricsQuery(step_minutes=1), []
        for number, name in enumerate(names):
            whole, minutes = (
                each.where(numbers == number, query)
                for each, numbers in zip(both, owners, strict=True)
            )
            services.append((name, encode_rollup(whole), encode_rollup(minutes)))
        return cls(
            tuple(services), encode_service_graph(calls or ServiceGraph.of_spans(table))
        )


def encode_service_graph(calls: ServiceGraph) -> EncodedServiceGraph:
    ends = b""
    if len(calls.ends["id"]):
        ends = _to_bytes(calls.names, [(calls.ends, END_COLUMNS)])
    whole = collapsed(calls.rollup)
    return encode_rollup(whole), encode_rollup(calls.rollup), ends


def encode_rollup(rollup: Rollup) -> bytes:
    present, series_index = np.unique(rollup.series_index, return_inverse=True)
    rows = {name: getattr(rollup, name) for name in _ROWS} | {
        "series_index": series_index
    }
    # Delta encoding compresses better.
    buckets = np.diff(rollup.buckets.astype(np.int64), prepend=0)
    cells = {"buckets": buckets, "counts": rollup.counts}
    series = [rollup.series[index] for index in present.tolist()]
    layout = b"f" if rollup.estimated.any() else b"i"
    tables = zip((rows, cells), _LAYOUTS[layout], strict=True)
    return layout + _to_bytes(series, list(tables))


def decode_rollup(data: bytes) -> Rollup:
    """Decode the output of `encode_rollup`, or raise `ValueError`."""
    if data[:1] not in _LAYOUTS:
        raise ValueError(f"unknown rollup layout {data[:1]!r}")
    series, columns = _from_bytes(data[1:], _LAYOUTS[data[:1]])
    columns["buckets"] = np.cumsum(columns["buckets"], dtype=np.int16)
    return Rollup(tuple(map(tuple, series)), **columns)


def decode_span_counts(data: bytes) -> tuple[Numbers, Numbers] | None:
    """Return the minute and the span count of each row, or None if they are weighted."""
    if data[:1] != b"i":
        return None
    columns = _from_bytes(data[1:], _LAYOUTS[b"i"], reads_metadata=False)[1]
    firsts = columns["sizes"].cumsum(dtype=np.intp) - columns["sizes"]
    return columns["minutes"], np.add.reduceat(columns["counts"], firsts)


def decode_service_graph(rollup: bytes, ends: bytes) -> ServiceGraph:
    """Decode a service graph from one of its rollups and its unpaired spans.

    Raises:
        ValueError: The data is malformed.
    """
    if not ends:
        empty = {name: np.zeros(0, kind) for name, kind in END_COLUMNS.items()}
        return ServiceGraph(decode_rollup(rollup), (), empty)
    names, columns = _from_bytes(ends, [END_COLUMNS])
    return ServiceGraph(
        decode_rollup(rollup), tuple(Service(*name) for name in names), columns
    )


def collapsed(rollup: Rollup) -> Rollup:
    """Collapse all rows of `rollup` into its first minute."""
    minute = int(rollup.minutes.min()) if len(rollup.minutes) else 0
    return Rollup.union([rollup.selected(MetricsQuery(first_minute=minute))])


_Columns = Mapping[str, Any]


def _to_bytes(
    metadata: Iterable[object], tables: list[tuple[_Columns, _Columns]]
) -> bytes:
    head = json.dumps(
        list(metadata), ensure_ascii=False, separators=(",", ":")
    ).encode()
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
    data: bytes, tables: list[_Columns], *, reads_metadata: bool = True
) -> tuple[list[Any], dict[str, Numbers]]:
    size, offset, *counts = np.frombuffer(data, _SIZES, 2 + len(tables)).tolist()
    rest = memoryview(data)[(2 + len(tables)) * _SIZES.itemsize :]
    raw = pa.decompress(rest, size, codec="zstd", asbytes=True)
    metadata = json.loads(raw[:offset]) if reads_metadata else []
    columns = {}
    for kinds, count in zip(tables, counts, strict=True):
        for name, kind in kinds.items():
            columns[name] = np.frombuffer(raw, kind, count, offset)
            offset += columns[name].nbytes
    return metadata, columns
