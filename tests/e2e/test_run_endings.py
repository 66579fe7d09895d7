"""The outcomes of incomplete responses and of WebSocket sessions under ``zerostate run``."""

import re

import pytest

from e2e.test_run_jobs import record
from e2e.test_run_requests import ASGI, FLASK, WSGI, trees

pytestmark = pytest.mark.e2e

MOUNTED = """
from starlette.applications import Starlette
inner, app = app, Starlette()
app.mount("/", inner)
"""

SESSION = """
async def connect(path, send=send):
    messages = iter([dict(type="websocket.connect"), dict(type="websocket.disconnect", code=1001)])
    async def receive(): return next(messages)
    scope = dict(type="websocket", path=path, headers=[], query_string=b"", scheme="ws")
    try:
        await config.loaded_app(scope, receive, send)
    except Exception:
        pass
"""


def outcomes(text):
    """Return the error of each request, or an empty string, in the order of the traces."""
    return re.findall(r"^\S.* SERVER(?:.*ERROR:? (.*))?", text, re.MULTILINE)


@pytest.mark.parametrize("framework", ["", MOUNTED], ids=["generic", "starlette"])
def test_asgi_request_fails_if_a_waiting_client_lacks_part_of_its_response(
    framework, tmp_path
):
    source = f"""
async def app(scope, receive, send):
    case = scope["path"][1:]
    if case == "nothing":
        return
    if case == "left":
        await receive()
        return
    status = 304 if case == "unmodified" else 200
    headers = [(b"content-length", b"2" if case == "counted" else b"4")]
    await send(dict(type="http.response.start", status=status, headers=headers))
    if case == "file":
        await send(dict(type="http.response.pathsend", path=__file__))
    elif case != "unmodified":
        await send(dict(type="http.response.body", body=b"ab", more_body=case != "whole"))
{framework}{ASGI}
async def receive(): return dict(type="http.disconnect")
for case in "nothing", "half", "whole", "left", "unmodified", "counted", "file":
    asyncio.run(get("/" + case))
"""
    nothing, half, *others = outcomes(trees(tmp_path, source))

    assert nothing.endswith("the application returned without a response")
    assert half.endswith("the application returned before the end of its response")
    assert others == [""] * 5


def test_first_websocket_beside_a_traced_framework_contains_its_work(tmp_path):
    source = f"""
import sqlite3
from starlette.applications import Starlette
site = Starlette()
async def app(scope, receive, send):
    if scope["type"] == "http":
        return await site(scope, receive, send)
    sqlite3.connect(":memory:").execute("SELECT 'user'")
    await send(dict(type="websocket.accept"))
    sqlite3.connect(":memory:").execute("SELECT 'room'")
{ASGI}{SESSION}
asyncio.run(get("/"))
asyncio.run(connect("/live"))
asyncio.run(get("/"))
assert config.loaded_app.is_covered
"""
    text = trees(tmp_path, source)

    assert text.count("Trace ") == 3
    assert text.count("─ SELECT") == 2


@pytest.mark.parametrize("framework", ["", MOUNTED], ids=["generic", "starlette"])
def test_websocket_fails_for_an_exception_but_not_for_a_disconnect(framework, tmp_path):
    source = f"""
from starlette.websockets import WebSocket
async def app(scope, receive, send):
    socket = WebSocket(scope, receive, send)
    if scope["path"] == "/denied":
        return await socket.close()
    await socket.accept()
    if scope["path"] == "/feed":
        await socket.send_text("news")
    try:
        await socket.receive_text()
    finally:
        if scope["path"] == "/broken":
            raise KeyError("room")
{framework}{ASGI}{SESSION}
async def reject(message):
    if message["type"] == "websocket.send":
        raise OSError
for path in "/chat", "/feed", "/denied", "/broken":
    asyncio.run(connect(path, reject))
"""
    assert outcomes(trees(tmp_path, source)) == ["", "", "", "KeyError: 'room'"]


def test_wsgi_websocket_ends_normally_with_the_signal_of_its_library(tmp_path):
    source = f"""{FLASK}
import contextlib, sqlite3
def app(environ, start_response):
    if "error" not in environ:
        return shop(environ, start_response)
    sqlite3.connect(":memory:").execute("SELECT 'room'")
    raise environ["error"]
{WSGI}
get("/items/7")
for error in ConnectionError(), StopIteration(), ConnectionError("database"):
    with contextlib.suppress(type(error)):
        get("/live", error=error, HTTP_SEC_WEBSOCKET_KEY="a")
with contextlib.suppress(ConnectionError):
    get("/plain", error=ConnectionError())
"""
    text = trees(tmp_path, source)

    *normal, database, plain = outcomes(text)
    assert normal == [""] * 3
    assert database == "ConnectionError: database"
    assert plain.startswith("ConnectionError")
    assert text.count("─ SELECT") == 3


def test_asgi_response_to_head_needs_no_body(tmp_path):
    source = f"""
async def app(scope, receive, send):
    await send(dict(type="http.response.start", status=200, headers=[]))
{ASGI.replace('"GET"', '"HEAD"')}
asyncio.run(get("/"))
"""
    assert outcomes(trees(tmp_path, source)) == [""]


def test_websocket_is_excused_only_for_the_close_code_of_its_client(tmp_path):
    source = f"""
class Coded(Exception):
    def __init__(self, code): self.code = code
async def app(scope, receive, send):
    await receive()
    await send(dict(type="websocket.accept"))
    if scope["path"] == "/connected":
        raise Coded(1006)
    await receive()
    error = Coded(1213 if scope["path"] == "/database" else 1001)
    raise ExceptionGroup("tasks", [error]) if scope["path"] == "/group" else error
{ASGI}{SESSION}
for path in "/connected", "/database", "/group":
    asyncio.run(connect(path))
"""
    assert outcomes(trees(tmp_path, source)) == ["Coded: 1006", "Coded: 1213", ""]


def test_wsgi_span_has_the_status_that_was_sent_before_an_unusual_ending(tmp_path):
    source = f"""
import contextlib
def broken():
    yield b"a"
    raise KeyError
def app(environ, start_response):
    is_handshake = "HTTP_SEC_WEBSOCKET_KEY" in environ
    start_response("403 Forbidden" if is_handshake else "200 OK", [])
    return [] if is_handshake else broken()
{WSGI}
get("/live", HTTP_SEC_WEBSOCKET_KEY="a")
with contextlib.suppress(KeyError):
    get("/export")
"""
    _, spans = record(tmp_path, {"job.py": source}, "--no-root-span", "job.py")

    assert [
        int(pair["value"]["intValue"])
        for span in spans
        for pair in span["attributes"]
        if pair["key"].endswith("status_code")
    ] == [403, 200]
