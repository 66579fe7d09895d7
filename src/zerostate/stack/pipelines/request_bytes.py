"""Assembly of export requests from slices of already serialized spans."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from operator import itemgetter
from typing import Final

import numpy as np

from zerostate.stack.otlp.fields import Numbers

# Protobuf tags (field number and wire type).
_RESOURCE_SPANS: Final = b"\x0a"
_CONTENT: Final = b"\x12"  # A resource's scopes, a scope's spans.

_CONTINUATION_BIT: Final = 0x80
"""Set in every byte of a varint except the last."""

_BITS_PER_BYTE: Final = 7

_VARINT_MAXIMA: Final = np.array(
    [(1 << _BITS_PER_BYTE * count) - 1 for count in range(1, 5)]
)
"""Largest values of varints with one to four bytes."""


@dataclass(frozen=True, slots=True, eq=False)
class SpanLocations:
    """Locations of serialized spans, in columnar form.

    Attributes:
        row: Index of the span in its request.
        begin: Start offset of the ``Span`` message.
        stop: End offset of the message.
        resource: Index of the span's resource.
        scope: Index of the span's scope.
    """

    row: Numbers
    begin: Numbers
    stop: Numbers
    resource: Numbers
    scope: Numbers


def encode_spans(
    data: bytes,
    locations: SpanLocations,
    resources: Sequence[bytes],
    scopes: Sequence[bytes],
    replaced: Mapping[int, bytes],
) -> bytes:
    """Build an ``ExportTraceServiceRequest`` from the spans at `locations` in `data`.

    `resources` and `scopes` are serialized without their spans. `replaced` maps rows to
    replacement ``Span`` messages.
    """
    request: list[bytes] = []
    runs = zip(*(column.tolist() for column in _runs(locations, replaced)), strict=True)
    for resource, resource_runs in groupby(runs, key=itemgetter(0)):
        content = [resources[resource]]
        for scope, scope_runs in groupby(resource_runs, key=itemgetter(1)):
            spans = [scopes[scope]]
            for _, _, row, size, start, stop in scope_runs:
                if row in replaced:
                    spans += (_CONTENT, _varint(len(replaced[row])), replaced[row])
                else:
                    spans += (_CONTENT, _varint(size), data[start:stop])
            content += _message(_CONTENT, spans)
        request += _message(_RESOURCE_SPANS, content)
    return b"".join(request)


def _runs(
    locations: SpanLocations, replaced: Mapping[int, bytes]
) -> tuple[Numbers, ...]:
    """Merge adjacent spans into runs, recording the size of each run's first span."""
    row, start, stop = locations.row, locations.begin, locations.stop
    size = stop - start
    # Each message is preceded by its tag and length.
    prefix_bytes = 2 + np.searchsorted(_VARINT_MAXIMA, size)
    is_run_start = np.ones(len(row), bool)
    # Two spans of one scope may be separated by an unselected span or another field.
    is_run_start[1:] = (locations.scope[1:] != locations.scope[:-1]) | (
        start[1:] - stop[:-1] != prefix_bytes[1:]
    )
    if replaced:
        is_replaced = np.isin(row, list(replaced))
        is_run_start |= is_replaced
        is_run_start[1:] |= is_replaced[:-1]
    firsts = is_run_start.nonzero()[0]
    lasts = np.append(firsts, len(row))[1:] - 1
    columns = (locations.resource, locations.scope, row, size, start)
    return (*(column[firsts] for column in columns), stop[lasts])


def _message(tag: bytes, parts: list[bytes]) -> tuple[bytes, bytes, bytes]:
    body = b"".join(parts)
    return tag, _varint(len(body)), body


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number >= _CONTINUATION_BIT:
        encoded.append(number & (_CONTINUATION_BIT - 1) | _CONTINUATION_BIT)
        number >>= _BITS_PER_BYTE
    encoded.append(number)
    return bytes(encoded)
