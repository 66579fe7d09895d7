"""Trace context injection and extraction for application-defined messages.

The string and bytes forms hold the ``traceparent``, ``tracestate`` and ``baggage`` values,
one per line, without trailing empty lines. With no tracestate or baggage this is a bare
traceparent, which is compatible with the Go library described in the guide.

Extraction trusts the sender's trace id, sampling decision and baggage. For untrusted
senders use `zerostate.telemetry.trust`.
"""

from collections.abc import Mapping
from contextlib import AbstractContextManager

from opentelemetry import baggage, trace
from opentelemetry.context import Context
from opentelemetry.trace import Span, SpanKind, TracerProvider

from zerostate.telemetry.helper import SpanOption, TraceHelper
from zerostate.telemetry.propagation import TraceCarrier, is_context

TraceContext = str | bytes | Mapping[str, str] | TraceCarrier | None
"""Accepted forms of a message's trace context; None if it has none."""


def inject_trace_context(context: Context | None = None) -> str:
    """Serialise `context` (default: the current context) as an ASCII string. Never raises.

    The result is empty if there is no span or baggage. It contains newlines if there is
    tracestate or baggage, so use `inject_trace_context_map` for HTTP headers.
    """
    return inject_trace_context_bytes(context).decode("ascii")


def inject_trace_context_bytes(context: Context | None = None) -> bytes:
    """Serialise `context` like `inject_trace_context`, but as bytes."""
    return TraceCarrier.inject(context).to_bytes()


def inject_trace_context_map(context: Context | None = None) -> dict[str, str]:
    """Return `context` (default: the current context) as W3C headers, omitting empty ones."""
    return TraceCarrier.inject(context).headers()


def extract_trace_context(text: str, context: Context | None = None) -> Context:
    """Return a context with the span and baggage serialised in `text`.

    Never raises: malformed values are dropped and counted in
    `zerostate.telemetry.propagation.dropped_headers`.

    Args:
        text: Output of `inject_trace_context`, or a bare traceparent.
        context: Base context. Defaults to an empty context rather than the current one,
            because the receiving task may be inside an unrelated span.
    """
    return _extract(text, context)


def extract_trace_context_bytes(data: bytes, context: Context | None = None) -> Context:
    """Extract a context from bytes; see `extract_trace_context`."""
    return _extract(data, context)


def extract_trace_context_map(
    headers: Mapping[str, str], context: Context | None = None
) -> Context:
    """Extract a context from W3C headers; see `extract_trace_context`."""
    return _extract(headers, context)


def with_remote_span(
    tracer_name: str,
    operation: str,
    trace_context: TraceContext,
    *options: SpanOption,
    kind: SpanKind = SpanKind.SERVER,
    provider: TracerProvider | None = None,
) -> AbstractContextManager[Span]:
    """Return a context manager that starts and yields a child of the remote span.

    Inside the block the sender's baggage replaces the receiving task's context. Without a
    valid `trace_context` the span starts a new trace. The outcome is recorded as in
    `TraceHelper.start_span`.

    Args:
        tracer_name: Component name, as for `TraceHelper`.
        operation: Low-cardinality span name.
        trace_context: A string, bytes, headers or a carrier.
        options: Initial span attributes.
        kind: SERVER for a request, CONSUMER for a message from a queue or topic.
        provider: Defaults to the global provider.
    """
    return TraceHelper(tracer_name, provider=provider).start_span(
        operation, *options, kind=kind, context=_extract(trace_context, None)
    )


def _extract(trace_context: TraceContext, context: Context | None) -> Context:
    remote = _carrier(trace_context).extract()
    if context is None or not is_context(context):
        return remote
    span = trace.get_current_span(remote)
    if span.get_span_context().is_valid:
        context = trace.set_span_in_context(span, context)
    for name, value in baggage.get_all(remote).items():
        context = baggage.set_baggage(name, value, context)
    return context


def _carrier(trace_context: TraceContext) -> TraceCarrier:
    if isinstance(trace_context, TraceCarrier):
        return trace_context
    if isinstance(trace_context, str):
        return TraceCarrier.from_bytes(trace_context.encode("utf-8", "replace"))
    if isinstance(trace_context, bytes):
        return TraceCarrier.from_bytes(trace_context)
    return (
        TraceCarrier()
        if trace_context is None
        else TraceCarrier.from_headers(trace_context)
    )
