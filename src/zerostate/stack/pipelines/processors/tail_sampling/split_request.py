"""Extraction of selected traces from a serialized request."""

from collections.abc import Set as AbstractSet
from itertools import pairwise
from typing import Final

import numpy as np

from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents
from zerostate.stack.pipelines.request_bytes import SpanLocations, encode_spans
from zerostate.stack.pipelines.span_batch import SpanBatch

_TRACE_ID: Final = (0x0A, 0x10)
"""Tag and length of the trace id, which is the first field of a span."""

_ID_BYTES: Final = 16


def extract_traces(body: bytes, traces: AbstractSet[bytes]) -> tuple[bytes, int]:
    """Return a request with only the spans of `traces`, and its span count.

    The spans are copied without re-encoding.
    """
    try:
        return _extract_fast(body, traces)
    except FastPathError:
        spans, _ = SpanBatch.decode(body)
        if spans is None:
            return b"", 0
        selected = spans.where(membership_mask(traces, spans.trace_ids()))
        return selected.encode(), len(selected)


def _extract_fast(body: bytes, traces: AbstractSet[bytes]) -> tuple[bytes, int]:
    extents = SpanExtents()
    extents.add(body, 0)
    if not extents.starts:
        return b"", 0
    data = np.frombuffer(body, np.uint8)
    start, stop = (
        np.fromiter(offsets, np.int64, len(offsets))
        for offsets in (extents.starts, extents.ends)
    )
    if (stop - start < len(_TRACE_ID) + _ID_BYTES).any() or any(
        (data[start + position] != byte).any()
        for position, byte in enumerate(_TRACE_ID)
    ):
        raise FastPathError
    id_view = np.ndarray((len(data) - _ID_BYTES + 1,), "V16", data, strides=(1,))
    row = membership_mask(traces, id_view[start + len(_TRACE_ID)].tolist()).nonzero()[0]
    if len(row) == len(start):
        return body, len(row)
    resource, scope = (
        np.repeat(
            np.arange(len(ends)),
            [end - position for position, end in pairwise([0, *ends])],
        )
        for ends in (extents.resource_ends, extents.scope_ends)
    )
    locations = SpanLocations(row, start[row], stop[row], resource[row], scope[row])
    return encode_spans(body, locations, extents.resources, extents.scopes, {}), len(
        row
    )


def membership_mask(traces: AbstractSet[bytes], ids: list[bytes]) -> Numbers:
    return np.fromiter((trace_id in traces for trace_id in ids), bool, len(ids))
