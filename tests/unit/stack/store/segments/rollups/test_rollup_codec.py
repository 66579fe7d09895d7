"""The rollups that are stored for each service of a segment."""

from kit.stack.spans import of_service, span
from zerostate.stack.otlp import encode_protobuf
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedRollups,
    decode_rollup,
)
from zerostate.stack.store.segments.write.signal import SPANS


def test_names_that_differ_only_in_invalid_utf8_stay_with_their_service():
    cafe = of_service("cafe", span(1, 1, "order-A"), span(2, 1, "order-B"))
    body = encode_protobuf([cafe, of_service("till", span(3, 1, "pay"))])
    body = body.replace(b"order-A", b"order-\xe8").replace(b"order-B", b"order-\xe9")
    table = SPANS.segment(SPANS.decode([body])[0]).table

    services = EncodedRollups.of_spans(table).services

    expected = {"cafe": [("cafe", "order-\ufffd")] * 2, "till": [("till", "pay")]}
    assert [name for name, *_ in services] == list(expected)
    for name, *encoded in services:
        for rollup in map(decode_rollup, encoded):
            spans = [
                series[:2]
                for series, _, durations, _ in rollup.rows()
                for _ in range(sum(durations.counts))
            ]
            assert spans == expected[name]
