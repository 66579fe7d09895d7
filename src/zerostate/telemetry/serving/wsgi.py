"""The layer between a WSGI server and its application."""

# ruff: noqa: ANN401  # the arguments and the body are passed on

import sys
from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, final

from opentelemetry.context import Context
from typing_extensions import override

from zerostate.telemetry.recorder.aborts import is_abort
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, hide_frame
from zerostate.telemetry.runtime.runtime_context import (
    SPAN_KEY,
    get_context,
    set_context,
)
from zerostate.telemetry.serving.messages import WSGI, Carrier, decoded_path
from zerostate.telemetry.serving.request import CURRENT, Layer, Request
from zerostate.telemetry.serving.wsgi_bodies import is_complete, observed

_CONTENT_LENGTH: Final = frozenset({"Content-Length", "content-length"})

_REJECTIONS: Final = (AssertionError, AttributeError, RuntimeError, TypeError)
"""What servers raise for an invalid body. For a client that has left, they raise others."""


@final
class WsgiLayer(Layer):
    def __call__(self, environ: Carrier, start_response: Callable[..., object]) -> Any:
        outer = CURRENT.get()
        if outer is not None and self.is_inside(outer, environ):
            with HIDDEN_FRAME:
                return self.__wrapped__(environ, start_response)
        previous = get_context()
        path = environ.get("SCRIPT_NAME", "") + environ.get("PATH_INFO", "")
        request = _Request(
            self,
            environ,
            path if path.isascii() else decoded_path(path),
            is_session="HTTP_SEC_WEBSOCKET_KEY" in environ,
        )
        request.start_at_server, request.previous = start_response, previous
        try:
            body = self.__wrapped__(environ, request.start_response)
        except BaseException as error:
            hide_frame(error)
            request.leave(None if request.is_closed_by(error) else error)
            raise
        if request.stream is not None:
            request.stream.resume()
        elif not request.is_pending:
            CURRENT.set(None)
            # A framework keeps its span current while it streams the body.
            if SPAN_KEY not in get_context():
                set_context(previous)
            return body
        if is_complete(body):
            has_text = type(next(iter(body), None)) is str
            request.leave(omission="the body has str, not bytes" if has_text else "")
            return body
        if type(body) is environ.get("wsgi.file_wrapper"):
            request.leave()
            return body
        return observed(body, request, _Ending(request))


@final
class _Ending:
    """The end of a request when the server closes its body, or drops it unclosed."""

    __slots__ = ("_request",)

    def __init__(self, request: "_Request") -> None:
        self._request: _Request | None = request

    def __call__(self) -> None:
        request, self._request = self._request, None
        if request is not None:
            # A server closes the body in a `finally` clause.
            error = sys.exception()
            is_new = error is not request.outer_exception
            is_failure = isinstance(error, _REJECTIONS) or is_abort(error)
            request.leave(error if is_new and is_failure else None)

    def __del__(self) -> None:
        # Granian does not close a body whose headers it rejects.
        if self._request is not None:
            self._request.finish(omission="the server did not send the body")


@final
class _Request(Request):
    interface = WSGI
    start_at_server: Callable[..., object]
    previous: Context
    _is_started = False

    def start_response(self, status: Any, *args: Any, **kwargs: Any) -> object:
        if self.is_pending or self.mounted or str(status)[:1] == "5":
            self._is_started = True
            with suppress(TypeError, ValueError):  # the server reports an invalid call
                self._observe(status, *args, **kwargs)
        try:
            write = self.start_at_server(status, *args, **kwargs)
        except BaseException as error:
            hide_frame(error)
            raise
        if not args or type(args[0]) is not list:
            return write
        # Wrapping every body would be slower, so only one of unknown length is a stream.
        try:
            for header in args[0]:
                if header[0] in _CONTENT_LENGTH:
                    return write
        except (LookupError, TypeError):  # a server may validate the headers only later
            return write
        if CURRENT.get() is self and SPAN_KEY in get_context():
            self.expect_stream()
        return write

    def _observe(self, status: str, headers: Any = (), exc_info: Any = None) -> None:
        self.respond(int(status[:3]), headers)
        if exc_info:
            self.note_exception(exc_info[1])

    def is_closed_by(self, error: BaseException) -> bool:
        """Return whether `error` only keeps the server from responding after a WebSocket.

        WSGI has no way to take over a connection, so libraries raise one of these.
        """
        is_signal = type(error) in {ConnectionError, StopIteration} and not error.args
        return self.is_session and is_signal

    @override
    def finish(self, error: BaseException | None = None, omission: str = "") -> None:
        if self.is_pending and not (self._is_started or self.is_session):
            omission = "the application did not call start_response"
        super().finish(error, omission)

    def leave(self, error: BaseException | None = None, omission: str = "") -> None:
        if self.is_session and error is None and not self.status:
            self.respond(HTTPStatus.SWITCHING_PROTOCOLS.value, ())
        self.finish(error, omission)
        if CURRENT.get() is self:
            CURRENT.set(None)
            set_context(self.previous)
