"""Spans that went through columns and the store's table, beside the library's."""

from dataclasses import replace
from functools import cache

from hypothesis import given
from hypothesis import strategies as st

from kit.plain_modules import plain_modules
from kit.processes.requirements import cannot_run
from kit.stack.otlp_bytes import damaged, unusual, usual
from zerostate.compiled.finder import why_plain
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp import (
    DecodedRequest,
    decode_protobuf,
    service_name,
)
from zerostate.stack.otlp.column_decoder import decode_requests
from zerostate.stack.otlp.columns import Columns
from zerostate.stack.otlp.span_extents import SpanExtents
from zerostate.stack.store.records import SpanOrigin, StoredSpan
from zerostate.stack.store.segments.format.table import part_of
from zerostate.stack.store.segments.read.stored_spans import stored_spans


def _told(spans: list[StoredSpan]) -> list[str]:
    """Return each span in words, which differ for 1, 1.0 and True."""
    return [
        repr(
            replace(
                one,
                span=replace(
                    one.span, attributes=tuple(sorted(one.span.attributes, key=repr))
                ),
            )
        )
        for one in spans
    ]


def _library(body: bytes) -> DecodedRequest | str:
    try:
        return decode_protobuf(body)
    except OtlpDecodeError as error:
        return str(error)


def _spans(decoded: DecodedRequest) -> list[StoredSpan]:
    return [
        StoredSpan(
            one,
            SpanOrigin(
                of_resource.resource,
                of_scope.scope,
                of_resource.schema_url,
                of_scope.schema_url,
                service_name(of_resource.resource),
            ),
        )
        for of_resource in decoded.batch.resource_spans
        for of_scope in of_resource.scope_spans
        for one in of_scope.spans
    ]


def _held(decoded: list[Columns]) -> list[StoredSpan]:
    if not decoded:
        return []
    table = part_of(Columns.join(decoded)).table
    columns = [column.to_pylist() for column in table.columns]
    return list(stored_spans(table.column_names, zip(*columns, strict=True)))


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
    assert _told(_held(decoded)) == _told(expected)


@given(usual)
def test_what_exporters_write(body: bytes) -> None:
    _check([body])


@given(unusual)
def test_fields_that_are_unknown_out_of_place_or_there_twice(body: bytes) -> None:
    _check([body])


@given(st.lists(usual | unusual | damaged, min_size=1, max_size=4))
def test_a_request_that_fails_leaves_no_trace(bodies: list[bytes]) -> None:
    _check(bodies)


def _extents(kind: type[SpanExtents], body: bytes) -> object:
    found = kind()
    try:
        found.add(body, 7)
    except (ValueError, IndexError) as error:
        return type(error).__name__
    return (
        found.begins,
        found.ends,
        found.resources,
        found.resource_ends,
        found.scopes,
        found.scope_ends,
    )


@given(usual | unusual | damaged)
def test_spans_are_found_in_the_same_places_compiled_or_not(body: bytes) -> None:
    if reason := why_plain():
        cannot_run("compiled", f"not compiled, because {reason}")

    assert _extents(SpanExtents, body) == _extents(_plain_extents(), body)


@cache
def _plain_extents() -> type[SpanExtents]:
    plain: type[SpanExtents] = plain_modules()[SpanExtents.__module__].SpanExtents
    return plain
