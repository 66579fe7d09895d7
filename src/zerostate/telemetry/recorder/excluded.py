"""The stand-in for the span of a request that the user has excluded from tracing."""

from typing import final

from opentelemetry.trace import NonRecordingSpan, SpanContext

from zerostate.telemetry.recorder.bits import TRACE_FLAGS
from zerostate.telemetry.recorder.ids import SPAN_ID_BITS, TRACE_ID_BITS, random_bits


@final
class ExcludedSpan(NonRecordingSpan):
    """A span whose descendants the recorder omits, whatever its sampler would decide.

    To other providers, and to the services that the request calls, it is unsampled.
    """

    def __init__(self) -> None:
        trace_id, span_id = random_bits(TRACE_ID_BITS), random_bits(SPAN_ID_BITS)
        super().__init__(
            SpanContext(trace_id or 1, span_id or 1, False, TRACE_FLAGS[0])
        )
