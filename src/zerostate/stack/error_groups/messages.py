"""The exceptions of a span, and the message that describes its error."""

from collections.abc import Mapping
from typing import Final

from zerostate._base.redaction.messages import without_secrets
from zerostate.semconv import attributes as attr
from zerostate.stack.otlp import AnyValue, Attributes, Event, Span
from zerostate.stack.store import StoredLog
from zerostate.stack.store.model.log_exceptions import with_exception
from zerostate.trace_analysis.error_groups.fingerprint import (
    RootCause,
    class_name,
    dependency_message,
    named_type,
)
from zerostate.trace_analysis.error_groups.stack_traces import MAX_LINE_CHARS
from zerostate.trace_analysis.reading.call_status import http_status
from zerostate.trace_analysis.reading.tables import conventions as keys
from zerostate.trace_analysis.reading.tables.conventions import first_text

MAX_MESSAGE_CHARS: Final = 200
"""Maximum length of the error message. The full text is in the span details."""

WRAPPER_NOTE: Final = "; raised as "


def error_message(span: Span, root: RootCause, outer: Attributes) -> str:
    """Describe a span's root cause. `outer` is the exception that an ancestor made of it."""
    attributes = dict(span.attributes)
    status = http_status(attributes)
    fallback = f"HTTP {status}" if status else first_text(attributes, attr.ERROR_TYPE)
    text = shortened(root.text or span.status.message or fallback)
    wrappers = (*root.wrappers, exception_text(outer)[:MAX_LINE_CHARS])
    if wrapper := dependency_message(text, wrappers):
        kind, _, message = wrapper.partition(": ")
        return shortened(
            f"{text}{WRAPPER_NOTE}{class_name(kind)}: {without_secrets(message)}"
        )
    return text


def shortened(text: str) -> str:
    """Return the first line of an error message, with at most `MAX_MESSAGE_CHARS`."""
    text = text.strip().partition("\n")[0]
    return (
        text if len(text) <= MAX_MESSAGE_CHARS else text[: MAX_MESSAGE_CHARS - 1] + "…"
    )


def exception_events(span: Span) -> list[Event]:
    return [event for event in span.events if event.name == "exception"]


def exception_fields(attributes: Mapping[str, AnyValue]) -> list[str]:
    """Return the type, the message and the stack trace, with a name for a numeric type."""
    kind, message, stacktrace = sent_fields(attributes)
    return [named_type(kind, stacktrace), message, stacktrace]


def exception_of(log: StoredLog) -> tuple[str, ...]:
    """Return the `exception_fields` of a log record, from its attributes or else its body."""
    return tuple(exception_fields(dict(with_exception(log))))


def sent_fields(attributes: Mapping[str, AnyValue]) -> list[str]:
    return [first_text(attributes, key) for key in keys.EXCEPTION]


def exception_text(attributes: Attributes) -> str:
    values = dict(attributes)
    parts = (values.get(key) for key in ("exception.type", "exception.message"))
    return ": ".join(part for part in parts if isinstance(part, str) and part)
