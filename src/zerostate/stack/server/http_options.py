"""ASGI middleware for a receiver's custom URL paths and response headers."""

from collections.abc import Mapping

from starlette.datastructures import MutableHeaders
from starlette.types import ASGIApp, Message, Receive, Scope, Send


def with_http_options(
    app: ASGIApp, aliases: Mapping[str, str], headers: Mapping[str, str]
) -> ASGIApp:
    """Serve each path in `aliases` like the path that it maps to, and set `headers`."""

    async def wrapped(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(headers)
            await send(message)

        if path := aliases.get(scope.get("path", "")):
            scope = {**scope, "path": path}
        await app(scope, receive, send_with_headers)

    return wrapped if aliases or headers else app
