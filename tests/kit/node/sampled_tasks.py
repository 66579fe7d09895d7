"""Support for peers that sample tasks by their outcome."""

from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from zerostate.telemetry.recorder import sampling_decision
from zerostate.telemetry.recorder.ids import TRACE_ID_BITS, random_bits
from zerostate.telemetry.sampling import durations
from zerostate.units import NS_PER_S

RATE = 0.1
CERTAIN, BY_CHANCE = "ot=th:0", "ot=th:e666"
"""The tracestates of spans with the weights 1 and 10."""

_TOP_RANDOMNESS = 0xFF << 48


def draw_traces(monkeypatch, *, is_sampled):
    """Make `RATE` sample every new trace or none, and make no work slow."""

    def draw(bit_count):
        bits = random_bits(bit_count)
        if bit_count != TRACE_ID_BITS:
            return bits
        return bits | _TOP_RANDOMNESS if is_sampled else bits & ~_TOP_RANDOMNESS

    monkeypatch.setattr(sampling_decision, "random_bits", draw)
    monkeypatch.setattr(durations, "UNKNOWN_LIMIT_NS", 3600 * NS_PER_S)


def spans_in(*payloads):
    """Return the spans of OTLP requests."""
    return [
        span
        for payload in payloads
        for group in ExportTraceServiceRequest.FromString(payload).resource_spans
        for scope in group.scope_spans
        for span in scope.spans
    ]
