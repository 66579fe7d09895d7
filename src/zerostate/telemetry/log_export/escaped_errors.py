"""The span of an exception that a server or worker logs after that span has ended.

Without it, the record would count as a second error, apart from the request or job.
"""

import logging
from types import FrameType
from typing import final

from opentelemetry.trace import SpanContext, get_current_span


@final
class _Escape:
    """The note on an exception, stored as the trace function of the frame that raised it.

    That frame lasts as long as the exception. An attribute of the exception
    would be pickled with it, and a reference would keep the program's variables alive.
    """

    __slots__ = ("error_id", "span")

    def __init__(self, error: BaseException, span: SpanContext) -> None:
        self.error_id, self.span = id(error), span

    def __bool__(self) -> bool:
        return False  # a debugger may replace it

    def __call__(self, *_event: object) -> None:
        """Trace nothing."""


def note_escaped(error: BaseException, span: SpanContext) -> None:
    """Remember that `error` has left `span`."""
    # The frame may still be running, with the trace function of a debugger.
    if (frame := _raising_frame(error)) and not frame.f_trace:
        frame.f_trace = _Escape(error, span)


def span_of(record: logging.LogRecord) -> SpanContext:
    """Return the current span or else the one that the record's exception has left."""
    current = get_current_span().get_span_context()
    if current.is_valid or not isinstance(record.exc_info, tuple):
        return current
    for error in record.exc_info:
        if isinstance(error, BaseException) and (frame := _raising_frame(error)):
            escape = frame.f_trace
            if type(escape) is _Escape and escape.error_id == id(error):
                return escape.span
    return current


def _raising_frame(error: BaseException) -> FrameType | None:
    traceback = error.__traceback__
    while traceback is not None and traceback.tb_next is not None:
        traceback = traceback.tb_next
    return None if traceback is None else traceback.tb_frame
