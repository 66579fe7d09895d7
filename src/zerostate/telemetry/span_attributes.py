"""Helpers that record success, ids and sizes on an open span.

They accept any OpenTelemetry span and have no effect on an ended or non-recording span. For
failures see `zerostate.telemetry.outcome.record_error`.
"""

from opentelemetry.trace import Span

from zerostate.semconv import attributes as attr
from zerostate.telemetry.span_context_manager import open_block


def record_success(span: Span, duration_ms: float | None = None) -> None:
    """Mark `span` as successful unless a failure is recorded before or after this call.

    An OK status is final in OpenTelemetry, so it is only set when the block that opened the
    span (`TraceHelper.start_span`, `with_remote_span`, `traced`, `LayerTracer.span`) exits
    without a failure. Spans opened any other way stay unset, which also means "no error".

    Args:
        duration_ms: Duration measured by the caller, if it differs from the span's.
    """
    if duration_ms is not None:
        span.set_attribute(attr.DURATION_MS, duration_ms)
    block = open_block(span)
    if block is not None:
        block.succeed()


def record_peer_id(span: Span, peer_id: str) -> None:
    """Set ``peer.id`` to the id of the remote peer."""
    span.set_attribute(attr.PEER_ID, peer_id)


def record_guild_id(span: Span, guild_id: str) -> None:
    """Set ``guild.id`` on `span`."""
    span.set_attribute(attr.GUILD_ID, guild_id)


def record_task_id(span: Span, task_id: str) -> None:
    """Set ``task.id`` on `span`."""
    span.set_attribute(attr.TASK_ID, task_id)


def record_channel_id(span: Span, channel_id: str) -> None:
    """Set ``channel.id`` to the id of the payment channel."""
    span.set_attribute(attr.CHANNEL_ID, channel_id)


def record_message_type(span: Span, message_type: str) -> None:
    """Set ``message.type``, which should have low cardinality."""
    span.set_attribute(attr.MESSAGE_TYPE, message_type)


def record_size(span: Span, size_bytes: int) -> None:
    """Set ``size.bytes`` to the size of the processed data."""
    span.set_attribute(attr.SIZE_BYTES, size_bytes)


def record_count(span: Span, count: int) -> None:
    """Set ``count`` to the number of processed items."""
    span.set_attribute(attr.COUNT, count)
