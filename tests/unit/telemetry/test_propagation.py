"""Injection and extraction of valid and malformed trace context."""

import pytest
from opentelemetry import baggage, trace
from opentelemetry.context import Context

from zerostate.semconv.spans import SpanSpec
from zerostate.telemetry import LayerTracer, TraceCarrier
from zerostate.telemetry.propagation import (
    PROPAGATOR,
    dropped_headers,
)
from zerostate.telemetry.remote import (
    extract_trace_context,
    inject_trace_context,
    inject_trace_context_map,
)
from zerostate.testing import SpanRecorder

TRACE = "0af7651916cd43dd8448eb211c80319c"
SPAN = "b7ad6b7169203331"
TRACEPARENT = f"00-{TRACE}-{SPAN}-01"


def test_span_round_trips_through_headers():
    recorder = SpanRecorder()
    tracer = LayerTracer("test", recorder.provider)
    with tracer.span(SpanSpec("a", "CLIENT", ""), {}) as span:
        headers = TraceCarrier.inject().headers()
    context = TraceCarrier.from_headers(headers).extract()

    remote = trace.get_current_span(context).get_span_context()
    assert remote.trace_id == span.get_span_context().trace_id
    assert remote.span_id == span.get_span_context().span_id
    assert remote.is_remote


def test_baggage_and_tracestate_round_trip():
    headers = {"traceparent": TRACEPARENT, "tracestate": "a=1,b@c=2", "baggage": "k=v"}
    context = TraceCarrier.from_headers(headers).extract()

    assert baggage.get_baggage("k", context) == "v"
    state = trace.get_current_span(context).get_span_context().trace_state
    assert state.to_header() == "a=1,b@c=2"
    again = TraceCarrier.inject(context)
    assert again.tracestate == "a=1,b@c=2"
    assert again.baggage == "k=v"


def test_extract_ignores_current_context():
    tracer = LayerTracer("test", SpanRecorder().provider)
    with tracer.span(SpanSpec("dialler", "CLIENT", ""), {}):
        context = TraceCarrier().extract()

    assert not trace.get_current_span(context).get_span_context().is_valid


@pytest.mark.parametrize(
    "traceparent",
    [
        "garbage",
        TRACEPARENT.upper(),
        f"00-{'0' * 32}-{SPAN}-01",
        f"00-{TRACE}-{'0' * 16}-01",
        f"ff-{TRACE}-{SPAN}-01",
        f"00-{TRACE}-{SPAN}-01-more",
        f"00-{TRACE}-{SPAN}-1",
        f"{TRACEPARENT},{TRACEPARENT}",
        f"\n{TRACEPARENT}",
        f"{TRACEPARENT}\n",
        f"01-{TRACE}-{SPAN}-01-" + "x" * 300,
    ],
)
def test_malformed_traceparent_also_drops_tracestate(traceparent):
    before = dropped_headers["traceparent"]
    headers = {"traceparent": traceparent, "tracestate": "a=1", "baggage": "k=v"}
    carrier = TraceCarrier.from_headers(headers)

    assert carrier == TraceCarrier(baggage="k=v")
    assert dropped_headers["traceparent"] == before + 1


def test_future_traceparent_version_is_parsed():
    carrier = TraceCarrier.from_headers({"traceparent": f"01-{TRACE}-{SPAN}-01-x"})

    assert carrier.trace_id == TRACE


@pytest.mark.parametrize(
    "tracestate",
    [
        "a",
        "A=1",
        "a=" + "x" * 257,
        "a=1," + "b=" + "x" * 8192,
        "a=1\x00",
        ",".join(f"k{i}=1" for i in range(33)),
    ],
)
def test_malformed_tracestate_preserves_traceparent(tracestate):
    headers = {"traceparent": TRACEPARENT, "tracestate": tracestate}

    assert TraceCarrier.from_headers(headers) == TraceCarrier(TRACEPARENT)


def test_link_references_carried_span():
    (link,) = TraceCarrier(TRACEPARENT).link({"why": "test"})

    assert f"{link.context.span_id:016x}" == SPAN
    assert link.attributes == {"why": "test"}
    assert TraceCarrier().link({}) == ()


def test_inject_without_span_yields_no_headers():
    assert TraceCarrier.inject(Context()).headers() == {}


class BrokenSpan(trace.NonRecordingSpan):
    def get_span_context(self):
        raise RuntimeError


def in_context(span):
    return trace.set_span_in_context(span, Context())


INVALID_CONTEXTS = [
    5,
    "context",
    pytest.param(object(), id="object"),
    pytest.param(trace.INVALID_SPAN, id="span"),
    pytest.param(in_context(BrokenSpan(None)), id="broken span"),
    pytest.param(
        in_context(
            trace.NonRecordingSpan(trace.SpanContext(1, 2, False, trace_state="a=b"))
        ),
        id="text as tracestate",
    ),
]
"""Invalid contexts that a caller or sampler could produce by mistake."""


@pytest.mark.parametrize("context", INVALID_CONTEXTS)
def test_invalid_context_yields_empty_carrier_and_is_counted(context):
    before = dropped_headers["context"]

    assert TraceCarrier.inject(context) == TraceCarrier()
    assert inject_trace_context(context) == ""
    assert inject_trace_context_map(context) == {}
    assert dropped_headers["context"] == before + 3


@pytest.mark.parametrize("context", INVALID_CONTEXTS)
def test_propagator_inject_tolerates_invalid_context(context):
    before = dropped_headers.total()
    headers = {}

    PROPAGATOR.inject(headers, context)

    assert "tracestate" not in headers
    assert dropped_headers.total() == before + 1


@pytest.mark.parametrize("context", INVALID_CONTEXTS[:4])
def test_extract_replaces_invalid_context_with_empty_one(context):
    before = dropped_headers["context"]

    for extracted in (
        PROPAGATOR.extract({"traceparent": TRACEPARENT}, context),
        extract_trace_context(TRACEPARENT, context),
    ):
        span = trace.get_current_span(extracted).get_span_context()
        assert f"{span.trace_id:032x}" == TRACE
    assert dropped_headers["context"] == before + 2


def test_plain_dict_is_accepted_as_context():
    context = dict(in_context(trace.NonRecordingSpan(trace.SpanContext(1, 2, False))))

    assert TraceCarrier.inject(context).trace_id == f"{1:032x}"
