"""A process that samples by outcome, with a manual clock and manual sweeps."""

from contextlib import contextmanager

from opentelemetry import trace
from opentelemetry.context import Context
from opentelemetry.trace import SpanKind, StatusCode

from zerostate.telemetry.export.ledger import SpanLedger
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import parent_based
from zerostate.telemetry.sampling.by_outcome import ByOutcome
from zerostate.telemetry.sampling.otel_state import otel_state, probability_of
from zerostate.telemetry.tracestate import W3CTraceState
from zerostate.testing.clocks import FakeClock

HIGH_ID, LOW_ID = (1 << 128) - 1, 1 << 100
"""Trace ids that every rate samples, and that none does."""


def weight(span):
    threshold = otel_state(span.get_span_context().trace_state).threshold
    return 1 / probability_of(threshold or 0)


def caller(trace_id=LOW_ID, *, is_sampled=False, ot=""):
    """Return the context that another process has sent."""
    state = W3CTraceState([("ot", ot)] if ot else [])
    flags = trace.TraceFlags(2 | is_sampled)
    ids = trace.SpanContext(trace_id, 7, True, flags, state)  # the API
    return trace.set_span_in_context(trace.NonRecordingSpan(ids), Context())


def sampled_caller():
    return caller(HIGH_ID, is_sampled=True, ot="th:e666")


class Process:
    def __init__(self, rate=0.1, clock=None):
        self.clock, self.ledger, self.spans = clock or FakeClock(), SpanLedger(), []
        self.provider = RecorderProvider(
            resource={"service.name": "shop"},
            sampler=ByOutcome(parent_based(rate)),
            sink=self,
            ledger=self.ledger,
            limits=SpanLimits(),
            clock=self.clock,
        )
        self.traces = self.provider.local_traces
        self.traces._has_thread = True  # the test sweeps
        self.tracer = self.provider.get_tracer("tests")

    def put(self, span):
        self.spans.append(span)

    @property
    def names(self):
        return sorted(span.name for span in self.spans)

    def start(self, name, parent=None, kind=SpanKind.INTERNAL, **options):
        if isinstance(parent, trace.Span):
            parent = trace.set_span_in_context(parent)
        now_ns = self.clock.wall_ns()
        return self.tracer.start_span(name, parent, kind, start_time=now_ns, **options)

    def end(self, span, error=None):
        if error is not None:
            span.set_status(StatusCode.ERROR, error)
        span.end(self.clock.wall_ns())

    @contextmanager
    def request(self, parent=None, *, name="GET /", time_s=0.01, error=None, status=0):
        attributes = {"http.request.method": "GET"}
        span = self.start(name, parent, SpanKind.SERVER, attributes=attributes)
        yield span
        self.clock.advance(time_s)
        span.set_attribute(
            "http.response.status_code", status or (500 if error else 200)
        )
        self.end(span, error)

    def serve(self, parent=None, *, queries=1, **options):
        with self.request(parent, **options) as span:
            for _ in range(queries):
                self.end(self.start("SELECT", span, SpanKind.CLIENT))
        return span

    def wait(self, time_s):
        self.traces.sweep()
        self.clock.advance(time_s)
        self.traces.sweep()
