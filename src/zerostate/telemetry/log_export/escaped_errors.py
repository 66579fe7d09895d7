"""The span of an exception that a server logs after the request's span has ended.

Without it, the record would count as a second error, apart from the request.
"""

import logging
from contextvars import ContextVar
from typing import Final

from opentelemetry.trace import SpanContext, get_current_span

_ESCAPED: Final = ContextVar[tuple[BaseException, SpanContext] | None](
    "zerostate.escaped_error", default=None
)


def note_escaped(error: BaseException, span: SpanContext) -> None:
    """Remember that `error` has left `span`.

    Call this only in a request's own task, whose context keeps `error` alive.
    """
    _ESCAPED.set((error, span))


def span_of(record: logging.LogRecord) -> SpanContext:
    """Return the current span or else the one that the record's exception has left."""
    current, escaped = get_current_span().get_span_context(), _ESCAPED.get()
    if current.is_valid or escaped is None or not isinstance(record.exc_info, tuple):
        return current
    error, span = escaped
    return span if any(part is error for part in record.exc_info) else current
