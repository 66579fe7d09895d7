"""Segments: immutable batches of spans or log records, with metadata for pruning."""

import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.model.records import Operation
from zerostate.stack.store.segments.format.arrays import distinct, ids_of
from zerostate.stack.store.segments.format.bloom_filter import ANY_VALUE, BloomFilter
from zerostate.stack.store.segments.format.columns import SPAN_SCHEMA
from zerostate.stack.store.segments.format.segment_metadata import (
    Listing,
    SegmentLabels,
    names_in_resource,
    names_in_scope,
    operations_listing,
    string_listing,
)
from zerostate.stack.store.segments.format.table import SpanTable

TraceFingerprints = npt.NDArray[np.uint32]
"""Sorted trace fingerprints: the last four bytes of each id, which are random. A collision
only costs an unnecessary scan."""


@dataclass(frozen=True, slots=True, eq=False, weakref_slot=True)
class Segment:
    """The metadata of a segment, and its table while it is in memory.

    Attributes:
        number: The file number; 0 for an in-memory segment.
        table: The rows of an in-memory segment; None for an on-disk one.
        stored_ns: The `RetentionClock` at which it was written.
        checksum: The CRC-32 of the file.
        request_bytes: The total size of the export requests that it was built from.
        first_start_ns: The earliest span start time.
        last_start_ns: The latest span start time.
        traces: The traces that have spans in this segment.
        linked: The traces that its spans link to.
        labels: Its attribute keys, resources, scopes and operations.
        values: A Bloom filter of attribute values; built when it is written to disk.
    """

    span_count: int
    first_start_ns: int
    last_start_ns: int
    traces: TraceFingerprints
    linked: TraceFingerprints
    labels: SegmentLabels
    values: BloomFilter = ANY_VALUE
    request_bytes: int = 0
    number: int = 0
    stored_ns: int = 0
    file_bytes: int = 0
    checksum: int = 0
    table: pa.Table | None = None

    @classmethod
    def of(cls, part: SpanTable, request_bytes: int = 0) -> "Segment":
        table = part.table
        starts = pc.min_max(table["start_ns"]).as_py()
        links = pc.list_flatten(table["links"])
        keys = ("service", "operation", "kind")
        counts = (
            table.select(keys)
            .group_by(keys, use_threads=False)
            .aggregate([([], "count_all")])
        )
        return cls(
            span_count=table.num_rows,
            first_start_ns=starts["min"],
            last_start_ns=starts["max"],
            traces=trace_fingerprints(table["trace_id"]),
            linked=trace_fingerprints(pc.struct_field(links, "trace_id")),
            labels=SegmentLabels(
                columns=Listing(
                    frozenset(table.column_names) - frozenset(SPAN_SCHEMA.names)
                ),
                rest_keys=string_listing(part.rest_keys),
                event_keys=string_listing(part.event_keys),
                link_keys=string_listing(part.link_keys),
                resources=string_listing(
                    pc.unique(table["resource"]).to_pylist(), names_in_resource
                ),
                scopes=string_listing(
                    pc.unique(table["scope"]).to_pylist(), names_in_scope
                ),
                operations=operations_listing(
                    {
                        (row["service"], Operation(row["operation"], row["kind"])): (
                            row["count_all"]
                        )
                        for row in counts.to_pylist()
                    }
                ),
            ),
            request_bytes=request_bytes,
            table=table,
        )

    @classmethod
    def merged(cls, segments: Sequence["Segment"], table: pa.Table) -> "Segment":
        """Combine the metadata of `segments`, whose concatenated rows are `table`."""
        return cls(
            stored_ns=max(segment.stored_ns for segment in segments),
            request_bytes=sum(segment.request_bytes for segment in segments),
            span_count=sum(segment.span_count for segment in segments),
            first_start_ns=min(segment.first_start_ns for segment in segments),
            last_start_ns=max(segment.last_start_ns for segment in segments),
            traces=distinct(np.concatenate([segment.traces for segment in segments])),
            linked=distinct(np.concatenate([segment.linked for segment in segments])),
            labels=SegmentLabels.union(segment.labels for segment in segments),
            table=table,
        )

    def on_disk(self, number: int, stored_ns: int, contents: pa.Buffer) -> "Segment":
        """Return the on-disk version of this segment, given its file contents."""
        return replace(
            self,
            values=BloomFilter.of(self.table),
            number=number,
            stored_ns=stored_ns,
            file_bytes=len(contents),
            checksum=zlib.crc32(contents),
            table=None,
        )

    def may_contain_traces(self, numbers: TraceFingerprints) -> npt.NDArray[np.bool_]:
        """Return a mask of the traces that may have spans in this segment."""
        return _isin_sorted(numbers, self.traces)

    def may_share_traces(self, numbers: TraceFingerprints) -> bool:
        few, many = sorted((numbers, self.traces), key=len)
        return bool(_isin_sorted(few, many).any())

    def links_to(self, numbers: TraceFingerprints) -> npt.NDArray[np.bool_]:
        """Return a mask of the traces that spans in this segment may link to."""
        return _isin_sorted(numbers, self.linked)


def trace_fingerprints(ids: pa.ChunkedArray | Iterable[bytes]) -> TraceFingerprints:
    """Return the sorted, distinct fingerprints of trace ids."""
    if isinstance(ids, pa.ChunkedArray):
        words = ids_of(ids, ">u4")
    else:
        words = np.frombuffer(b"".join(ids), ">u4")
    return distinct(words[3::4].astype(np.uint32))


def _isin_sorted(
    numbers: TraceFingerprints, haystack: TraceFingerprints
) -> npt.NDArray[np.bool_]:
    if not len(haystack):
        return np.zeros(len(numbers), bool)
    indices = np.searchsorted(haystack, numbers)
    return np.equal(haystack[np.minimum(indices, len(haystack) - 1)], numbers)
