"""The decisions of the SDKs' ratio samplers, for a trace id as an integer."""

from opentelemetry.sdk.trace.sampling import TraceIdRatioBased


def python(trace_id, ratio):
    result = TraceIdRatioBased(ratio).should_sample(None, trace_id, "")
    return result.decision.is_sampled()


def go(trace_id, ratio):
    return trace_id % 2**64 // 2 < ratio * 2**63


def java(trace_id, ratio):
    return abs(int.from_bytes(trace_id.to_bytes(16)[8:], signed=True)) < ratio * 2**63


def dotnet(trace_id, ratio):
    return abs(int.from_bytes(trace_id.to_bytes(16)[:8], signed=True)) < ratio * 2**63


def javascript(trace_id, ratio):
    a, b, c, d = (trace_id >> shift & 0xFFFFFFFF for shift in (0, 32, 64, 96))
    return a ^ b ^ c ^ d < ratio * 0xFFFFFFFF


SAMPLERS = python, go, java, dotnet, javascript
