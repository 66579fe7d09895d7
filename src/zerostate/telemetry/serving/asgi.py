"""The layer between an ASGI server and its application."""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from http import HTTPStatus
from typing import Any, Final, TypeAlias, final

from opentelemetry.trace import Span
from typing_extensions import override

from zerostate.telemetry.log_export.escaped_errors import note_escaped
from zerostate.telemetry.recorder.aborts import is_cancellation
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.runtime.runtime_context import set_context
from zerostate.telemetry.serving.generic_spans import FIRST_SERVER_ERROR
from zerostate.telemetry.serving.messages import ASGI, Carrier, header_values
from zerostate.telemetry.serving.request import CURRENT, EMPTY_CONTEXT, Layer, Request

_Message: TypeAlias = dict[str, Any]
_Send: TypeAlias = Callable[[_Message], Awaitable[None]]
_Receive: TypeAlias = Callable[[], Awaitable[_Message]]

_BODY_MESSAGES: Final = frozenset(
    {
        "http.response.body",
        "http.response.pathsend",
        "http.response.zerocopysend",
        "websocket.http.response.body",
    }
)
_ABNORMAL_CLOSURE: Final = 1006
"""The close code that frameworks report if they cannot send."""

_WITHOUT_BODY: Final = (HTTPStatus.NO_CONTENT, HTTPStatus.NOT_MODIFIED)


@final
class AsgiLayer(Layer):
    async def __call__(self, scope: Carrier, receive: _Receive, send: _Send) -> object:
        request = None
        outer = CURRENT.get()
        is_nested = outer is not None and self.is_inside(outer, scope)
        if not is_nested and (kind := scope["type"]) in {"http", "websocket"}:
            request = _Request(
                self, scope, scope.get("path", ""), is_session=kind == "websocket"
            )
            request.send_to_server, send = send, request.send
            request.receive_from_server, receive = receive, request.receive
        try:
            result = await self.__wrapped__(scope, receive, send)
        except BaseException as error:
            hide_frame(error)
            if request is not None:
                request.raised(error)
            raise
        else:
            if request is not None:
                request.returned()
            return result
        finally:
            if request is not None:
                CURRENT.set(None)
                set_context(EMPTY_CONTEXT)


@final
class _Request(Request):
    interface = ASGI
    send_to_server: _Send
    receive_from_server: _Receive

    _start: _Message | None = None
    """The message that has started the response, or has answered the handshake."""
    _is_complete = False
    _sent_bytes = 0
    _has_client_left = False
    _close_code: object = _ABNORMAL_CLOSURE
    _rejection: type[OSError] | None = None
    """What the server has raised for a message to a client that had left."""

    @override
    def adopt(self, span: Span) -> None:
        super().adopt(span)
        # FastAPI does not observe the response to a handshake.
        if self.is_session:
            self.expect_stream()

    async def receive(self) -> _Message:
        try:
            message = await self.receive_from_server()
        except BaseException as error:
            hide_frame(error)
            raise
        if message.get("type") in {"http.disconnect", "websocket.disconnect"}:
            self._has_client_left = True
            self._close_code = message.get("code")
        return message

    async def send(self, message: _Message) -> None:
        try:
            kind, status = message.get("type"), message.get("status")
        except AttributeError:  # the server reports an invalid message
            kind = status = None
        if isinstance(status, int) and (
            status >= FIRST_SERVER_ERROR or self.needs_route()
        ):
            self.respond(int(status), message.get("headers", ()))
        try:
            await self.send_to_server(message)
        except BaseException as error:
            hide_frame(error)
            # The specification's way to report a closed connection.
            if isinstance(error, OSError):
                self._has_client_left = True
                self._rejection = type(error)
            raise
        if self.is_pending or self.stream:
            self._after_sending(kind, message)

    def _after_sending(self, kind: object, message: _Message) -> None:
        if kind in _BODY_MESSAGES:
            self._after_body(message)
        elif kind in {"http.response.start", "websocket.http.response.start"}:
            self._start = message
            if self.stream:
                self.stream.resume()
        elif kind == "websocket.accept":
            self._start, self._is_complete = message, True
            self.respond(HTTPStatus.SWITCHING_PROTOCOLS.value, ())
        elif kind == "websocket.close" and self._start is None:
            self._start, self._is_complete = message, True
            self.respond(HTTPStatus.FORBIDDEN.value, ())

    def _after_body(self, message: _Message) -> None:
        if self._start is None:  # gunicorn rejects it only when the application returns
            return
        if message.get("more_body"):
            with suppress(TypeError):  # a server may accept any false value
                self._sent_bytes += len(message.get("body", b""))
            return
        self._is_complete = True
        # Background work may follow the response; so may the exception behind a 5xx,
        # which a framework records by itself.
        if self.status < FIRST_SERVER_ERROR or not self.is_pending:
            self.finish()

    def returned(self) -> None:
        if self._is_complete or not (self.is_pending or self.stream):
            self.finish()
        else:
            self.finish(omission=self._omission())

    def raised(self, error: BaseException) -> None:
        if self._is_disconnect(error):
            if self.stream:
                self.stream.excuse()
            self.finish()
            return
        if self._has_client_left and is_cancellation(error):
            self.tolerate_abort()
        self.finish(error)
        if self.span is not None and isinstance(error, Exception):
            note_escaped(error, self.span.get_span_context())

    def _is_disconnect(self, error: BaseException) -> bool:
        """Return whether `error` only reports that the client has closed a WebSocket."""
        if not (self.is_session and self._has_client_left):
            return False
        if isinstance(error, BaseExceptionGroup):
            return all(map(self._is_disconnect, error.exceptions))
        # The exceptions of frameworks store the close code. A property could raise.
        code = vars(error).get("code")
        is_close_code = isinstance(code, int) and code == self._close_code
        return is_close_code or type(error) is self._rejection

    def _omission(self) -> str:
        """Describe the part of the response that a waiting client lacks, if any."""
        if self._has_client_left:
            return ""
        if self._start is None:
            return "the application returned without a response"
        if self.carrier.get("method") == "HEAD":
            return ""
        if self._start.get("status") in _WITHOUT_BODY:
            return ""
        headers = self._start.get("headers")
        if isinstance(headers, list | tuple):
            length = header_values(headers).get("content-length")
            if length == str(self._sent_bytes):
                return ""
        return "the application returned before the end of its response"
