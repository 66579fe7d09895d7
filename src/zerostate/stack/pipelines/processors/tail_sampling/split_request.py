"""Spans of some traces, taken out of the bytes of a request."""

from collections.abc import Set as AbstractSet
from itertools import pairwise
from typing import Final

import numpy as np

from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_extents import SpanExtents, UnusualError
from zerostate.stack.pipelines.request_bytes import SpanPlaces, encode_places
from zerostate.stack.pipelines.span_batch import SpanBatch

_TRACE_ID: Final = (0x0A, 0x10)
"""Stand before the trace id, with which a span begins."""

_ID_BYTES: Final = 16


def cut(body: bytes, traces: AbstractSet[bytes]) -> tuple[bytes, int]:
    """Return a request with the spans of `traces` only, and how many these are.

    They stay as they stand in `body`.
    """
    try:
        return _cut(body, traces)
    except UnusualError:
        spans, _ = SpanBatch.decode(body)
        if spans is None:
            return b"", 0
        wanted = spans.where(are_among(traces, spans.trace_ids()))
        return wanted.encode(), len(wanted)


def _cut(body: bytes, traces: AbstractSet[bytes]) -> tuple[bytes, int]:
    found = SpanExtents()
    found.add(body, 0)
    if not found.begins:
        return b"", 0
    data = np.frombuffer(body, np.uint8)
    begin, stop = (
        np.fromiter(one, np.int64, len(one)) for one in (found.begins, found.ends)
    )
    if (stop - begin < len(_TRACE_ID) + _ID_BYTES).any() or any(
        (data[begin + at] != byte).any() for at, byte in enumerate(_TRACE_ID)
    ):
        raise UnusualError
    every = np.ndarray((len(data) - _ID_BYTES + 1,), "V16", data, strides=(1,))
    row = are_among(traces, every[begin + len(_TRACE_ID)].tolist()).nonzero()[0]
    if len(row) == len(begin):
        return body, len(row)
    resource, scope = (
        np.repeat(np.arange(len(ends)), [end - at for at, end in pairwise([0, *ends])])
        for ends in (found.resource_ends, found.scope_ends)
    )
    places = SpanPlaces(row, begin[row], stop[row], resource[row], scope[row])
    return encode_places(body, places, found.resources, found.scopes, {}), len(row)


def are_among(traces: AbstractSet[bytes], ids: list[bytes]) -> Numbers:
    """Return for each id whether it is one of `traces`."""
    return np.fromiter((one in traces for one in ids), bool, len(ids))
