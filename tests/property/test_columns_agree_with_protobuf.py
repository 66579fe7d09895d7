"""The columnar span decoder and segment table agree with the protobuf library."""

from dataclasses import replace
from functools import cache

import numpy as np
import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from kit.plain_modules import plain_modules
from kit.processes.requirements import cannot_run
from kit.stack.otlp_bytes import canonical, damaged, non_canonical
from kit.stack.spans import batch, of_service, span
from zerostate.compiled.finder import fallback_reason
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
    DecodedRequest,
    decode_protobuf,
    service_name,
)
from zerostate.stack.otlp.column_decoder import (
    decode_requests,
    read_scanning,
    read_vectorised,
    validate_requests,
)
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.groups import find_items
from zerostate.stack.otlp.span_extents import FastPathError, SpanExtents
from zerostate.stack.store.model.records import SpanOrigin, StoredSpan
from zerostate.stack.store.segments.format.table import span_table
from zerostate.stack.store.segments.read.stored_spans import stored_spans
from zerostate.stack.store.segments.read.table_rows import columns_at


def _reprs(spans: list[StoredSpan]) -> list[str]:
    """Return each span's repr, which unlike equality distinguishes 1, 1.0 and True."""
    return [
        repr(
            replace(
                stored,
                span=replace(
                    stored.span,
                    attributes=tuple(sorted(stored.span.attributes, key=repr)),
                ),
            )
        )
        for stored in spans
    ]


def _library(body: bytes) -> DecodedRequest | str:
    try:
        return decode_protobuf(body)
    except OtlpDecodeError as error:
        return str(error)


def _spans(decoded: DecodedRequest) -> list[StoredSpan]:
    return [
        StoredSpan(
            span,
            SpanOrigin(
                resource_spans.resource,
                scope_spans.scope,
                resource_spans.schema_url,
                scope_spans.schema_url,
                service_name(resource_spans.resource),
            ),
        )
        for resource_spans in decoded.batch.resource_spans
        for scope_spans in resource_spans.scope_spans
        for span in scope_spans.spans
    ]


def _through_table(decoded: list[Columns]) -> list[StoredSpan]:
    if not decoded:
        return []
    table = span_table(*decoded).table
    batches = columns_at(table, np.arange(len(table)))
    return [row for batch in batches for row in stored_spans(batch)]


def _check(bodies: list[bytes]) -> None:
    decoded, outcomes = decode_requests(bodies)
    expected: list[StoredSpan] = []
    for body, outcome in zip(bodies, outcomes, strict=True):
        by_library = _library(body)
        if isinstance(by_library, str):
            assert isinstance(outcome, OtlpDecodeError)
            assert str(outcome) == by_library
        else:
            assert outcome == (
                by_library.batch.span_count,
                by_library.rejected_spans,
                by_library.rejected_because,
            )
            expected += _spans(by_library)
    assert _reprs(_through_table(decoded)) == _reprs(expected)
    if valid := validate_requests(bodies):
        # The store acknowledges such requests, and decodes their concatenation later.
        assert outcomes == [(count, 0, "") for count in valid.counts]
        assert decode_requests([b"".join(bodies)])[1] == [(len(expected), 0, "")]


@given(canonical)
def test_canonical_requests_match_library(body: bytes) -> None:
    _check([body])


@given(non_canonical)
def test_unknown_reordered_and_duplicate_fields_match_library(body: bytes) -> None:
    _check([body])


@given(st.lists(canonical | non_canonical | damaged, min_size=1, max_size=4))
def test_malformed_request_does_not_affect_others_in_batch(bodies: list[bytes]) -> None:
    _check(bodies)


@given(st.lists(canonical, min_size=2, max_size=4))
def test_table_does_not_depend_on_division_into_blocks(bodies: list[bytes]) -> None:
    blocks = [part for body in bodies for part in decode_requests([body])[0]]
    joined = [Columns.join(blocks)] if blocks else []
    assert _reprs(_through_table(blocks)) == _reprs(_through_table(joined))


def test_blocks_join_small_requests_and_leave_large_ones() -> None:
    sizes = (10, 10, 2**20, 10, 2**19, 2**19, 10)
    bodies = [
        batch(of_service("a", span(1, n + 1, attributes=(("k", "x" * size),)))).payload
        for n, size in enumerate(sizes)
    ]
    parts = [decode_requests([body])[0][0] for body in bodies]
    blocks = Columns.blocks(parts)
    assert [*map(len, blocks)] == [2, 1, 3, 1]
    assert blocks[1] is parts[2]
    assert _through_table(blocks) == _through_table(parts)


def _read(read, bodies: list[bytes]) -> object:
    try:
        extents, data, _ = find_items(bodies)
        columns = read(data, extents)
    except (FastPathError, IndexError, DecodeError, OtlpDecodeError):
        return None
    arrays = (getattr(columns, name) for name in Columns.__slots__)
    return [array.tolist() for array in arrays if isinstance(array, np.ndarray)]


@given(st.lists(canonical | non_canonical | damaged, min_size=1, max_size=2))
def test_scanner_matches_vectorised_reader(bodies: list[bytes]) -> None:
    assert _read(read_scanning, bodies) == _read(read_vectorised, bodies)


@pytest.mark.parametrize("value", ["", "a", True, 1, 2**34, 2**35, -1, 0.5])
def test_scanner_matches_vectorised_reader_if_an_attribute_byte_changes(value) -> None:
    body = batch(of_service("a", span(1, 1, attributes=(("k", value),)))).payload
    # The field's tag and size precede the key's.
    first = body.index(b"\x0a\x01k") - 2
    for offset in range(first, first + 2 + body[first + 1]):
        for byte in (0x10, 0x18, 0x21, body[offset] ^ 1, body[offset] ^ 0x80):
            changed = [body[:offset] + bytes([byte]) + body[offset + 1 :]]
            assert _read(read_scanning, changed) == _read(read_vectorised, changed)


def _extents(kind: type[SpanExtents], body: bytes) -> object:
    extents = kind()
    try:
        extents.add(body, 7)
    except (ValueError, IndexError) as error:
        return type(error).__name__
    return (
        extents.starts,
        extents.ends,
        extents.resources,
        extents.resource_ends,
        extents.scopes,
        extents.scope_ends,
    )


@given(canonical | non_canonical | damaged)
def test_compiled_span_extents_match_interpreted(body: bytes) -> None:
    if reason := fallback_reason():
        cannot_run("compiled", f"not compiled, because {reason}")

    assert _extents(SpanExtents, body) == _extents(_plain_extents(), body)


@cache
def _plain_extents() -> type[SpanExtents]:
    plain: type[SpanExtents] = plain_modules()[SpanExtents.__module__].SpanExtents
    return plain
