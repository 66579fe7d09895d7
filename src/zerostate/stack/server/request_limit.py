"""ASGI middleware that limits concurrent requests."""

from typing import Final, final

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Receive, Scope, Send

MAX_REQUESTS: Final = 256
"""Maximum number of in-flight requests. A query response can take several megabytes."""


@final
class RequestLimit:
    """Middleware that responds with 503 when too many requests are in flight.

    Only suitable for requests without a body, because a slow upload would occupy a slot.
    """

    def __init__(self, app: ASGIApp, max_requests: int = MAX_REQUESTS) -> None:
        self._app = app
        self._max_requests = max_requests
        self._in_flight = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if self._in_flight >= self._max_requests:
            message = "Too many concurrent requests; try again later.\n"
            busy = PlainTextResponse(message, 503, headers={"Retry-After": "1"})
            await busy(scope, receive, send)
            return
        self._in_flight += 1
        try:
            await self._app(scope, receive, send)
        finally:
            self._in_flight -= 1
