"""Whatever is exported can be imported again."""

import io
import json

from hypothesis import example, given
from hypothesis import strategies as st

from kit.stack.otlp_strategies import requests
from kit.stack.spans import batch, of_service, span
from zerostate.stack.api.jaeger.json_model import trace_to_jaeger
from zerostate.stack.otlp import (
    decode_protobuf,
    encode_protobuf,
    resource_spans_to_json,
)
from zerostate.stack.store import traces_of
from zerostate.stack.trace_files import read_trace_file, requests_of

_sent = st.lists(requests.map(encode_protobuf), min_size=1, max_size=3)


def _spans(payloads):
    """Return the spans in requests, each with what it belongs to."""
    return [
        (resource.resource, scope.scope, span)
        for payload in payloads
        for resource in decode_protobuf(payload).batch.resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    ]


def _read(content):
    return [one.batch for one in read_trace_file(io.BytesIO(content))]


@given(_sent)
def test_otlp_json_one_request_a_line(sent):
    lines = [
        json.dumps(resource_spans_to_json(decode_protobuf(one).batch.resource_spans))
        for one in sent
    ]
    found = _read("\r\n".join(lines).encode())

    assert _spans(one.payload for one in found) == _spans(sent)


@given(_sent)
def test_otlp_protobuf_in_a_row_and_with_lengths(sent):
    taken = [decode_protobuf(one).batch.payload for one in sent]
    with_lengths = b"".join(len(one).to_bytes(4, "big") + one for one in taken if one)

    for content in (b"".join(taken), with_lengths):
        if content:
            assert _spans(one.payload for one in _read(content)) == _spans(sent)


def _comparable(trace):
    """Return a trace in Jaeger's JSON with each span's process in it, in one order."""
    processes = trace["processes"]
    spans = [one | {"processID": processes[one["processID"]]} for one in trace["spans"]]
    return trace["traceID"], sorted(spans, key=json.dumps)


def _root_with(*links):
    return batch(of_service("a", span(1, 1, links=links))).resource_spans


@given(requests)
@example(_root_with((1, 2), (1, 2)))
@example(_root_with((2, 2), (1, 3), (2, 2), (1, 4)))
def test_jaegers_json_says_the_same_after_a_round_trip(sent):
    stored = traces_of(decode_protobuf(encode_protobuf(sent)).batch)
    written = [trace_to_jaeger(one) for one in stored]
    again = [
        trace_to_jaeger(trace)
        for read in _read(json.dumps({"data": written}).encode())
        for trace in traces_of(read)
    ]

    assert list(map(_comparable, again)) == list(map(_comparable, written))


@given(requests, st.integers(1, 400))
def test_requests_of_any_size_have_the_same_spans(sent, max_bytes):
    batch = decode_protobuf(encode_protobuf(sent)).batch
    cut = list(requests_of([batch, batch], max_bytes))

    assert _spans(payload for payload, _ in cut) == 2 * _spans([batch.payload])
    assert [len(_spans([payload])) for payload, _ in cut] == [count for _, count in cut]
    assert all(len(payload) <= max_bytes or count == 1 for payload, count in cut)
