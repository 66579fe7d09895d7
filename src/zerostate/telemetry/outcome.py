"""Recording of exceptions on spans, distinguishing failure from cancellation."""

from typing import Final

from opentelemetry.trace import Span, Status, StatusCode

from zerostate.errors import RemoteError, ZeroStateError
from zerostate.semconv import attributes as attr
from zerostate.telemetry.sanitising.truncation import truncate

MAX_MESSAGE_CHARS: Final = 1024
"""Maximum length of a status or exception message."""


def record_error(span: Span, failure: BaseException) -> None:
    """Record `failure` on `span` and set its status to ERROR.

    ``error.type`` is the ``code`` of a ZeroState error (the peer's code for a remote
    error), or the class name of any other exception. Has no effect on a span that has
    ended.
    """
    span.record_exception(failure)
    span.set_attribute(attr.ERROR_TYPE, error_type(failure))
    span.set_status(Status(StatusCode.ERROR, message_of(failure)))


def record_block_exit(span: Span, exc: BaseException) -> None:
    """Record on `span` that its block exited with `exc`.

    A failure sets the status to ERROR with ``error.type``. Cancellation and
    ``KeyboardInterrupt`` set ``zerostate.cancelled`` and leave the status unset, but the
    recorder fails a request or job that `KeyboardInterrupt` or `SystemExit` ends.
    """
    failure = first_failure(exc)
    if failure is None:
        span.set_attribute(attr.CANCELLED, True)
    else:
        record_error(span, failure)


def message_of(failure: BaseException) -> str:
    """Return the message of `failure`, at most `MAX_MESSAGE_CHARS` characters.

    Never raises, even if ``str(failure)`` does.
    """
    try:
        message = str(failure)
    except Exception as exc:  # noqa: BLE001  # __str__ may raise anything
        return f"<{type(failure).__name__}; its str() raised {type(exc).__name__}>"
    if len(message) <= MAX_MESSAGE_CHARS:
        return message
    return truncate(message, MAX_MESSAGE_CHARS)


def error_type(failure: BaseException) -> str:
    """Return the low-cardinality name of `failure`, for ``error.type``."""
    if isinstance(failure, RemoteError):
        return failure.remote_code
    if isinstance(failure, ZeroStateError):
        return failure.code
    return type(failure).__name__


def first_failure(exc: BaseException) -> Exception | None:
    """Return the first `Exception` leaf of `exc` in depth-first order.

    Returns None if `exc` contains only cancellations (`trio.Cancelled`,
    `KeyboardInterrupt`).
    """
    if isinstance(exc, BaseExceptionGroup):
        failures = (first_failure(inner) for inner in exc.exceptions)
        return next((failure for failure in failures if failure is not None), None)
    return exc if isinstance(exc, Exception) else None
