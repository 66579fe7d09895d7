"""The server spans of ``zerostate run``, and its message when there can be none."""

import re

import pytest

from e2e.test_run_transparency import run

pytestmark = pytest.mark.e2e

# These call the application as the server would.
WSGI = """
import wsgiref.simple_server, wsgiref.util
server = wsgiref.simple_server.make_server("127.0.0.1", 0, app)
def get(path, **environ):
    wsgiref.util.setup_testing_defaults(environ)
    body = server.get_app()(environ | {"PATH_INFO": path}, lambda *_: None)
    list(body)
    getattr(body, "close", list)()
    return body
"""
ASGI = """
import asyncio, uvicorn
config = uvicorn.Config(app)
config.load()
async def receive(): return {"type": "http.request"}
async def send(message): pass
async def get(path):
    scope = {"type": "http", "method": "GET", "path": path, "headers": [],
             "query_string": b"", "scheme": "http", "http_version": "1.1"}
    await config.loaded_app(scope, receive, send)
"""
FLASK = """
import flask
shop = app = flask.Flask("shop")
shop.add_url_rule("/items/<item>", "item", lambda item: {"7": "ok"}[item])
"""
OWN_PROVIDER = """
from opentelemetry import trace
from opentelemetry.sdk.trace import TracerProvider
trace.set_tracer_provider(TracerProvider())
"""


def trees(directory, source, **variables):
    files = {"job.py": source}
    done = run(directory, files, "--tree", "--no-root-span", "job.py", **variables)
    assert done.returncode == 0, done.stderr
    assert "missing parent" not in done.stderr
    return done.stderr


def requests_in(text):
    return re.findall(r"^(\S.*?)  .* SERVER", text, re.MULTILINE)


def test_framework_or_server_supplies_the_span_of_each_request(tmp_path):
    source = f"""{FLASK}
import sqlite3
def app(environ, start_response):
    if "HTTP_COOKIE" in environ:
        sqlite3.connect(":memory:").execute("SELECT 'user'")
    if environ["PATH_INFO"] != "/static":
        return shop(environ, start_response)
    start_response("200 OK", [])
    return [b"ok"]
{WSGI}
get("/items/7"), get("/items/excluded")
assert get("/static") == [b"ok"]
get("/items/7", HTTP_COOKIE="a"), get("/static", HTTP_COOKIE="a"), get("/items/excluded")
"""
    text = trees(tmp_path, source, OTEL_PYTHON_FLASK_EXCLUDED_URLS="excluded")

    assert sorted(requests_in(text)) == ["GET /items/<item>"] * 2 + ["GET /static"] * 2
    assert text.count("└─ SELECT") == 2


def test_request_starts_a_trace_whatever_is_imported_or_current(tmp_path):
    source = f"""
import opentelemetry.instrumentation.asgi
async def app(scope, receive, send):
    scope["path_params"] = {{"item": scope["path"][-1]}}
    if scope["path"] == "/items/1":
        await asyncio.create_task(get("/items/2"))
    await send({{"type": "http.response.start", "status": 200}})
{ASGI}
asyncio.run(get("/items/1"))
"""
    assert requests_in(trees(tmp_path, source)) == ["GET /items/{item}"] * 2


def test_server_span_of_the_program_replaces_the_generic_one(tmp_path):
    source = f"""
from opentelemetry import trace
def app(environ, start_response):
    with trace.get_tracer("shop").start_as_current_span("GET own", kind=trace.SpanKind.SERVER):
        start_response("200 OK", [])
        yield b"ok"
{WSGI}
get("/"), get("/")
"""
    assert requests_in(trees(tmp_path, source)) == ["GET own"] * 2


def test_application_on_werkzeugs_router_has_its_route(tmp_path):
    source = f"""
from werkzeug.routing import Map, Rule
routes = Map([Rule("/items/<item>", endpoint="show")])
def app(environ, start_response):
    assert routes.bind_to_environ(environ).match() == ("show", {{"item": "7"}})
    start_response("200 OK", [])
    return []
{WSGI}
get("/items/7")
"""
    assert requests_in(trees(tmp_path, source)) == ["GET /items/<item>"]


def test_mounted_application_keeps_its_route_and_its_handled_exception(tmp_path):
    source = f"""{FLASK}
from starlette.applications import Starlette
from starlette.middleware.wsgi import WSGIMiddleware
shop.register_error_handler(KeyError, lambda error: ("sorry", int(error.args[0])))
app = Starlette()
app.mount("/shops/{{name}}", WSGIMiddleware(shop))
{ASGI}
for status in (404, 503):
    asyncio.run(get(f"/shops/north/items/{{status}}"))
"""
    text = trees(tmp_path, source)

    assert requests_in(text) == ["GET /shops/{name}/items/<item>"] * 2
    assert re.findall("SERVER.*ERROR (.*)", text) == ["KeyError: '503'"]


@pytest.mark.parametrize("setup", ["", OWN_PROVIDER], ids=["default", "own-provider"])
def test_exception_that_a_django_middleware_handles_is_recorded(setup, tmp_path):
    source = f"""{setup}
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
from django.utils.deprecation import MiddlewareMixin
class Errors(MiddlewareMixin):
    def process_exception(self, request, error): return HttpResponse(status=error.args[0])
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=["__main__.Errors"])
urlpatterns = [path("<int:status>", lambda _, status: {{}}[status])]
app = get_wsgi_application()
{WSGI}
get("/404"), get("/500")
"""
    assert re.findall("SERVER.*ERROR:? (.*)", trees(tmp_path, source)) == [
        "KeyError: 500"
    ]


def test_exception_that_an_unknown_framework_handles_is_recorded(tmp_path):
    source = f"""
import logging, traceback
def app(environ, start_response):
    try:
        raise KeyError(environ["PATH_INFO"])
    except KeyError:
        environ["handle"]()
    start_response("500 Internal Server Error", [])
    return []
{WSGI}
get("/logged", handle=lambda: logging.error("failed"))
get("/formatted", handle=traceback.format_exc)
try:
    import missing
except ImportError:
    get("/swallowed", handle=list)
"""
    errors = re.findall("SERVER.*ERROR (.*)", trees(tmp_path, source))

    assert errors == ["KeyError: '/logged'", "KeyError: '/formatted'", "500"]


def test_generic_span_follows_the_context_and_the_settings_of_headers(tmp_path):
    source = f"""
from opentelemetry import trace
def app(environ, start_response):
    assert trace.get_current_span().get_span_context().trace_id == 7
    attributes = trace.get_current_span().attributes
    assert [*attributes["http.request.header.x_shop"]] == ["north"]
    assert "ada" not in str(dict(attributes))
    return []
{WSGI}
get("/", HTTP_TRACEPARENT="00-{7:032}-{1:016}-01", HTTP_X_SHOP="north", HTTP_X_USER="ada")
"""
    done = run(
        tmp_path,
        {"job.py": source},
        OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SERVER_REQUEST="X-.*",
        OTEL_INSTRUMENTATION_HTTP_CAPTURE_HEADERS_SANITIZE_FIELDS="user",
    )

    assert done.returncode == 0, done.stderr


@pytest.mark.parametrize(
    ("connect", "messages"),
    [("subprocess.run([sys.executable, '-I', '-c', call])", 1), ("exec(call)", 0)],
)
def test_connections_of_others_without_spans_are_reported_once(
    connect, messages, tmp_path
):
    source = f"""
import socket, subprocess, sys
listener = socket.create_server(("127.0.0.1", 0))
call = f"import socket; socket.create_connection({{listener.getsockname()}}).close()"
for _ in range(2):
    {connect}
    listener.accept()
"""
    assert trees(tmp_path, source).count("requests are not traced: port") == messages


def test_message_that_is_rejected_because_of_an_exception_fails_its_span(tmp_path):
    source = """
from opentelemetry import trace
from pika.channel import Channel
with trace.get_tracer("shop").start_as_current_span("emails", kind=trace.SpanKind.CONSUMER):
    try:
        raise KeyError("mailbox")
    except KeyError:
        Channel().basic_reject()
"""
    channel = "class Channel:\n    def basic_reject(self): pass"
    files = {"job.py": source, "pika/__init__.py": "", "pika/channel.py": channel}

    assert "CONSUMER  ERROR KeyError: 'mailbox'" in run(tmp_path, files).stderr


@pytest.mark.parametrize(
    "error", ["KeyError(cursor)", "ExceptionGroup('all', [KeyError(cursor)])"]
)
def test_handled_exception_keeps_no_object_alive(error, tmp_path):
    source = f"""{FLASK}
import logging, weakref
class Cursor: pass
cursors = weakref.WeakSet()
def read():
    cursors.add(cursor := Cursor())
    raise {error}
def app(environ, start_response):
    if environ["PATH_INFO"] != "/report":
        return shop(environ, start_response)
    try:
        read()
    except Exception:
        logging.warning("cannot read")
    assert not cursors
    start_response("500 Internal Server Error", [])
    return []
{WSGI}
# The first report's span starts after its exception.
get("/items/7"), get("/report"), get("/report")
"""
    kinds = re.findall(r"SERVER.*ERROR:? (\w+)", trees(tmp_path, source))

    assert kinds == [error.partition("(")[0]] * 2


def test_rewrapped_application_has_one_span_for_each_request(tmp_path):
    source = f"""
from opentelemetry import trace
def app(environ, start_response):
    start_response("200 OK", [])
    return []
{WSGI}
inner = server.get_app()
server.set_app(lambda environ, respond: inner(dict(environ), respond))
get("/wsgi")
assert not trace.get_current_span().get_span_context().is_valid

async def app(scope, receive, send):
    await send({{"type": "http.response.start", "status": 200}})
{ASGI}
inner = config.loaded_app
async def app(scope, receive, send): await inner(dict(scope), receive, send)
{ASGI}
asyncio.run(get("/asgi"))
"""
    assert sorted(requests_in(trees(tmp_path, source))) == ["GET /asgi", "GET /wsgi"]


def test_application_of_a_server_keeps_its_class_and_attributes(tmp_path):
    source = f"""
import pickle
class Shop: pass
app = Shop()
{WSGI}
served = server.get_app()
assert isinstance(served, Shop)
served.debug = True
assert app.debug and pickle.loads(pickle.dumps(served)).debug
del served.debug
assert not vars(app)
"""
    trees(tmp_path, source)


QUERY = """
import sqlite3
def query(): sqlite3.connect(":memory:").execute("SELECT 1")
"""
WITH_QUERIES = {
    "wsgi": f"""
def app(environ, start_response):
    start_response("200 OK", [])
    yield query() or b"ok"
{WSGI}
get("/health"), get("/orders"), get("/health")
""",
    "flask": f"""
import flask
app = flask.Flask("shop")
app.add_url_rule("/health", "health", lambda: query() or (query() or "ok" for _ in "a"))
app.add_url_rule("/orders", "orders", lambda: query() or "ok")
{WSGI}
get("/health"), get("/orders"), get("/health")
""",
    "starlette": f"""
from starlette.applications import Starlette
from starlette.responses import Response
app = Starlette()
for path in "/health", "/orders":
    app.add_route(path, lambda _: query() or Response())
{ASGI}
for path in "/health", "/orders", "/health":
    asyncio.run(get(path))
""",
    "aiohttp": """
import asyncio
from aiohttp import test_utils, web
async def view(request): return query() or web.Response()
async def main():
    app = web.Application()
    app.add_routes([web.get("/health", view), web.get("/orders", view)])
    async with test_utils.TestClient(test_utils.TestServer(app)) as client:
        for path in "/health", "/orders", "/health":
            await client.get(path)
asyncio.run(main())
""",
}


@pytest.mark.parametrize(
    ("framework", "prefix"),
    [("wsgi", ""), ("flask", "FLASK_"), ("starlette", "STARLETTE_"), ("aiohttp", "")],
)
def test_excluded_request_takes_its_queries_with_it(framework, prefix, tmp_path):
    variables = {
        f"OTEL_PYTHON_{prefix}EXCLUDED_URLS": "health",
        "OTEL_PYTHON_DISABLED_INSTRUMENTATIONS": "aiohttp-client",
        "OTEL_TRACES_SAMPLER": "always_on",
    }
    source = f"{QUERY}{WITH_QUERIES[framework]}query()"
    text = trees(tmp_path, source, **variables)

    assert requests_in(text) == ["GET /orders"]
    assert len(re.findall("─ SELECT", text)) == 1
    assert len(re.findall("^SELECT", text, re.MULTILINE)) == 1, "only the script's own"
