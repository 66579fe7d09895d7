"""What the export pipeline needs to know about spans when they exceed its queue."""

import os
from collections.abc import Mapping, Sequence
from struct import Struct
from typing import Final

from opentelemetry.util.types import AnyValue

from zerostate.telemetry.export.lost_spans import MARKER, Loss, Place
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.span_size import OBJECT_BYTES, span_bytes
from zerostate.telemetry.recorder.wire import delimited, key_values
from zerostate.telemetry.sharing import ForwardedSpan, encode_forwarded

_INTERNAL: Final = b"\x30\x01"
_pack_times: Final = Struct("<BQBQ").pack


def estimated_bytes(span: RecordedSpan | ForwardedSpan) -> int:
    """Return the memory that a queued span retains."""
    if isinstance(span, ForwardedSpan):
        return OBJECT_BYTES + len(span.span)
    return span_bytes(span)


def place_of(span: RecordedSpan | ForwardedSpan) -> Place | None:
    if isinstance(span, ForwardedSpan):
        return None  # a marker would have the resource of this process
    try:
        parent_id = span.parent_id.to_bytes(8) if span.parent_id else b""
        return Place(span.trace_id.to_bytes(16), parent_id, span.end_time or 0)
    except OverflowError:  # an invalid id from the application
        return None


def encode_losses(resource: Mapping[str, AnyValue], losses: Sequence[Loss]) -> bytes:
    """Return an export request with a marker span in the place of each loss."""
    encoded = key_values(b"\x0a", resource)
    return encode_forwarded(
        ForwardedSpan(encoded, "zerostate.export", _marker(loss)) for loss in losses
    )


def _marker(loss: Loss) -> bytes:
    trace_id, parent_id, end_ns = loss.last
    return (
        delimited(b"\x0a", trace_id)
        + delimited(b"\x12", os.urandom(8))
        + delimited(b"\x22", parent_id)
        + delimited(b"\x2a", MARKER.encode())
        + _INTERNAL
        + _pack_times(0x39, end_ns, 0x41, end_ns)
        + key_values(b"\x4a", {MARKER: loss.spans})
    )
