"""Responses and rows that a program under ``zerostate run`` produces lazily."""

import pytest

from e2e.test_run_requests import ASGI, WSGI, requests_in, trees

pytestmark = pytest.mark.e2e


def test_wsgi_body_that_exhausts_a_cursor_succeeds_and_is_closed(tmp_path):
    source = f"""
import sqlite3
closed = []
class Body:
    def __iter__(self):
        return (row[0] for row in sqlite3.connect(":memory:").execute("SELECT x'00'"))
    def close(self):
        closed.append(self)
def app(environ, start_response):
    start_response("200 OK", [])
    return Body()
{WSGI}
get("/export")
assert len(closed) == 1
"""
    text = trees(tmp_path, source)

    assert requests_in(text) == ["GET /export"]
    assert "└─ SELECT" in text
    assert "ERROR" not in text


def test_asgi_stream_keeps_its_lazy_headers_and_records_a_late_exception(tmp_path):
    source = f"""
import contextlib
headers = iter([(b"etag", b"1")])
async def app(scope, receive, send):
    await send(dict(type="http.response.start", status=200, headers=headers))
    await send(dict(type="http.response.body", body=b"a", more_body=True))
    raise LookupError("second chunk")
{ASGI}
with contextlib.suppress(LookupError):
    asyncio.run(get("/export"))
assert list(headers) == [(b"etag", b"1")]
"""
    text = trees(
        tmp_path,
        source,
        OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_RESPONSE="etag",
    )

    assert requests_in(text) == ["GET /export"]
    assert "LookupError: second chunk" in text


def test_wsgi_body_can_be_iterated_again_during_its_first_iteration(tmp_path):
    source = f"""
import collections, itertools, sqlite3
CHUNKS = [b"first, ", b"second"]
class Closing(list):
    def close(self): pass
class Lazy(list):
    def __iter__(self):
        yield from super().__iter__()
        sqlite3.connect(":memory:").execute("SELECT 1")
def app(environ, start_response):
    start_response("200 OK", [])
    return environ["kind"](CHUNKS)
{WSGI}
for kind in Closing, collections.deque, Lazy:
    environ = dict(kind=kind)
    wsgiref.util.setup_testing_defaults(environ)
    body = server.get_app()(environ, lambda *_: None)
    assert isinstance(body, kind) and len(body) == 2
    chunks = iter(body)
    first = next(chunks)
    assert list(body) == CHUNKS
    assert [first, *itertools.chain(chunks)] == CHUNKS
"""
    text = trees(tmp_path, source)

    assert requests_in(text) == ["GET /"] * 3
    assert text.count("─ SELECT") == 2
