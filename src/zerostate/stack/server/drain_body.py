"""Answers that are ready before the request has arrived whole: an ASGI middleware."""

import asyncio
from contextlib import suppress
from typing import Final, final

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Message, Receive, Scope, Send

LINGER_S: Final = 10.0
"""How long the rest of a body is waited for, in seconds: exporters give up by then."""


@final
class UnreadBodies:
    """Lets clients hear an answer although they are still sending.

    A connection that is closed while its client sends is reset, and the client never
    sees why. So the answer goes out at once, and the exchange ends, and with it the
    connection if it is to be closed, when the rest of the body was read and dropped.
    """

    def __init__(self, app: ASGIApp) -> None:
        """Stand before `app`."""
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Let the app answer, and read what it did not."""
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        exchange = _Exchange(Headers(scope=scope), receive, send)
        await self._app(scope, exchange.receive, exchange.send)


@final
class _Exchange:
    """One request and its answer."""

    def __init__(self, headers: Headers, receive: Receive, send: Send) -> None:
        self._unread = (
            headers.get("content-length", "0") != "0" or "transfer-encoding" in headers
        )
        self._waits_for_us = headers.get("expect", "").lower() == "100-continue"
        self._receive = receive
        self._send = send

    async def receive(self) -> Message:
        # The server tells a client that waits to go on.
        self._waits_for_us = False
        message = await self._receive()
        self._unread = message.get("more_body", False)
        return message

    async def send(self, message: Message) -> None:
        if self._unread:
            if self._waits_for_us:
                message = _closing(message)
            elif message["type"] == "http.response.body" and not message.get(
                "more_body", False
            ):
                await self._send({**message, "more_body": True})
                await self._drop_rest()
                message = {"type": "http.response.body"}
        await self._send(message)

    async def _drop_rest(self) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(LINGER_S):
                while self._unread:
                    await self.receive()


def _closing(message: Message) -> Message:
    """Return `message`; if it begins an answer, one after which nothing can follow.

    A client that was not told to go on may send the body, or the next request.
    """
    if message["type"] != "http.response.start":
        return message
    headers = [*message.get("headers", ()), (b"connection", b"close")]
    return {**message, "headers": headers}
