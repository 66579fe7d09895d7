"""Format detection and error handling of the trace file reader."""

import gzip
import io
import json

import pytest
import zstandard

from kit.stack.spans import batch, of_service, span
from zerostate.errors import TraceFileError
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.otlp import encode_protobuf, resource_spans_to_json
from zerostate.stack.store import traces_of
from zerostate.stack.trace_files import read_trace_file

_SENT = [batch(of_service("shöp", span(n, 1, "Kasse"), span(n, 2))) for n in (1, 2)]
_REQUESTS = [resource_spans_to_json(item.resource_spans) for item in _SENT]
_LINES = "\n".join(json.dumps(item, ensure_ascii=False) for item in _REQUESTS)
_JAEGER = {
    "data": [trace_to_jaeger(trace) for item in _SENT for trace in traces_of(item)]
}


def _with_length(message):
    return len(message).to_bytes(4, "big") + message


def _read(content):
    return list(read_trace_file(io.BytesIO(content)))


def _names(portions):
    return [
        (resource.resource.attributes[0][1], decoded_span.name)
        for portion in portions
        for resource in portion.batch.resource_spans
        for scope in resource.scope_spans
        for decoded_span in scope.spans
    ]


_VALID_FILES = {
    "JSON Lines": _LINES.encode(),
    "with a byte-order mark": _LINES.encode("utf-8-sig"),
    "by Windows, with empty lines": _LINES.replace("\n", "\r\n\r\n").encode("utf-16"),
    "as UTF-16 without a mark": _LINES.encode("utf-16-be"),
    "with gzip": gzip.compress(_LINES.encode()),
    "with gzip, in two parts": b"".join(
        gzip.compress(item) for item in _LINES.encode().splitlines(keepends=True)
    ),
    "with zstd": zstandard.compress(_LINES.encode()),
    "indented": "\n".join(json.dumps(item, indent=1) for item in _REQUESTS).encode(),
    "as a list": b"\n\n" + json.dumps(_REQUESTS).encode(),
    "Jaeger UI download": json.dumps(_JAEGER, indent=2).encode(),
    "one Jaeger trace per line": "\n".join(map(json.dumps, _JAEGER["data"])).encode(),
    "as protobuf": b"".join(item.payload for item in _SENT),
    "by the Collector, as protobuf": b"".join(
        _with_length(item.payload) for item in _SENT
    ),
    "by the Collector, as compressed protobuf": b"".join(
        _with_length(zstandard.compress(item.payload)) for item in _SENT
    ),
    "by the Collector, as compressed JSON": b"".join(
        _with_length(zstandard.compress(line.encode())) for line in _LINES.splitlines()
    ),
    "by Tempo": json.dumps(
        [{"batches": item["resourceSpans"]} for item in _REQUESTS]
    ).encode(),
}


@pytest.mark.parametrize("content", _VALID_FILES.values(), ids=_VALID_FILES)
def test_supported_formats_are_read(content):
    assert _names(_read(content)) == 2 * [("shöp", "Kasse"), ("shöp", "op")]


@pytest.mark.parametrize("length", [ord("["), ord("{"), 0x5B0A20, 0x7B3020])
def test_length_prefix_resembling_json_is_detected(length):
    # Avoid zero bytes in ids: control characters would rule out JSON.
    def message(name):
        return batch(of_service("s", span(2**128 - 1, 2**64 - 1, name))).payload

    name = "n" * (length - len(message("")))
    while (excess := len(message(name)) - length) > 0:
        name = name[excess:]

    assert len(message(name)) == length
    assert _names(_read(_with_length(message(name)))) == [("s", name)]


class _Pipe(io.RawIOBase):
    """A non-seekable stream that returns one byte per read."""

    def __init__(self, content):
        self._content = io.BytesIO(content)

    def readable(self):
        return True

    def readinto(self, buffer):
        return self._content.readinto(memoryview(buffer)[:1])


def test_non_seekable_stream_with_short_reads():
    for content in (_VALID_FILES["with gzip"], _VALID_FILES["as protobuf"]):
        assert len(_names(read_trace_file(_Pipe(content)))) == 4


def test_invalid_lines_are_skipped():
    first, second = _LINES.splitlines()
    odd = '{"resourceSpans":[3]}'
    portions = _read(
        "\n".join([first, "{", odd, '{"a":1}', second, first[:99]]).encode()
    )

    assert len(_names(portions)) == 4
    assert [
        (portion.left_out, portion.what, portion.because)
        for portion in portions
        if portion.left_out
    ] == [
        (1, "line", "line 2: invalid JSON"),
        (1, "line", "line 3: resourceSpans: expected a JSON object"),
        (
            1,
            "line",
            "line 4: expected OTLP, Jaeger or Zipkin JSON, got an object with keys 'a'",
        ),
        (1, "line", "line 6: invalid JSON"),
    ]


def test_invalid_spans_and_other_signals_are_skipped_and_counted():
    nameless = encode_protobuf((of_service("a", span(0, 1), span(1, 0), span(1, 1)),))
    [portion] = _read(nameless)
    [metrics] = _read(b'{"resourceMetrics":[]}')

    assert (portion.batch.span_count, portion.left_out) == (1, 2)
    assert portion.because == "trace id must be 16 bytes, not all zero"
    assert (metrics.left_out, metrics.what) == (1, "request")
    assert metrics.because == "metrics, not spans"


_INVALID_FILES = {
    b"": "file is empty",
    b" \r\n ": "file is empty",
    b"PK\x03\x04...": "a zip archive; extract it first",
    b"<!DOCTYPE html>": "HTML or XML",
    b"time,span\n": "starts with b'time,span",
    b"{ 'a': 1 }": "invalid JSON: .* line 1 column 3",
    b'{"a": 1, "b": 2}': "an object with keys 'a', 'b'",
    b"[3]": "expected a JSON object with traces, got '3'",
    b'{"data": null, "errors": [{"msg": "trace not found"}]}': "trace not found",
    b"[" * 5_000 + b"]" * 5_000: "invalid JSON|expected a JSON object with traces",
    gzip.compress(_LINES.encode())[:20]: "file is truncated",
    _SENT[0].payload[:-9]: "file is truncated",
    _with_length(_SENT[0].payload)[:-9]: "file is truncated",
    # The length prefix declares 300 MB.
    b"\x0a\x80\x86\x87\x8f\x01" + b"\x12": "exceeds 256 MiB",
    _with_length(_SENT[0].payload) + b"\xff\xff\xff\xff": "exceeds 256 MiB",
    _SENT[0].payload + b"\x12\x01a": "invalid or corrupt OTLP protobuf",
}


@pytest.mark.parametrize(
    ("content", "message"), _INVALID_FILES.items(), ids=range(len(_INVALID_FILES))
)
def test_invalid_file_is_rejected_with_cause(content, message):
    with pytest.raises(TraceFileError, match=message):
        _read(content)


def test_batches_before_corruption_are_yielded():
    portions = read_trace_file(io.BytesIO(_SENT[0].payload + b"\x12\x01a"))

    assert len(_names([next(portions)])) == 2
    with pytest.raises(TraceFileError):
        next(portions)
