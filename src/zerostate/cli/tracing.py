"""Tracer for the test span of ``zerostate doctor``."""

from contextlib import AbstractContextManager

from opentelemetry.context import Context
from opentelemetry.trace import Span, TracerProvider

from zerostate.semconv import spans
from zerostate.telemetry import LayerTracer


class DoctorTracer(LayerTracer):
    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("doctor", provider)

    def trace_test(self) -> AbstractContextManager[Span]:
        """Open an empty root span that is used to test delivery."""
        return self.span(spans.TELEMETRY_DOCTOR, {}, context=Context())
