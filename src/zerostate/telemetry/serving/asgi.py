"""The layer between an ASGI server and its application."""

from collections.abc import Awaitable, Callable
from http import HTTPStatus
from typing import Any, TypeAlias, final

from zerostate.telemetry.log_export.escaped_errors import note_escaped
from zerostate.telemetry.runtime.hidden_frame import hide_frame
from zerostate.telemetry.runtime.runtime_context import set_context
from zerostate.telemetry.serving.generic_spans import FIRST_SERVER_ERROR
from zerostate.telemetry.serving.messages import ASGI, Carrier
from zerostate.telemetry.serving.request import CURRENT, EMPTY_CONTEXT, Layer, Request

_Message: TypeAlias = dict[str, Any]
_Send: TypeAlias = Callable[[_Message], Awaitable[None]]


@final
class AsgiLayer(Layer):
    async def __call__(self, scope: Carrier, receive: object, send: _Send) -> object:
        request = None
        outer = CURRENT.get()
        is_nested = outer is not None and self.is_inside(outer, scope)
        if not is_nested and scope["type"] in {"http", "websocket"}:
            request = _Request(self, scope, scope.get("path", ""))
            request.send_to_server, send = send, request.send
        try:
            return await self.__wrapped__(scope, receive, send)
        except BaseException as error:
            hide_frame(error)
            if request is not None:
                request.finish(error)
                if request.span is not None and isinstance(error, Exception):
                    note_escaped(error, request.span.get_span_context())
            raise
        finally:
            if request is not None:
                request.finish()
                CURRENT.set(None)
                set_context(EMPTY_CONTEXT)


@final
class _Request(Request):
    interface = ASGI
    send_to_server: _Send

    async def send(self, message: _Message) -> None:
        status = message.get("status")
        if isinstance(status, int) and (
            status >= FIRST_SERVER_ERROR or self.needs_route()
        ):
            self.respond(int(status), message.get("headers", ()))
        try:
            await self.send_to_server(message)
        except BaseException as error:
            hide_frame(error)
            raise
        if self.is_pending or self.stream:
            self._after_sending(message)

    def _after_sending(self, message: _Message) -> None:
        kind = message.get("type")
        if kind == "http.response.start" and self.stream:
            self.stream.resume()
        elif kind == "websocket.accept":
            self.respond(HTTPStatus.SWITCHING_PROTOCOLS.value, ())
        # Background work may follow the response; so may the exception behind a 5xx.
        is_complete = kind == "http.response.body" and not message.get("more_body")
        if is_complete and self.status < FIRST_SERVER_ERROR:
            self.finish()
