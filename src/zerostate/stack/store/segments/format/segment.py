"""One segment: some ten thousand spans, and what tells whether to look into it."""

import zlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.store.records import Operation
from zerostate.stack.store.segments.format.bloom_filter import ANY_VALUE, ValueFilter
from zerostate.stack.store.segments.format.columns import FIXED
from zerostate.stack.store.segments.format.segment_metadata import (
    Labels,
    Listing,
    operations_listing,
    texts_listing,
)
from zerostate.stack.store.segments.format.table import Part

TraceNumbers = npt.NDArray[np.uint32]
"""A number for each trace, sorted: the last four bytes of its id, which are random. Two
traces that share it cost a look in vain."""


@dataclass(frozen=True, slots=True, eq=False, weakref_slot=True)
class Segment:
    """What is known of a segment without reading it.

    Attributes:
        number: The name of its file; 0 while it is in memory only.
        table: Its spans, as long as they are in memory.
        stored_ns: When it was stored, by `StoreTime`.
        file_bytes: The size of its file.
        checksum: The CRC-32 of its file.
        request_bytes: Bytes of the requests that its spans came in.
        span_count: Spans in it.
        first_start_ns: The earliest start of a span.
        last_start_ns: The latest.
        traces: The traces that have spans in it.
        linked: The traces that its spans link to.
        labels: What occurs in it.
        values: The values of its attributes, as soon as it is on disk.
    """

    span_count: int
    first_start_ns: int
    last_start_ns: int
    traces: TraceNumbers
    linked: TraceNumbers
    labels: Labels
    values: ValueFilter = ANY_VALUE
    request_bytes: int = 0
    number: int = 0
    stored_ns: int = 0
    file_bytes: int = 0
    checksum: int = 0
    table: pa.Table | None = None

    @classmethod
    def of(cls, part: Part, request_bytes: int = 0) -> "Segment":
        """Return what there is to know about some spans in memory."""
        table = part.table
        starts = pc.min_max(table["start_ns"]).as_py()
        done = ("service", "operation", "kind")
        spans = table.select(done).group_by(done).aggregate([([], "count_all")])
        return cls(
            span_count=table.num_rows,
            first_start_ns=starts["min"],
            last_start_ns=starts["max"],
            traces=trace_numbers(table["trace_id"]),
            linked=trace_numbers(_linked(table)),
            labels=Labels(
                columns=Listing(frozenset(table.column_names) - frozenset(FIXED.names)),
                rest_keys=texts_listing(part.rest_keys),
                event_keys=texts_listing(part.event_keys),
                link_keys=texts_listing(part.link_keys),
                resources=texts_listing(pc.unique(table["resource"]).to_pylist()),
                scopes=texts_listing(pc.unique(table["scope"]).to_pylist()),
                operations=operations_listing(
                    {
                        (one["service"], Operation(one["operation"], one["kind"])): (
                            one["count_all"]
                        )
                        for one in spans.to_pylist()
                    }
                ),
            ),
            request_bytes=request_bytes,
            table=table,
        )

    @classmethod
    def merged(cls, segments: Sequence["Segment"], table: pa.Table) -> "Segment":
        """Return what there is to know about segments whose spans are in `table` now."""
        return cls(
            stored_ns=max(one.stored_ns for one in segments),
            request_bytes=sum(one.request_bytes for one in segments),
            span_count=sum(one.span_count for one in segments),
            first_start_ns=min(one.first_start_ns for one in segments),
            last_start_ns=max(one.last_start_ns for one in segments),
            traces=np.unique(np.concatenate([one.traces for one in segments])),
            linked=np.unique(np.concatenate([one.linked for one in segments])),
            labels=Labels.union(one.labels for one in segments),
            table=table,
        )

    def on_disk(self, number: int, stored_ns: int, contents: pa.Buffer) -> "Segment":
        """Return this segment, now in memory, as the file with these contents."""
        return replace(
            self,
            values=ValueFilter.of(self.table),
            number=number,
            stored_ns=stored_ns,
            file_bytes=len(contents),
            checksum=zlib.crc32(contents),
            table=None,
        )

    def holds(self, numbers: TraceNumbers) -> npt.NDArray[np.bool_]:
        """Return for each trace whether it may have spans here."""
        return _among(numbers, self.traces)

    def shares(self, numbers: TraceNumbers) -> bool:
        """Return whether any of the traces may have spans here."""
        few, many = sorted((numbers, self.traces), key=len)
        return bool(_among(few, many).any())

    def links_to(self, numbers: TraceNumbers) -> npt.NDArray[np.bool_]:
        """Return for each trace whether a span here may link to it."""
        return _among(numbers, self.linked)


def trace_numbers(ids: pa.ChunkedArray | Iterable[bytes]) -> TraceNumbers:
    """Return the number of each distinct trace id, sorted."""
    if isinstance(ids, pa.ChunkedArray):
        data = b"".join(
            chunk.buffers()[1][chunk.offset * 16 : (chunk.offset + len(chunk)) * 16]
            for chunk in ids.chunks
        )
    else:
        data = b"".join(ids)
    return np.unique(np.frombuffer(data, ">u4")[3::4].astype(np.uint32))


def _among(numbers: TraceNumbers, known: TraceNumbers) -> npt.NDArray[np.bool_]:
    if not len(known):
        return np.zeros(len(numbers), bool)
    at = np.searchsorted(known, numbers)
    return np.equal(known[np.minimum(at, len(known) - 1)], numbers)


def _linked(table: pa.Table) -> list[bytes]:
    links = pc.list_flatten(table["links"])
    return (
        pc.unique(pc.struct_field(links, "trace_id")).to_pylist() if len(links) else []
    )
