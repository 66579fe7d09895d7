"""The exception behind a 5xx response that an error handler has produced.

Python has no cheap hook for caught exceptions. But code that turns one into a response
nearly always logs, formats a traceback, or builds or sends the response while it handles
the exception. At those moments, the server span notes `sys.exception`, and it records the
latest if it fails without an exception.

An ``except`` clause that does none of this goes unnoticed, and a 4xx response records
no exception. The spans of a program's own tracer provider get only the exceptions that
Django middleware handles.
"""

# ruff: noqa: ANN401  # the arguments are passed on

import functools
import inspect
import sys
from collections.abc import Callable
from types import ModuleType
from typing import Any, Final, TypeAlias

from opentelemetry.trace import SpanKind, StatusCode

from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.exception_summary import summarise
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.runtime.import_hooks import when_imported
from zerostate.telemetry.runtime.private_patches import patch_when_imported
from zerostate.telemetry.runtime.runtime_context import SPAN_KEY, get_context
from zerostate.telemetry.serving.request import current_request

_Note: TypeAlias = Callable[[BaseException | None], None]

_OBSERVED: Final = (
    # In any framework.
    ("traceback", "TracebackException.__init__"),
    # Responses, which a view may also build in its own ``except`` clause.
    ("aiohttp.web_response", "StreamResponse.__init__"),
    ("bottle", "BaseResponse.__init__"),
    ("django.http.response", "HttpResponseBase.__init__"),
    ("litestar.response.base", "Response.__init__"),
    ("starlette.responses", "Response.init_headers"),
    ("tornado.web", "RequestHandler.set_status"),
    ("webob.response", "Response.__init__"),
    ("werkzeug.sansio.response", "Response.__init__"),
    # Handlers whose response is built later, or in another thread.
    ("django.core.handlers.base", "BaseHandler.process_exception_by_middleware"),
    ("flask.app", "Flask.handle_user_exception"),
    ("quart.app", "Quart.handle_user_exception"),
)
"""Public methods, by module, that may be called while an exception is handled."""

_HANDLER_LOOKUPS: Final = (
    ("falcon.app", "App._find_error_handler"),
    ("starlette._exception_handler", "_lookup_exception_handler"),
)
"""Likewise, but private."""

_REJECTIONS: Final = (
    ("aio_pika.message", "IncomingMessage.nack"),
    ("aio_pika.message", "IncomingMessage.reject"),
    ("pika.channel", "Channel.basic_nack"),
    ("pika.channel", "Channel.basic_reject"),
)
"""A consumer's counterparts of a 5xx response."""


def observe_handled_errors() -> None:
    for module, method in _REJECTIONS:
        when_imported(module, functools.partial(_observe, _fail_consumer, method))
    for module, method in _OBSERVED:
        when_imported(module, functools.partial(_observe, _note, method))
    for module, method in _HANDLER_LOOKUPS:
        patch_when_imported(module, functools.partial(_observe, _note, method))
    when_imported("logging", _observe_log_records)


def _note(error: BaseException | None) -> None:
    if request := current_request():
        request.note_exception(error)
        return
    # The framework has its own server, as aiohttp and Tornado do.
    span = get_context().get(SPAN_KEY)
    if type(span) is not RecordedSpan or not isinstance(error, Exception):
        return
    if span.kind is SpanKind.SERVER:
        span.note_handled(summarise(error))


def _fail_consumer(error: BaseException | None) -> None:
    span = get_context().get(SPAN_KEY)
    if type(span) is not RecordedSpan or not isinstance(error, Exception):
        return
    if span.kind is SpanKind.CONSUMER and span.is_recording():
        span.note_handled(summarise(error))
        span.set_status(StatusCode.ERROR)


def _observe_log_records(logging: Any) -> None:
    # Not a method that calls the handlers, some of which look for their caller's frame.
    passes = logging.Logger.filter

    @functools.wraps(passes)
    def note_and_filter(self: object, record: Any) -> Any:
        if isinstance(record.exc_info, tuple) and record.exc_info[1:]:
            _note(record.exc_info[1])
        elif (error := sys.exception()) and (record.levelno or 0) >= logging.WARNING:
            _note(error)
        return passes(self, record)

    logging.Logger.filter = note_and_filter


def _observe(note: _Note, method: str, module: ModuleType) -> None:
    class_name, _, name = method.rpartition(".")
    owner = getattr(module, class_name, None) if class_name else module
    if inspect.isfunction(original := getattr(owner, name, None)):
        setattr(owner, name, functools.wraps(original)(_noting(note, original)))


def _noting(note: _Note, original: Callable[..., Any]) -> Callable[..., Any]:
    def call(*args: Any, **kwargs: Any) -> Any:
        if sys.exception() is not None:
            note(sys.exception())
        try:
            return original(*args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise

    async def call_async(*args: Any, **kwargs: Any) -> Any:
        if sys.exception() is not None:
            note(sys.exception())
        try:
            return await original(*args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise

    return call_async if inspect.iscoroutinefunction(original) else call
