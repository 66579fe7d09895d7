"""With the real sanitiser, secrets in any span field are absent from the encoded request."""

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)
from opentelemetry.trace import Link, SpanContext, StatusCode

from kit.export.secret_samples import SECRETS
from zerostate.telemetry.recorder.encode import SpanEncoder
from zerostate.telemetry.recorder.sanitised_strings import (
    MAX_CACHED_STRINGS,
    MAX_TEXT_CHARS,
)
from zerostate.telemetry.sanitising import build_sanitiser

LINKED = SpanContext(7, 8, True)


def encoder_for(resource=None):
    return SpanEncoder(resource or {}, sanitise=build_sanitiser())


def record(tracer, text):
    """Record a span with `text` in every field and alongside values of every type."""
    keys = {f"{text} {number}": value for number, value in enumerate((1, 1.5, True))}
    keys |= {text: "x", f"{text} list": ["x", text], f"{text} map": {text: text}}
    with tracer.start_as_current_span(
        text, attributes=keys, links=[Link(LINKED, keys)]
    ) as span:
        span.add_event(text, keys)
        span.set_status(StatusCode.ERROR, text)
        span.set_attribute("plain", text)


@pytest.mark.parametrize("shape", SECRETS)
def test_secret_is_absent_from_payload(make_recording, shape):
    for text, secret in SECRETS[shape]:
        recording = make_recording()
        record(recording.provider.get_tracer(text, text, text, {text: text}), text)
        encoder = encoder_for({text: text})

        for _ in range(2):  # the second pass uses the caches
            encoded = encoder.encode(recording.spans)

            assert encoded.skipped_spans == 0
            assert secret.encode() not in encoded.payload, text
            (decoded,) = (
                ExportTraceServiceRequest.FromString(encoded.payload)
                .resource_spans[0]
                .scope_spans[0]
                .spans
            )
            assert len(decoded.attributes) == 7
            assert len(decoded.events[0].attributes) == 6
            assert len(decoded.links[0].attributes) == 6


def test_long_name_is_sanitised_and_not_cached(recording):
    text, secret = next(iter(SECRETS.values()))[0]
    name = f"{'x ' * MAX_TEXT_CHARS}{text}"
    recording.tracer.start_span(name).end()
    encoder = encoder_for()

    payload = encoder.encode(recording.spans).payload

    assert b"x x x" in payload
    assert secret.encode() not in payload
    assert not encoder._span_names._cache


def test_name_and_key_caches_are_bounded(recording):
    for number in range(MAX_CACHED_STRINGS + 3):
        span = recording.tracer.start_span(f"n{number}", attributes={f"k{number}": 1})
        span.add_event(f"e{number}")
        span.end()
    encoder = encoder_for()

    assert encoder.encode(recording.spans) == encoder.encode(recording.spans)
    caches = (
        encoder._span_names,
        encoder._event_names,
        encoder._attribute_encoder._keys,
    )
    assert all(0 < len(cache._cache) <= MAX_CACHED_STRINGS for cache in caches)
