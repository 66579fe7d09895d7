"""The ``record_*`` span helpers."""

import pytest
from opentelemetry import trace
from opentelemetry.trace import StatusCode

from zerostate.telemetry import span_attributes
from zerostate.testing import SpanRecorder


@pytest.mark.parametrize(
    ("record", "value", "key"),
    [
        (span_attributes.record_peer_id, "p", "peer.id"),
        (span_attributes.record_guild_id, "g", "guild.id"),
        (span_attributes.record_task_id, "t", "task.id"),
        (span_attributes.record_channel_id, "c", "channel.id"),
        (span_attributes.record_message_type, "m", "message.type"),
        (span_attributes.record_size, 7, "size.bytes"),
        (span_attributes.record_count, 3, "count"),
    ],
)
def test_helper_sets_documented_attribute(record, value, key):
    recorder = SpanRecorder()
    with recorder.provider.get_tracer("t").start_as_current_span("work") as span:
        record(span, value)
    record(span, value)

    assert recorder.named("work").attributes == {key: value}


def test_record_success_leaves_unmanaged_span_unset():
    """An OK status would be final, although the span could still fail."""
    recorder = SpanRecorder()
    with recorder.provider.get_tracer("t").start_as_current_span("work") as span:
        span_attributes.record_success(span, 3)

    assert recorder.named("work").status.status_code is StatusCode.UNSET
    assert recorder.named("work").attributes == {"duration.ms": 3}


def test_helpers_accept_non_recording_span():
    span_attributes.record_success(trace.INVALID_SPAN, 1)
    span_attributes.record_count(trace.INVALID_SPAN, 1)
