"""Detection of spans that a client sends again after a restart of the store.

The hashes of a `SpanWindow` end with their process, so these spans are compared with the
segments themselves. A file is read only for a span of one of its traces.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from operator import itemgetter
from typing import Final, final

import numpy as np

from zerostate.errors import StoreError
from zerostate.stack.otlp import Span, decode_protobuf
from zerostate.stack.otlp.column_decoder import ValidRequests
from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_selection import request_of
from zerostate.stack.store.segments.format.columns import SPAN_SCHEMA
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read.segment_cache import (
    matching_indices,
    segment_columns,
)
from zerostate.stack.store.segments.read.stored_spans import stored_spans
from zerostate.stack.store.segments.read.table_rows import columns_at
from zerostate.stack.store.segments.write.segment_set import SegmentSet
from zerostate.stack.store.writing.span_window import WINDOW_SPANS

_FINGERPRINT_OFFSET: Final = 12
"""The fingerprint of a trace is the last four bytes of its id."""

_TRACE_ID_OFFSET: Final = 2
"""The trace id is the first field of a span, after its tag and length."""


@final
class EarlierSpans:
    """The last `WINDOW_SPANS` spans of the segments that existed at the start."""

    def __init__(self, segment_set: SegmentSet, files: SegmentFiles) -> None:
        self._segment_set = segment_set
        self._files = files
        newest = list(_newest(segment_set.current.segments))
        self._last_start_ns = max(each.last_start_ns for each in newest)
        self._traces = np.sort(np.concatenate([each.traces for each in newest]))

    def may_contain(self, requests: ValidRequests) -> bool:
        """Return whether undecoded requests may have a span of an earlier trace."""
        first = _TRACE_ID_OFFSET + _FINGERPRINT_OFFSET
        data = requests.data
        words = {data[at + first : at + first + 4] for at in requests.extents.starts}
        return bool(self._is_earlier(np.frombuffer(b"".join(words), ">u4")).any())

    def contains(self, columns: Columns) -> Numbers:
        """Return a mask of the spans that a readable segment has with equal fields."""
        is_stored = np.zeros(len(columns), np.bool_)
        offsets = Spans(*columns.spans).trace_id + _FINGERPRINT_OFFSET
        traces = columns.values(offsets, ">u4").astype(np.uint32)
        starts_ns = columns.starts()
        rows = np.flatnonzero(starts_ns <= self._last_start_ns)
        rows = rows[self._is_earlier(traces[rows])]
        if not len(rows):
            return is_stored
        with self._segment_set.pin() as version:
            for segment in version.segments:
                is_candidate = segment.may_contain_traces(traces[rows])
                is_candidate &= starts_ns[rows] >= segment.first_start_ns
                is_candidate &= starts_ns[rows] <= segment.last_start_ns
                if is_candidate.any():
                    # The spans of a damaged segment must be stored again.
                    with suppress(StoreError, ValueError):
                        copies = self._copies(segment, columns, rows[is_candidate])
                        is_stored[copies] = True
        return is_stored

    def _is_earlier(self, traces: Numbers) -> Numbers:
        nearest = self._traces.take(self._traces.searchsorted(traces), mode="clip")
        return np.asarray(nearest == traces)

    def _copies(self, segment: Segment, columns: Columns, rows: Numbers) -> list[int]:
        """Return those of `rows` that equal a span of the segment."""
        offsets = Spans(*columns.spans[:, rows])
        trace_ids = columns.raw(offsets.trace_id, offsets.trace_id + 16)
        span_ids = columns.raw(offsets.span_id, offsets.span_id + 8)
        ids = segment_columns(segment, self._files, ("trace_id", "span_id"))
        indices = matching_indices(ids, trace_ids, span_ids)
        if not len(indices):
            return []
        names = *SPAN_SCHEMA.names, *segment.labels.columns.values
        table = segment_columns(segment, self._files, names)
        stored = {
            _key(row.span): _comparable(row.span)
            for batch in columns_at(table, indices)
            for row in stored_spans(batch)
        }
        request = decode_protobuf(request_of(columns, rows))
        received = (
            span
            for resource in request.batch.resource_spans
            for scope in resource.scope_spans
            for span in scope.spans
        )
        return [
            row
            for row, span in zip(rows.tolist(), received, strict=True)
            if stored.get(_key(span)) == _comparable(span)
        ]


def _newest(segments: Sequence[Segment]) -> Iterator[Segment]:
    span_count = 0
    for segment in sorted(segments, key=lambda each: -each.stored_ns):
        yield segment
        span_count += segment.span_count
        if span_count >= WINDOW_SPANS:
            return


def _key(span: Span) -> tuple[bytes, bytes, int, int]:
    return span.trace_id, span.span_id, span.kind, span.start_ns


def _comparable(span: Span) -> Span:
    """Sort the attributes, because a segment does not preserve their order."""
    return replace(span, attributes=tuple(sorted(span.attributes, key=itemgetter(0))))
