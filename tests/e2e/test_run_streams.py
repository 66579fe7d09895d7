"""A streamed response belongs to its request's span, also in an instrumented framework."""

import re

import pytest

from e2e.test_run_requests import ASGI, WSGI, requests_in, trees
from e2e.test_run_transparency import run

pytestmark = pytest.mark.e2e

ROWS = """
import contextlib, sqlite3
from opentelemetry import trace
spans = {}
def rows(name):
    spans[name] = trace.get_current_span()
    if name == "early":
        raise KeyError(name)
    yield b"header"
    assert spans[name].is_recording()
    sqlite3.connect(":memory:").execute("SELECT 1")
    if name == "late":
        raise KeyError(name)
"""
FLASK = """
import flask
app = flask.Flask("shop")
app.add_url_rule("/<name>", "rows", lambda name: stream(rows(name)))
"""
DJANGO = """
from django.conf import settings
from django.core import asgi, wsgi
from django.http import StreamingHttpResponse
from django.urls import path
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"])
urlpatterns = [path("<name>", lambda _, name: StreamingHttpResponse(stream(rows(name))))]
"""
APPLICATIONS = {
    "flask": f"{FLASK}stream = iter{WSGI}",
    "flask-with-context": f"{FLASK}stream = flask.stream_with_context{WSGI}",
    "django": f"{DJANGO}stream, app = iter, wsgi.get_wsgi_application(){WSGI}",
    "django-asgi": f"""{DJANGO}
async def stream(chunks):
    for chunk in chunks:
        yield chunk
app = asgi.get_asgi_application()
{ASGI}
def get(path, get_async=get):
    global receive
    messages = asyncio.Queue()
    messages.put_nowait({{"type": "http.request"}})
    receive = messages.get
    asyncio.run(get_async(path))
""",
}


@pytest.mark.parametrize("name", APPLICATIONS)
def test_span_has_the_queries_and_the_exception_of_its_stream(name, tmp_path):
    # An ASGI server sends the status without waiting for a chunk.
    early_status = 200 if name.endswith("asgi") else 500
    source = f"""{ROWS}{APPLICATIONS[name]}
for name, status in [("complete", 200), ("early", {early_status}), ("late", 200)]:
    with contextlib.suppress(KeyError):
        get("/" + name)
    assert not spans[name].is_recording()
    assert spans[name].attributes["http.status_code"] == status
"""
    text = trees(tmp_path, source)

    assert len(requests_in(text)) == 3
    assert text.count("└─ SELECT") == 2
    assert sorted(re.findall("SERVER.*KeyError: '(.*)'", text)) == ["early", "late"]
    assert "ended span" not in text


def test_span_ends_without_an_error_when_the_client_leaves_its_stream(tmp_path):
    source = f"""{ROWS}{APPLICATIONS["flask"]}
environ = {{"PATH_INFO": "/late"}}
wsgiref.util.setup_testing_defaults(environ)
body = server.get_app()(environ, lambda *_: None)
next(body)
assert spans["late"].is_recording()
body.close()
assert not spans["late"].is_recording()
assert trace.get_current_span() is trace.INVALID_SPAN
"""
    assert "ERROR" not in trees(tmp_path, source)


def test_span_of_a_stream_is_exported_on_sigterm(tmp_path):
    source = f"""{ROWS}{APPLICATIONS["flask"]}
import signal
app.teardown_request(lambda error: signal.raise_signal(signal.SIGTERM) or signal.pause())
get("/complete")
"""
    done = run(tmp_path, {"job.py": source}, "--tree", "--no-root-span", "job.py")

    assert requests_in(done.stderr) == ["GET /<name>"]
