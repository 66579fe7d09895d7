"""ASGI middleware that cancels queries when the client disconnects."""

import asyncio
from typing import Final, final

from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zerostate.stack.server.memory_budget import MEMORY

_QUERY_PREFIXES: Final = ("/api/", "/tempo/")
"""Path prefixes of potentially slow queries."""

_WATCH_AFTER_S: Final = 0.02
"""Queries that finish sooner are spared the cost of a task that watches the connection."""


def is_query(scope: Scope) -> bool:
    return bool(
        scope["type"] == "http"
        and scope["method"] == "GET"
        and scope["path"].startswith(_QUERY_PREFIXES)
    )


@final
class CancelOnDisconnect:
    """Middleware that cancels the handler of a GET query when its client disconnects.

    Navigating in the web UI abandons queries, and a query over millions of spans
    occupies all cores for seconds.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not is_query(scope):
            await self._app(scope, receive, send)
            return
        MEMORY.note_query()
        exchange = _Exchange(receive, send)
        timer = asyncio.get_running_loop().call_later(_WATCH_AFTER_S, exchange.watch)
        try:
            async with exchange.connected:
                await self._app(scope, exchange.receive, exchange.send)
        except TimeoutError:
            if not exchange.connected.expired():
                raise
        finally:
            timer.cancel()
            if exchange.watcher:
                exchange.watcher.cancel()


@final
class _Exchange:
    def __init__(self, receive: Receive, send: Send) -> None:
        self.connected: Final = asyncio.timeout(None)
        """Expires when the client disconnects."""
        self.watcher: asyncio.Task[None] | None = None
        self._receive, self._send = receive, send
        self._has_received = self._is_complete = False

    def watch(self) -> asyncio.Task[None]:
        self.watcher = self.watcher or asyncio.create_task(self._await_disconnect())
        return self.watcher

    async def receive(self) -> Message:
        """Return an empty body, and then the disconnect."""
        if not self._has_received:
            self._has_received = True
            return {"type": "http.request", "body": b"", "more_body": False}
        await asyncio.wait((self.watch(),))
        return {"type": "http.disconnect"}

    async def send(self, message: Message) -> None:
        is_body = message["type"] == "http.response.body"
        self._is_complete = is_body and not message.get("more_body", False)
        await self._send(message)

    async def _await_disconnect(self) -> None:
        while (await self._receive())["type"] != "http.disconnect":
            pass
        # ASGI servers also report a disconnect once the response is complete.
        if not self._is_complete:
            self.connected.reschedule(0)
