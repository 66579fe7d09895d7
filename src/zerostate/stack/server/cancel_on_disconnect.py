"""Answers that nobody waits for any more: an ASGI middleware."""

import asyncio
from typing import Final, final

from starlette.types import ASGIApp, Message, Receive, Scope, Send

_QUESTIONS: Final = ("/api/", "/tempo/")
"""How the paths begin whose answers may take long."""


@final
class LeftClients:
    """Cancels the work on a question when its client has gone.

    A reader who chooses something else leaves questions behind, and those about millions of
    spans take all processors for seconds.
    """

    def __init__(self, app: ASGIApp) -> None:
        """Stand before `app`."""
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Let the app answer for as long as somebody waits."""
        if (
            scope["type"] != "http"
            or scope["method"] != "GET"
            or not scope["path"].startswith(_QUESTIONS)
        ):
            await self._app(scope, receive, send)
            return
        is_answered = False

        async def send_on(message: Message) -> None:
            nonlocal is_answered
            is_answered = message["type"] == "http.response.body" and not message.get(
                "more_body", False
            )
            await send(message)

        leaving = asyncio.create_task(_left(receive))
        app = self._app(scope, _nothing_more(leaving), send_on)
        working = asyncio.ensure_future(app)
        try:
            await asyncio.wait((leaving, working), return_when=asyncio.FIRST_COMPLETED)
            # Servers call a client gone that has its answer, too.
            if is_answered or working.done():
                await working
        finally:
            leaving.cancel()
            working.cancel()


async def _left(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass


def _nothing_more(leaving: asyncio.Task[None]) -> Receive:
    """Return what tells the app that its request has no body, and when the client left."""
    messages: list[Message] = [
        {"type": "http.request", "body": b"", "more_body": False}
    ]

    async def receive() -> Message:
        if messages:
            return messages.pop()
        await asyncio.wait((leaving,))
        return {"type": "http.disconnect"}

    return receive
