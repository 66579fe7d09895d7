"""Lightweight implementation of the OpenTelemetry tracer provider, tracer and span.

Ended spans are passed to a `SpanSink` and encoded as OTLP by the export pipeline. Only the
OpenTelemetry API is imported; the SDK is loaded on demand, for span processors and
SDK-style access to a span.
"""

from zerostate.telemetry.recorder.core import SpanCounter as SpanCounter
from zerostate.telemetry.recorder.limits import SpanLimits as SpanLimits
from zerostate.telemetry.recorder.provider import RecorderProvider as RecorderProvider
from zerostate.telemetry.recorder.provider import SpanSink as SpanSink
from zerostate.telemetry.recorder.span import BACKEND as BACKEND
from zerostate.telemetry.recorder.span import RecordedSpan as RecordedSpan
from zerostate.telemetry.recorder.tracer import RecorderTracer as RecorderTracer

__all__ = [
    "BACKEND",
    "RecordedSpan",
    "RecorderProvider",
    "RecorderTracer",
    "SpanCounter",
    "SpanLimits",
    "SpanSink",
]
