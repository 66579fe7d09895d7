import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.otlp_strategies import requests
from kit.stack.pipelines import request, spans_of
from zerostate.stack.otlp import ResourceSpans, Span
from zerostate.stack.otlp.protobuf_encode import encode_protobuf
from zerostate.stack.pipelines.span_batch import SpanBatch


@given(requests, st.randoms(use_true_random=False))
def test_any_span_selection_encodes_losslessly(
    request: tuple[ResourceSpans, ...], random
) -> None:
    body = encode_protobuf(request)
    batch, accepted = SpanBatch.decode(body)
    expected = spans_of(body)
    assert accepted.span_count == len(expected)
    if batch is None:
        assert not expected
        return
    is_kept = np.array([random.random() < 0.5 for _ in expected])
    kept = batch.where(is_kept)
    assert len(kept) == is_kept.sum()
    if len(kept):
        chosen = [entry for entry, keep in zip(expected, is_kept, strict=True) if keep]
        assert spans_of(kept.encode()) == chosen


@given(requests)
def test_column_accessors_match_object_model(
    request: tuple[ResourceSpans, ...],
) -> None:
    body = encode_protobuf(request)
    batch, _ = SpanBatch.decode(body)
    spans = [entry[-1] for entry in spans_of(body)]
    if batch is None:
        return
    names = batch.names()
    assert [names.distinct[i] for i in names.numbers] == [span.name for span in spans]
    assert batch.trace_ids() == [span.trace_id for span in spans]
    for key in {key for span in spans for key, _ in span.attributes} | {"none"}:
        values = batch.attribute(key)
        assert [values.distinct[i] for i in values.numbers] == [
            dict(span.attributes).get(key) for span in spans
        ]


@given(requests)
def test_with_attributes_removes_attributes(
    request: tuple[ResourceSpans, ...],
) -> None:
    body = encode_protobuf(request)
    batch, _ = SpanBatch.decode(body)
    if batch is None:
        return
    changed = batch.with_attributes(
        np.ones(len(batch), bool),
        lambda pairs: tuple(pair for pair in pairs if not isinstance(pair[1], int)),
    )
    expected = [
        tuple(pair for pair in entry[-1].attributes if not isinstance(pair[1], int))
        for entry in spans_of(body)
    ]
    assert [entry[-1].attributes for entry in spans_of(changed.encode())] == expected


def test_unmodified_request_is_not_reencoded() -> None:
    body = request(Span(b"\1" * 16, b"\2" * 8), Span(b"\1" * 16, b"\3" * 8))
    spans, _ = SpanBatch.decode(body)
    assert spans.encode() is body
    assert spans[:1].encode() == request(Span(b"\1" * 16, b"\2" * 8))
