"""ASGI applications that send each kind of response, and end in each way.

The path is ``/CASE/REQUEST``. A case is a list of steps: a message to send, an exception to
raise, or a coroutine function. The last event of each request is ``end``.
"""

import asyncio
import copy
from collections import OrderedDict, UserDict
from http import HTTPStatus
from pathlib import Path
from types import MappingProxyType

from .journal import writer

TYPE = (b"content-type", b"text/plain")
FAILURE = LookupError("no such row")
FILE = Path(__file__).with_name("journal.py")


def start(status=200, length=None, **fields):
    headers = [TYPE] if length is None else [TYPE, (b"content-length", b"%d" % length)]
    return {
        "type": "http.response.start",
        "status": status,
        "headers": headers,
    } | fields


def body(content=b"text", **fields):
    return {"type": "http.response.body", "body": content} | fields


def part(content=b"part, "):
    return body(content, more_body=True)


def sending(make):
    """Return a step that sends a new message each time."""

    async def step(note, scope, receive, send):
        await send(make())

    return step


def if_offered(extension, steps, otherwise):
    async def step(note, scope, receive, send):
        is_offered = extension in (scope.get("extensions") or {})
        note(f"{extension} {is_offered}")
        await perform(steps if is_offered else otherwise, note, scope, receive, send)

    return step


async def receive_one(note, scope, receive, send):
    message = await receive()
    note(f"received {message['type']} {message.get('text')}")


async def await_disconnect(note, scope, receive, send):
    while not (await receive())["type"].endswith(".disconnect"):
        pass
    note("disconnected")


async def perform(steps, note, scope, receive, send):
    for step in steps:
        if isinstance(step, Exception):
            raise copy.copy(step)
        if callable(step):
            await step(note, scope, receive, send)
        else:
            await send(copy.copy(step))
            note("sent")


TRAILERS = {"type": "http.response.trailers", "headers": [(b"digest", b"7")]}
HINT = {"type": "http.response.early_hint", "links": [b"</a.css>; rel=preload"]}
PATHSEND = {"type": "http.response.pathsend", "path": str(FILE)}

REQUESTS = {
    "whole": [start(), body()],
    "with-length": [start(length=4), body()],
    "above-length": [start(length=2), body()],
    "below-length": [start(length=9), body()],
    "read-request": [receive_one, start(), body()],
    "no-response": [],
    "start-only": [start()],
    "half-body": [start(), part()],
    "half-body-with-length": [start(length=9), part()],
    "unfinished-with-length": [start(length=4), part(b"text")],
    "empty": [start(), {"type": "http.response.body"}],
    "empty-chunks": [start(), part(b""), part(), part(b""), body(b"")],
    "many-chunks": [start(), *[part()] * 50, body()],
    "no-headers": [{"type": "http.response.start", "status": 200}, body()],
    "raise-before": [FAILURE],
    "raise-after-start": [start(), FAILURE],
    "raise-during": [start(), part(), FAILURE],
    "raise-after": [start(), body(), FAILURE],
    "raise-after-500": [start(500), body(), FAILURE],
    "iterator-headers": [sending(lambda: start(headers=iter([TYPE]))), body()],
    "iterator-headers-503": [sending(lambda: start(503, headers=iter([TYPE]))), body()],
    "tuple-headers": [start(headers=(list(TYPE),)), body()],
    "str-headers": [start(headers=[("content-type", "text/plain")]), body()],
    "enum-status": [start(HTTPStatus.BAD_GATEWAY), body()],
    "str-status": [start("200"), body()],
    "memoryview-body": [start(), sending(lambda: body(memoryview(b"text")))],
    "str-body": [start(), body("text")],
    "ordered-dicts": [OrderedDict(start()), OrderedDict(body())],
    "user-dicts": [UserDict(start()), UserDict(body())],
    "mapping-proxies": [
        sending(lambda: MappingProxyType(start())),
        sending(lambda: MappingProxyType(body())),
    ],
    "none-message": [None],
    "untyped-message": [{}],
    "unknown-message": [{"type": "http.response.other"}],
    "body-before-start": [body()],
    "start-twice": [start(), start(201), body()],
    "body-after-end": [start(), body(), body()],
    "trailers": [
        if_offered(
            TRAILERS["type"],
            [start(trailers=True), body(), TRAILERS],
            [start(), body()],
        )
    ],
    "unoffered-trailers": [start(trailers=True), body(), TRAILERS],
    "pathsend": [
        start(length=FILE.stat().st_size),
        if_offered(PATHSEND["type"], [PATHSEND], [body(FILE.read_bytes())]),
    ],
    "early-hint": [if_offered(HINT["type"], [HINT], []), start(), body()],
    "unoffered-early-hint": [HINT, start(), body()],
    "status-204": [start(204), body(b"")],
    "status-304": [start(304), body(b"")],
    "status-404": [start(404), body()],
    "status-503": [start(503), body()],
    "disconnect": [start(), part(), await_disconnect],
    "probe": [start(length=6), body(b"usable")],
}

ACCEPT = {"type": "websocket.accept"}
CLOSE = {"type": "websocket.close", "code": 1000}
GREETING = {"type": "websocket.send", "text": "hello"}


def denial(status):
    steps = [
        start(status, length=4, type="websocket.http.response.start"),
        body(type="websocket.http.response.body"),
    ]
    return if_offered("websocket.http.response", steps, [CLOSE])


SESSIONS = {
    "ws-close": [receive_one, ACCEPT, GREETING, CLOSE],
    "ws-close-with-code": [receive_one, ACCEPT, CLOSE | {"code": 4001, "reason": "no"}],
    "ws-reject": [receive_one, CLOSE],
    "ws-deny-401": [receive_one, denial(401)],
    "ws-deny-503": [receive_one, denial(503)],
    "ws-no-response": [receive_one],
    "ws-return": [receive_one, ACCEPT, GREETING],
    "ws-raise-before": [receive_one, FAILURE],
    "ws-raise-during": [receive_one, ACCEPT, GREETING, FAILURE],
    "ws-send-before-accept": [receive_one, GREETING],
    "ws-disconnect": [receive_one, ACCEPT, GREETING, await_disconnect],
}


def _route(scope):
    _, name, request = scope["path"].split("/")
    return name, writer(request)


class Endpoint:
    """A class, because Starlette passes a request object to a function."""

    async def __call__(self, scope, receive, send):
        name, note = _route(scope)
        try:
            await perform((REQUESTS | SESSIONS)[name], note, scope, receive, send)
        except BaseException as error:
            note(f"got {type(error).__name__}")
            raise
        finally:
            note("end")


def bare():
    async def application(scope, receive, send):
        if scope["type"] != "lifespan":
            return await Endpoint()(scope, receive, send)
        for _ in ("startup", "shutdown"):
            kind = (await receive())["type"]
            writer("lifespan")(kind)
            await send({"type": f"{kind}.complete"})
        return None

    return application


def version_2():
    application = bare()

    def instantiate(scope):
        return lambda receive, send: application(scope, receive, send)

    return instantiate


def _routed(kind):
    from starlette import routing  # only in the servers' environment

    routes = (routing.Route, routing.WebSocketRoute)
    return kind(routes=[route("/{name}/{request}", Endpoint()) for route in routes])


def starlette():
    from starlette.applications import Starlette

    return _routed(Starlette)


def fastapi():
    from fastapi import FastAPI

    return _routed(FastAPI)


STREAMS = {
    "whole": [b"text"],
    "empty": [],
    "many-chunks": [b"part, "] * 50,
    "raise-before": None,
    "raise-after-start": [FAILURE],
    "raise-during": [b"part, ", FAILURE],
    "disconnect": [b"part, ", None],
    "probe": [b"usable"],
}
"""The chunks of the responses of Django, which sends the messages itself."""


def django():
    from django.core.asgi import get_asgi_application
    from django.http import StreamingHttpResponse

    from .django_project import configure

    async def generate(note, chunks):
        try:
            for chunk in chunks:
                if isinstance(chunk, Exception):
                    raise copy.copy(chunk)
                yield chunk or await asyncio.Future()
        finally:
            note("finally")

    async def view(_, name, request):
        if STREAMS[name] is None:
            raise copy.copy(FAILURE)
        return StreamingHttpResponse(generate(writer(request), STREAMS[name]))

    configure(view)
    handler = get_asgi_application()

    async def application(scope, receive, send):
        try:
            await handler(scope, receive, send)
        finally:
            if scope["type"] == "http":
                _route(scope)[1]("end")

    return application
