"""Serialization of a subset of decoded spans, without parsing them."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from itertools import groupby
from operator import itemgetter
from typing import Final

from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents

# Protobuf tags (field number and wire type).
_RESOURCE_SPANS: Final = 0x0A
_CONTENT: Final = 0x12  # A resource's scopes, a scope's spans.

_CONTINUATION_BIT: Final = 0x80


def request_of(columns: Columns, rows: Numbers) -> bytes:
    """Return an ``ExportTraceServiceRequest`` with the spans in `rows`."""
    spans = Spans(*columns.spans[:, rows])
    entries = zip(
        spans.resource.tolist(),
        spans.scope.tolist(),
        columns.raw(spans.begin, spans.stop),
        strict=True,
    )
    return _request(entries, columns.resources, columns.scopes)


def split_request(body: bytes, part_bytes: int) -> Iterator[bytes]:
    """Yield requests of about `part_bytes` with the spans of `body`, or else `body` itself."""
    extents = SpanExtents()
    try:
        extents.add(body, 0)
    except (FastPathError, IndexError):
        yield body
        return
    # A resource and a scope are repeated in each part, which must not multiply the work.
    repeated = (extents.resources, extents.scopes)
    repeated_bytes = sum(max(map(len, each), default=0) for each in repeated)
    part_bytes = max(part_bytes, repeated_bytes)
    locations = enumerate(zip(extents.starts, extents.ends, strict=True))
    for _, part in groupby(locations, lambda each: each[1][0] // part_bytes):
        entries = (
            (
                bisect_right(extents.resource_ends, row),
                bisect_right(extents.scope_ends, row),
                body[start:end],
            )
            for row, (start, end) in part
        )
        yield _request(entries, extents.resources, extents.scopes)


def _request(
    entries: Iterable[tuple[int, int, bytes]],
    resources: Sequence[bytes],
    scopes: Sequence[bytes],
) -> bytes:
    """Assemble a request from each span with the indices of its resource and scope."""
    return _repeated(
        _RESOURCE_SPANS,
        (
            resources[resource]
            + _repeated(
                _CONTENT,
                (
                    scopes[scope] + _repeated(_CONTENT, map(itemgetter(2), of_scope))
                    for scope, of_scope in groupby(of_resource, itemgetter(1))
                ),
            )
            for resource, of_resource in groupby(entries, itemgetter(0))
        ),
    )


def _repeated(tag: int, messages: Iterable[bytes]) -> bytes:
    encoded = bytearray()
    for message in messages:
        encoded.append(tag)
        size = len(message)
        while size >= _CONTINUATION_BIT:
            encoded.append(size & 0x7F | _CONTINUATION_BIT)
            size >>= 7
        encoded.append(size)
        encoded += message
    return bytes(encoded)
