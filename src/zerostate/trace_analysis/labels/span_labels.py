"""The labels by which views group spans that are in standard form."""

from zerostate.trace_analysis.labels.span_summary import MAX_SUMMARY_CHARS
from zerostate.trace_analysis.reading.call_status import http_status
from zerostate.trace_analysis.reading.roles import sends_message
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import SpanFacts
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text
from zerostate.trace_analysis.reading.tables.dialects import THROWN


def is_queue_span(span: SpanFacts) -> bool:
    """Return whether a span sends or consumes a message. Those between peers belong to tasks."""
    is_messaging = span.kind == Kind.CONSUMER or sends_message(
        span.kind, span.attributes
    )
    return is_messaging and not span.scope.startswith(keys.NETWORK_SCOPE)


def error_text(span: SpanFacts) -> str:
    """Return the type and the message of a span's error; empty if it has none or names neither."""
    if span.error is None:
        return ""
    thrown_type, thrown_message = THROWN
    error_type = first_text(span.attributes, thrown_type, keys.ERROR_TYPE)
    error_type = error_type or http_status(span.attributes)
    message = first_text(span.attributes, thrown_message) or span.error
    # Python's SDK starts a description with the type.
    parts = (error_type, message) if error_type not in message else (message,)
    return ": ".join(filter(None, parts))[:MAX_SUMMARY_CHARS]
