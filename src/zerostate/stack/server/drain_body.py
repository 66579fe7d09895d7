"""ASGI middleware that drains the request body after an early response."""

import asyncio
from contextlib import suppress
from typing import Final, final

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

LINGER_S: Final = 10.0
"""Timeout for draining a request body, equal to the default OTLP exporter timeout."""

IS_RECEIVED: Final = "zerostate.is_received"
"""Key that the server adds to the ASGI scope once it has received the whole request."""


@final
class DrainRequestBody:
    """Middleware that lets a client receive a response while it is still uploading.

    Closing a connection during an upload resets it, and the client never sees the
    response. The response is therefore sent immediately, but completed only after the
    rest of the request body has been discarded.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or IS_RECEIVED in scope:
            await self._app(scope, receive, send)
            return
        exchange = _Exchange(Headers(scope=scope), receive, send)
        await self._app(scope, exchange.receive, exchange.send)


@final
class _Exchange:
    def __init__(self, headers: Headers, receive: Receive, send: Send) -> None:
        self._unread = (
            headers.get("content-length", "0") != "0" or "transfer-encoding" in headers
        )
        self._expects_continue = headers.get("expect", "").lower() == "100-continue"
        self._receive = receive
        self._send = send

    async def receive(self) -> Message:
        # The first receive makes the server send 100 Continue.
        self._expects_continue = False
        message = await self._receive()
        self._unread = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        if self._unread:
            if self._expects_continue:
                message = _with_connection_close(message)
            elif message["type"] == "http.response.body" and not message.get(
                "more_body", False
            ):
                await self._send({**message, "more_body": True})
                await self._drain()
                message = {"type": "http.response.body"}
        await self._send(message)

    async def _drain(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                while self._unread:
                    await self.receive()


def _with_connection_close(message: Message) -> Message:
    """Add ``Connection: close`` to a response start message.

    Without a 100 Continue, the client may send either the body or its next request.
    """
    if message["type"] != "http.response.start":
        return message
    headers = [*message.get("headers", ()), (b"connection", b"close")]
    return {**message, "headers": headers}
