"""Conversion between segment metadata and rows of the catalog's ``segment`` table."""

import sqlite3
from typing import Final

import numpy as np

from zerostate.stack.store.segments.format.bloom_filter import BloomFilter
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_metadata import SegmentLabels

_TIME_RANGE_NS: Final = 2**64


def to_row(segment: Segment) -> tuple[int | bytes | str, ...]:
    return (
        segment.number,
        segment.stored_ns,
        segment.file_bytes,
        segment.checksum,
        segment.request_bytes,
        segment.span_count,
        _signed(segment.first_start_ns),
        _signed(segment.last_start_ns),
        segment.traces.tobytes(),
        segment.linked.tobytes(),
        segment.labels.to_json(),
        segment.values.bits,
    )


def from_row(row: sqlite3.Row) -> Segment:
    return Segment(
        number=row["id"],
        stored_ns=row["stored_ns"],
        file_bytes=row["bytes"],
        checksum=row["checksum"],
        request_bytes=row["request_bytes"],
        span_count=row["spans"],
        first_start_ns=row["first_start_ns"] % _TIME_RANGE_NS,
        last_start_ns=row["last_start_ns"] % _TIME_RANGE_NS,
        traces=np.frombuffer(row["traces"], np.uint32),
        linked=np.frombuffer(row["linked"], np.uint32),
        labels=SegmentLabels.from_json(row["labels"]),
        values=BloomFilter(row["attribute_values"]),
    )


def _signed(time_ns: int) -> int:
    """Reinterpret an unsigned timestamp as SQLite's signed 64-bit integer."""
    return time_ns - _TIME_RANGE_NS if time_ns >= _TIME_RANGE_NS // 2 else time_ns
