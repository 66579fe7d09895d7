"""Exported traces round-trip through the file importer."""

import io
import json

from hypothesis import assume, example, given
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
    """Return the spans of serialized requests, each with its resource and scope."""
    return [
        (resource.resource, scope.scope, span)
        for payload in payloads
        for resource in decode_protobuf(payload).batch.resource_spans
        for scope in resource.scope_spans
        for span in scope.spans
    ]


def _read(content):
    return [portion.batch for portion in read_trace_file(io.BytesIO(content))]


@given(_sent)
def test_otlp_json_lines_round_trip(sent):
    lines = [
        json.dumps(
            resource_spans_to_json(decode_protobuf(payload).batch.resource_spans)
        )
        for payload in sent
    ]
    batches = _read("\r\n".join(lines).encode())

    assert _spans(imported.payload for imported in batches) == _spans(sent)


@given(_sent)
def test_concatenated_and_length_prefixed_protobuf_round_trips(sent):
    payloads = [decode_protobuf(payload).batch.payload for payload in sent]
    with_lengths = b"".join(
        len(payload).to_bytes(4, "big") + payload for payload in payloads if payload
    )

    for content in (b"".join(payloads), with_lengths):
        if content:
            assert _spans(imported.payload for imported in _read(content)) == _spans(
                sent
            )


def _comparable(trace):
    """Normalise a Jaeger trace by inlining the processes and sorting the spans."""
    processes = trace["processes"]
    spans = [
        jaeger_span | {"processID": processes[jaeger_span["processID"]]}
        for jaeger_span in trace["spans"]
    ]
    return trace["traceID"], sorted(spans, key=json.dumps)


def _root_with(*links):
    return batch(of_service("a", span(1, 1, links=links))).resource_spans


@given(requests)
@example(_root_with((1, 2), (1, 2)))
@example(_root_with((2, 2), (1, 3), (2, 2), (1, 4)))
@example(
    batch(
        of_service("a", span(1, 1, attributes=(("error", "timeout"),)))
    ).resource_spans
)
def test_jaeger_json_round_trips(sent):
    # In Jaeger's format, such an attribute is the span's status.
    flags = [("error", value) for value in (True, False, "true", "false")]
    spans = [row[-1] for row in _spans([encode_protobuf(sent)])]
    assume(
        not any(flag in sent_span.attributes for sent_span in spans for flag in flags)
    )
    stored = traces_of(decode_protobuf(encode_protobuf(sent)).batch)
    written = [trace_to_jaeger(trace) for trace in stored]
    again = [
        trace_to_jaeger(trace)
        for read in _read(json.dumps({"data": written}).encode())
        for trace in traces_of(read)
    ]

    assert list(map(_comparable, again)) == list(map(_comparable, written))


@given(requests, st.integers(1, 400))
def test_rebatching_preserves_spans_and_respects_size_limit(sent, max_bytes):
    batch = decode_protobuf(encode_protobuf(sent)).batch
    rebatched = list(requests_of([batch, batch], max_bytes))

    assert _spans(payload for payload, _ in rebatched) == 2 * _spans([batch.payload])
    assert [len(_spans([payload])) for payload, _ in rebatched] == [
        count for _, count in rebatched
    ]
    assert all(len(payload) <= max_bytes or count == 1 for payload, count in rebatched)
