"""The layer between a WSGI server and its application."""

# ruff: noqa: ANN401  # the arguments and the body are passed on

from collections.abc import Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, final

from opentelemetry.context import Context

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
        if is_complete(body) or type(body) is environ.get("wsgi.file_wrapper"):
            request.leave()
            return body
        return observed(body, request, request.leave)


@final
class _Request(Request):
    interface = WSGI
    start_at_server: Callable[..., object]
    previous: Context

    def start_response(self, status: Any, *args: Any, **kwargs: Any) -> object:
        if self.is_pending or self.mounted or str(status)[:1] == "5":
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
        for header in args[0]:
            if header[0] in _CONTENT_LENGTH:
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

    def leave(self, error: BaseException | None = None) -> None:
        if self.is_session and error is None and not self.status:
            self.respond(HTTPStatus.SWITCHING_PROTOCOLS.value, ())
        self.finish(error)
        if CURRENT.get() is self:
            CURRENT.set(None)
            set_context(self.previous)
