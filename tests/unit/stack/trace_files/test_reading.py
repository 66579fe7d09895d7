"""Files with traces, as tracing systems write them and people save them."""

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
_REQUESTS = [resource_spans_to_json(one.resource_spans) for one in _SENT]
_LINES = "\n".join(json.dumps(one, ensure_ascii=False) for one in _REQUESTS)
_JAEGER = {
    "data": [trace_to_jaeger(trace) for one in _SENT for trace in traces_of(one)]
}


def _with_length(message):
    return len(message).to_bytes(4, "big") + message


def _read(content):
    return list(read_trace_file(io.BytesIO(content)))


def _names(portions):
    return [
        (resource.resource.attributes[0][1], one.name)
        for portion in portions
        for resource in portion.batch.resource_spans
        for scope in resource.scope_spans
        for one in scope.spans
    ]


_SAVED = {
    "one request a line": _LINES.encode(),
    "with a byte-order mark": _LINES.encode("utf-8-sig"),
    "by Windows, with empty lines": _LINES.replace("\n", "\r\n\r\n").encode("utf-16"),
    "as UTF-16 without a mark": _LINES.encode("utf-16-be"),
    "with gzip": gzip.compress(_LINES.encode()),
    "with gzip, in two parts": b"".join(
        gzip.compress(one) for one in _LINES.encode().splitlines(keepends=True)
    ),
    "with zstd": zstandard.compress(_LINES.encode()),
    "spread over lines": "\n".join(
        json.dumps(one, indent=1) for one in _REQUESTS
    ).encode(),
    "as a list": b"\n\n" + json.dumps(_REQUESTS).encode(),
    "as Jaeger's page downloads it": json.dumps(_JAEGER, indent=2).encode(),
    "as a single trace of Jaeger's a line": "\n".join(
        map(json.dumps, _JAEGER["data"])
    ).encode(),
    "as protobuf": b"".join(one.payload for one in _SENT),
    "by the Collector, as protobuf": b"".join(
        _with_length(one.payload) for one in _SENT
    ),
    "by the Collector, as packed protobuf": b"".join(
        _with_length(zstandard.compress(one.payload)) for one in _SENT
    ),
    "by the Collector, as packed JSON": b"".join(
        _with_length(zstandard.compress(line.encode())) for line in _LINES.splitlines()
    ),
    "by Tempo": json.dumps(
        [{"batches": one["resourceSpans"]} for one in _REQUESTS]
    ).encode(),
}


@pytest.mark.parametrize("content", _SAVED.values(), ids=_SAVED)
def test_a_file_is_read_however_it_was_saved(content):
    assert _names(_read(content)) == 2 * [("shöp", "Kasse"), ("shöp", "op")]


@pytest.mark.parametrize("length", [ord("["), ord("{"), 0x5B0A20, 0x7B3020])
def test_a_length_that_looks_like_json_is_a_length(length):
    # Ids without zeros: those would be control characters, which JSON has not.
    def message(name):
        return batch(of_service("s", span(2**128 - 1, 2**64 - 1, name))).payload

    name = "n" * (length - len(message("")))
    while (excess := len(message(name)) - length) > 0:
        name = name[excess:]

    assert len(message(name)) == length
    assert _names(_read(_with_length(message(name)))) == [("s", name)]


class _Pipe(io.RawIOBase):
    """Hands out a byte at a time, as a slow writer's pipe may, and cannot go back."""

    def __init__(self, content):
        self._content = io.BytesIO(content)

    def readable(self):
        return True

    def readinto(self, buffer):
        return self._content.readinto(memoryview(buffer)[:1])


def test_a_pipe_is_read_however_little_comes_at_a_time():
    for content in (_SAVED["with gzip"], _SAVED["as protobuf"]):
        assert len(_names(read_trace_file(_Pipe(content)))) == 4


def test_a_line_that_cannot_be_read_does_not_cost_the_others():
    first, second = _LINES.splitlines()
    odd = '{"resourceSpans":[3]}'
    found = _read("\n".join([first, "{", odd, '{"a":1}', second, first[:99]]).encode())

    assert len(_names(found)) == 4
    assert [(one.left_out, one.what, one.because) for one in found if one.left_out] == [
        (1, "line", "line 2: not JSON"),
        (1, "line", "line 3: resourceSpans: not a JSON object"),
        (
            1,
            "line",
            "line 4: neither OTLP nor Jaeger's nor Zipkin's JSON: an object with 'a'",
        ),
        (1, "line", "line 6: not JSON"),
    ]


def test_spans_without_ids_and_other_signals_are_left_out_and_counted():
    nameless = encode_protobuf((of_service("a", span(0, 1), span(1, 0), span(1, 1)),))
    [portion] = _read(nameless)
    [metrics] = _read(b'{"resourceMetrics":[]}')

    assert (portion.batch.span_count, portion.left_out) == (1, 2)
    assert portion.because == "trace id must be 16 bytes, not all zero"
    assert (metrics.left_out, metrics.what) == (1, "request")
    assert metrics.because == "metrics, not spans"


_REFUSED = {
    b"": "the file is empty",
    b" \r\n ": "the file is empty",
    b"PK\x03\x04...": "a zip archive: unpack it first",
    b"<!DOCTYPE html>": "a web page or XML",
    b"time,span\n": "it begins with b'time,span",
    b"{ 'a': 1 }": "not JSON: .* line 1 column 3",
    b'{"a": 1, "b": 2}': "an object with 'a', 'b'",
    b"[3]": "no traces: the JSON has '3' in it",
    b'{"data": null, "errors": [{"msg": "trace not found"}]}': "trace not found",
    b"[" * 5_000 + b"]" * 5_000: "not JSON|no traces",
    gzip.compress(_LINES.encode())[:-20]: "the file breaks off",
    _SENT[0].payload[:-9]: "the file breaks off",
    _with_length(_SENT[0].payload)[:-9]: "the file breaks off",
    # Three hundred million bytes are promised.
    b"\x0a\x80\x86\x87\x8f\x01" + b"\x12": "longer than 256 MiB",
    _with_length(_SENT[0].payload) + b"\xff\xff\xff\xff": "longer than 256 MiB",
    _SENT[0].payload + b"\x12\x01a": "not OTLP protobuf, or damaged",
}


@pytest.mark.parametrize(
    ("content", "words"), _REFUSED.items(), ids=range(len(_REFUSED))
)
def test_what_is_no_file_with_traces_is_refused_with_the_cause(content, words):
    with pytest.raises(TraceFileError, match=words):
        _read(content)


def test_what_came_before_the_damage_is_read():
    found = read_trace_file(io.BytesIO(_SAVED["by the Collector, as protobuf"][:-9]))

    assert len(_names([next(found)])) == 2
    with pytest.raises(TraceFileError):
        next(found)
