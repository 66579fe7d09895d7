"""The extension of a framework's span over the body of a streamed response.

Instrumentations end their span when the view returns, which is before a stream does its
work. Its time and its exception would be lost, and each of its calls would be a trace.

The span still ends before the body under Pyramid and uWSGI, under Flask and Falcon if
the stream has a ``Content-Length``, and if an instrumentation uses the program's own
tracer provider.
"""

from typing import Final, final

from opentelemetry.context import Context
from opentelemetry.trace import Span, StatusCode

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving.generic_spans import (
    FIRST_SERVER_ERROR,
    INCOMPLETE_RESPONSE,
)

_STATUS_KEYS: Final = ("http.status_code", "http.response.status_code")


@final
class Stream:
    def __init__(self, span: Span) -> None:
        self._context = Context({**get_context(), SPAN_KEY: span})
        self._held: RecordedSpan | None = None
        # Any other span, such as an unsampled one, is only the parent of the stream's calls.
        if isinstance(span, RecordedSpan) and span.is_recording():
            span.hold()
            self._held = span

    def resume(self) -> None:
        """Make the span current again, unless the framework has kept one current."""
        if SPAN_KEY not in get_context():
            set_context(self._context)

    def excuse(self) -> None:
        """Withdraw the error that the framework has recorded for a normal disconnect."""
        if self._held is not None and self._held.is_recording():
            self._held.set_status(StatusCode.OK)

    def end(self, status: int, error: BaseException | None, omission: str) -> None:
        """Release the span, with the `status` that the server has sent, or else zero."""
        span, self._held = self._held, None
        if span is None or not span.is_recording():
            return
        if isinstance(error, Exception):
            is_recorded = any(event.name == "exception" for event in span.events)
            span.record_failure(
                error, records=not is_recorded, sets_status=True, escaped=True
            )
            for key in _STATUS_KEYS:
                if status and key in span.raw_attributes:
                    span.set_attribute(key, status)
        elif omission:
            span.set_attribute("error.type", INCOMPLETE_RESPONSE)
            span.set_status(StatusCode.ERROR, omission)
        elif status >= FIRST_SERVER_ERROR and span.status.is_unset:
            span.set_attribute("error.type", str(status))
            span.set_status(StatusCode.ERROR)
        span.end()
