"""Serialization of a subset of decoded spans, without parsing them."""

from collections.abc import Iterable
from itertools import groupby
from operator import itemgetter
from typing import Final

from zerostate.stack.otlp.columns import Columns, Spans
from zerostate.stack.otlp.fields import Numbers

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
    return _repeated(
        _RESOURCE_SPANS,
        (
            columns.resources[resource]
            + _repeated(
                _CONTENT,
                (
                    columns.scopes[scope]
                    + _repeated(_CONTENT, map(itemgetter(2), of_scope))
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
