"""The search for marks finds every field that masking changes, and survives any input."""

from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from kit.export.secret_samples import HARMLESS, SECRETS
from kit.stack.raw_requests import attributes, requests_with, traces
from zerostate.errors import OtlpDecodeError
from zerostate.stack.otlp.attribute_changes import parse_request
from zerostate.stack.otlp.masking import mask_request, repair_request

SAMPLES = [*HARMLESS, *(text for pairs in SECRETS.values() for text, _ in pairs)]
NAMES = ["password", "X-Api-Key", "name", "value", "--token", "curl", "-u", "a:b1"]
TEXTS = st.lists(
    st.sampled_from(SAMPLES + NAMES) | st.text(max_size=8), max_size=3
).map(" ".join)
VALUES = st.recursive(
    TEXTS | st.integers(0, 2000) | st.booleans() | st.binary(max_size=4),
    lambda inner: (
        st.lists(inner, max_size=4)
        | st.dictionaries(st.sampled_from(NAMES), inner, max_size=3)
    ),
    max_leaves=8,
)


@given(TEXTS)
def test_marks_find_every_changed_text(text):
    for signal, body in requests_with(text).values():
        assert mask_request(body, signal) == repair_request(body, signal)


@given(st.dictionaries(st.sampled_from(NAMES), VALUES, max_size=4))
def test_marks_find_every_changed_value_and_masking_is_idempotent(values):
    body = traces({"attributes": attributes(values)})

    masked = mask_request(body, "traces")

    assert masked == repair_request(body, "traces")
    assert mask_request(masked.body, "traces") == masked
    assert parse_request(masked.body, "traces").resource_spans


@given(TEXTS, st.data())
def test_damaged_request_is_repaired_or_rejected(text, data):
    body = bytearray(traces({"attributes": attributes({"a": [{"b": text}]})}, {}))
    body[data.draw(st.integers(0, len(body) - 1))] = data.draw(st.integers(0, 255))

    with suppress(OtlpDecodeError):
        parse_request(repair_request(bytes(body), "traces").body, "traces")
