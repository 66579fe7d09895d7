"""Lightweight implementation of the OpenTelemetry tracer provider, tracer and span.

Ended spans are passed to a `SpanSink` and encoded as OTLP by the export pipeline. Only the
OpenTelemetry API is imported; the SDK is loaded on demand, for span processors and
SDK-style access to a span.
"""

from zerostate.telemetry.recorder.provider import RecorderProvider as RecorderProvider
from zerostate.telemetry.recorder.span import RecordedSpan as RecordedSpan

__all__ = [
    "RecordedSpan",
    "RecorderProvider",
]
