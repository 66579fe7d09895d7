"""Trace files that rotation or a crash cut at either end."""

import gzip
import io
import json
import zlib
from itertools import accumulate

import pytest
import zstandard

from kit.stack.spans import batch, of_service, span
from zerostate.errors import TraceFileError
from zerostate.stack.otlp import resource_spans_to_json
from zerostate.stack.trace_files import read_trace_file

_BATCHES = [batch(of_service("shöp", span(n, n, "<GET /{id}>"))) for n in range(1, 5)]
_REQUESTS = [resource_spans_to_json(item.resource_spans) for item in _BATCHES]
_LINES = [json.dumps(item, ensure_ascii=False).encode() + b"\n" for item in _REQUESTS]


def _frames(messages):
    return [len(message).to_bytes(4, "big") + message for message in messages]


_RECORDS = {
    "JSON Lines": _LINES,
    "protobuf": _frames(item.payload for item in _BATCHES),
    "zstd protobuf": _frames(zstandard.compress(item.payload) for item in _BATCHES),
    "zstd JSON": _frames(map(zstandard.compress, _LINES)),
}


def _read(content):
    """Return the span ids and the number of skipped items."""
    portions = list(read_trace_file(io.BytesIO(content)))
    ids = [
        int.from_bytes(item.span_id, "big")
        for portion in portions
        for resource in portion.batch.resource_spans
        for scope in resource.scope_spans
        for item in scope.spans
    ]
    return ids, sum(portion.left_out for portion in portions)


@pytest.mark.parametrize("records", _RECORDS.values(), ids=_RECORDS)
def test_complete_records_are_read_after_any_leading_fragment(records):
    # From offset 5: without only its length prefix, the first message is complete.
    for start in range(5, len(records[0]) - 1):
        assert _read(b"".join(records)[start:]) == ([2, 3, 4], 1), start


@pytest.mark.parametrize("records", _RECORDS.values(), ids=_RECORDS)
def test_complete_records_are_read_before_any_trailing_fragment(records):
    for missing in range(2, len(records[-1])):
        assert _read(b"".join(records)[:-missing]) == ([1, 2, 3], 1), missing


@pytest.mark.parametrize("records", _RECORDS.values(), ids=_RECORDS)
def test_file_cut_at_both_ends(records):
    assert _read(b"".join(records)[20:-20]) == ([2, 3], 2)


def test_leading_fragment_longer_than_detection_window():
    assert _read(b"x" * 100_000 + b'"}]}\n' + _LINES[1]) == ([2], 1)


def test_leading_zero_bytes_from_copytruncate_are_ignored():
    assert _read(bytes(3 << 20) + b"".join(_LINES)) == ([1, 2, 3, 4], 0)


@pytest.mark.parametrize("cut", [0, 1, 2])
def test_request_appended_to_unfinished_line_is_read(cut):
    lines = [line[:50] if n == cut else line for n, line in enumerate(_LINES)]

    assert _read(b"".join(lines)) == ([n + 1 for n in range(4) if n != cut], 1)


def test_truncated_gzip_yields_all_flushed_lines():
    compressor = zlib.compressobj(wbits=31)
    flushes = (
        compressor.compress(line) + compressor.flush(zlib.Z_SYNC_FLUSH)
        for line in _LINES
    )
    for count, content in enumerate(accumulate(flushes), start=1):
        assert _read(content) == (list(range(1, count + 1)), 1)


def test_compressed_file_with_leading_fragment():
    assert _read(gzip.compress(b"".join(_LINES)[20:])) == ([2, 3, 4], 1)


def test_indented_documents_before_truncated_one_are_read():
    content = "\n".join(json.dumps(item, indent=1) for item in _REQUESTS).encode()

    assert _read(content[:-40]) == ([1, 2, 3], 1)


def test_array_with_one_element_per_line_is_not_a_fragment():
    assert _read(b"[\n" + b",".join(_LINES) + b"]") == ([1, 2, 3, 4], 0)
    assert _read(b"[\n" + _LINES[0] + b"]") == ([1], 0)


@pytest.mark.parametrize("content", [_LINES[0][20:], _LINES[0][:-20], bytes(99)])
def test_file_without_complete_record_is_rejected(content):
    with pytest.raises(TraceFileError):
        _read(content)
