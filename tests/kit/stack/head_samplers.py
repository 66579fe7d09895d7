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
    return trace_id // 2**64 % 2**63 < ratio * 2**63


def dotnet_1_15_0(trace_id, ratio):
    return abs(int.from_bytes(trace_id.to_bytes(16)[:8], signed=True)) < ratio * 2**63


def javascript(trace_id, ratio):
    a, b, c, d = (trace_id >> shift & 0xFFFFFFFF for shift in (0, 32, 64, 96))
    return a ^ b ^ c ^ d < ratio * 0xFFFFFFFF


def erlang(trace_id, ratio):
    return trace_id % 2**63 < ratio * 2**63


def php(trace_id, ratio):
    return trace_id % 2**56 >= (1 - ratio) * 2**56


def php_2024(trace_id, ratio):
    return trace_id % 2**60 < ratio * 2**60


def cpp(trace_id, ratio):
    return trace_id // 2**64 <= ratio * 2**64


def cpp_1_22(trace_id, ratio):
    return int.from_bytes(trace_id.to_bytes(16)[:8], "little") <= ratio * 2**64


def envoy(trace_id, ratio, denominator=100):
    number = int.from_bytes(trace_id.to_bytes(16)[:8], "little")
    return number % denominator < round(ratio * denominator)


def envoy_per_ten_thousand(trace_id, ratio):
    return envoy(trace_id, ratio, 10_000)


def envoy_per_million(trace_id, ratio):
    return envoy(trace_id, ratio, 1_000_000)


SAMPLERS = (
    *(python, go, java, dotnet, dotnet_1_15_0, javascript, erlang, php, php_2024),
    *(cpp, cpp_1_22, envoy, envoy_per_ten_thousand, envoy_per_million),
)
"""Ruby and Swift decide like Python, and Rust like Go."""
