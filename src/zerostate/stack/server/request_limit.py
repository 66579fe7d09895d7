"""How many requests are worked on at once: an ASGI middleware."""

from typing import Final, final

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

MAX_REQUESTS: Final = 256
"""Requests under way at most: an answer of the query API can take some MB."""


@final
class RequestLimit:
    """Answers 503 to requests beyond a number, however many connections there are.

    For applications whose requests have no body to wait for: a slow one would count.
    """

    def __init__(self, app: ASGIApp, max_requests: int = MAX_REQUESTS) -> None:
        """Let `app` work on `max_requests` at once."""
        self._app = app
        self._max_requests = max_requests
        self._under_way = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Let the request through to the app, or refuse it."""
        if self._under_way >= self._max_requests:
            message = "Too many requests at once; try again later.\n"
            busy = PlainTextResponse(message, 503, headers={"Retry-After": "1"})
            await busy(scope, receive, send)
            return
        self._under_way += 1
        try:
            await self._app(scope, receive, send)
        finally:
            self._under_way -= 1
