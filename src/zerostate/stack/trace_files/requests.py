"""Rebatching of spans into size-limited OTLP requests."""

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Final

from zerostate.stack.otlp import ResourceSpans, TraceBatch, encode_protobuf

MAX_REQUEST_BYTES: Final = 4 << 20
"""Maximum request size, the lowest limit among known receivers. A single span may exceed it."""


def requests_of(
    batches: Iterable[TraceBatch], max_bytes: int = MAX_REQUEST_BYTES
) -> Iterator[tuple[bytes, int]]:
    """Yield protobuf requests, each with its span count.

    Small batches are merged and large ones are split. At most `max_bytes` are buffered.
    """
    pending: list[bytes] = []
    size = span_count = 0
    for batch in batches:
        for payload, count in _split(batch, max_bytes):
            if pending and size + len(payload) > max_bytes:
                yield b"".join(pending), span_count
                pending, size, span_count = [], 0, 0
            # Concatenated requests form one request, because protobuf merges repeated
            # fields.
            pending.append(payload)
            size += len(payload)
            span_count += count
    if span_count:
        yield b"".join(pending), span_count


def _split(batch: TraceBatch, max_bytes: int) -> Iterator[tuple[bytes, int]]:
    if len(batch.payload) <= max_bytes or batch.span_count <= 1:
        if batch.span_count:
            yield batch.payload, batch.span_count
        return
    half = batch.span_count // 2
    for first, last in ((0, half), (half, batch.span_count)):
        part = tuple(_slice(batch.resource_spans, first, last))
        smaller = TraceBatch(part, encode_protobuf(part), last - first)
        yield from _split(smaller, max_bytes)


def _slice(
    resource_spans: Iterable[ResourceSpans], first: int, last: int
) -> Iterator[ResourceSpans]:
    """Yield the spans in the range [`first`, `last`), with their resources and scopes."""
    position = 0
    for resource in resource_spans:
        scopes = []
        for scope in resource.scope_spans:
            spans = scope.spans[max(0, first - position) : max(0, last - position)]
            if spans:
                scopes.append(replace(scope, spans=spans))
            position += len(scope.spans)
        if scopes:
            yield replace(resource, scope_spans=tuple(scopes))
