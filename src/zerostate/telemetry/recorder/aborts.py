"""The rule for exceptions that are not errors: they fail only a request or job in progress.

`SystemExit`, `KeyboardInterrupt`, a timeout of gevent and a cancellation are the means by
which a worker is stopped. Instrumentations ignore them, although the work that they unwind
has not been done.
"""

import sys
from collections.abc import Mapping
from inspect import CO_COROUTINE
from typing import Final

from opentelemetry.trace import SpanKind

from zerostate.semconv import attributes as attr

_CANCELLATIONS: Final = frozenset({"CancelledError", "Cancelled"})
"""The classes of asyncio and Trio, which the program may not have imported."""

_METHOD_KEYS: Final = ("http.method", "http.request.method")
_STATUS_KEYS: Final = ("http.status_code", "http.response.status_code")
_SCHEME_KEYS: Final = ("http.scheme", "url.scheme")
_OPERATION_KEYS: Final = ("messaging.operation", "messaging.operation.type")


def is_abort(error: BaseException | None) -> bool:
    """Return whether `error` stops work from outside. Closing a generator does not."""
    return error is not None and not isinstance(error, Exception | GeneratorExit)


def is_cancellation(error: BaseException) -> bool:
    if isinstance(error, BaseExceptionGroup):
        return all(map(is_cancellation, error.exceptions))
    return type(error).__name__ in _CANCELLATIONS


def is_waiting(attributes: Mapping[str, object]) -> bool:
    """Return whether a server or consumer span is a WebSocket or a poll, which may be idle."""
    is_session = any(attributes.get(key) in ("ws", "wss") for key in _SCHEME_KEYS)
    return is_session or any(
        attributes.get(key) == "receive" for key in _OPERATION_KEYS
    )


def is_unanswered(kind: SpanKind, attributes: Mapping[str, object]) -> bool:
    """Return whether a span is an HTTP request whose response has not begun."""
    return (
        kind is SpanKind.SERVER
        and any(key in attributes for key in _METHOD_KEYS)
        and not any(key in attributes for key in _STATUS_KEYS)
        and not is_waiting(attributes)
    )


def fails_work(
    error: BaseException, kind: SpanKind, attributes: Mapping[str, object]
) -> bool:
    """Return whether a request or job has failed if `error` has ended it."""
    if not is_abort(error) or is_waiting(attributes):
        return False
    if not is_cancellation(error):
        return True
    if attributes.get(attr.CANCELLED):
        return False  # the span already has an outcome
    # Cancellation is also the normal way in which a caller leaves a stream or an RPC.
    return kind is not SpanKind.SERVER or is_unanswered(kind, attributes)


def is_unwinding(error: BaseException) -> bool:
    """Return False if `error` is only being handled around the caller's event loop.

    A server may finish its requests in the ``except`` clause that has caught a stop.
    """
    traceback = error.__traceback__
    if traceback is None or traceback.tb_frame.f_code.co_flags & CO_COROUTINE:
        return True
    frame = sys._getframe().f_back  # noqa: SLF001  # documented
    while frame is not None and frame is not traceback.tb_frame:
        if frame.f_code.co_flags & CO_COROUTINE:
            return False
        frame = frame.f_back
    return True
