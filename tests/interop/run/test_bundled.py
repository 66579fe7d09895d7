"""Differential test of the instrumentations that ZeroState's own environment supplies.

The programs' environments have other releases of OpenTelemetry.
"""

import functools

import pytest
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from interop.run.test_instrumentations import received_metrics
from interop.run.workloads import ASGI_CLIENT, HTTP_SERVER, WORKLOADS
from kit.export.receiver import Receiver

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

SERVER, CLIENT = 2, 3

# Each application has a route that works and one that raises; the last path has none.
PATHS = """
PATHS = ("/items/7", "/fail", "/missing")
def fail(*_): raise KeyError("sku")
"""

WSGI_REQUESTS = """
import wsgiref.util
for path in PATHS:
    environ = {"PATH_INFO": path, "QUERY_STRING": "", "SCRIPT_NAME": ""}
    wsgiref.util.setup_testing_defaults(environ)
    try:
        print(b"".join(app(environ, lambda *response, **_: print(response[:2]))))
    except KeyError as error:
        print(repr(error))
"""

ASGI_REQUESTS = """
import asyncio
async def receive(): return {"type": "http.request"}
async def send(message): print(message)
for path in PATHS:
    scope = {"type": "http", "method": "GET", "path": path, "query_string": b"",
             "headers": [], "scheme": "http", "server": ("shop", 80), "http_version": "1.1"}
    try:
        asyncio.run(app(scope, receive, send))
    except KeyError as error:
        print(repr(error))
"""

SOCKET_REQUESTS = """
import asyncio, socket
async def main():
    listener = socket.create_server(("127.0.0.1", 0))
    await serve(listener)
    for path in PATHS:
        reader, writer = await asyncio.open_connection(*listener.getsockname())
        writer.write(f"GET {path} HTTP/1.0\\r\\nHost: shop\\r\\n\\r\\n".encode())
        response = (await reader.read()).splitlines()
        print(response[0], response[-1])
asyncio.run(main())
"""

FASTAPI = """
from fastapi import FastAPI
app = FastAPI()
app.get("/items/{item}")(lambda item: item)
app.get("/fail")(lambda: fail())
"""

APPLICATIONS = {
    "aiohttp_server": """
from aiohttp import web
async def item(request): return web.Response(text=request.match_info["item"])
async def failing(request): fail()
async def serve(listener):
    app = web.Application()
    app.add_routes([web.get("/items/{item}", item), web.get("/fail", failing)])
    runner = web.AppRunner(app)
    await runner.setup()
    await web.SockSite(runner, listener).start()
"""
    + SOCKET_REQUESTS,
    "django": """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"])
urlpatterns = [path("items/<item>", lambda _, item: HttpResponse(item)), path("fail", fail)]
app = get_wsgi_application()
"""
    + WSGI_REQUESTS,
    "falcon": """
import falcon
class Item:
    def on_get(self, request, response, item): response.text = item
class Failing:
    on_get = fail
app = falcon.App()
app.add_route("/items/{item}", Item())
app.add_route("/fail", Failing())
"""
    + WSGI_REQUESTS,
    "fastapi": FASTAPI + ASGI_REQUESTS,
    "flask": """
from flask import Flask
app = Flask("shop")
app.add_url_rule("/items/<item>", "item", lambda item: item)
app.add_url_rule("/fail", "fail", fail)
"""
    + WSGI_REQUESTS,
    "pyramid": """
from pyramid.config import Configurator
with Configurator() as config:
    config.add_route("item", "/items/{item}")
    config.add_view(lambda request: request.matchdict, route_name="item", renderer="json")
    config.add_route("fail", "/fail")
    config.add_view(fail, route_name="fail")
app = config.make_wsgi_app()
"""
    + WSGI_REQUESTS,
    "starlette": """
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route
item = Route("/items/{item}", lambda request: JSONResponse(request.path_params))
app = Starlette(routes=[item, Route("/fail", fail)])
"""
    + ASGI_REQUESTS,
    "tornado": """
import tornado.httpserver, tornado.web
class Item(tornado.web.RequestHandler):
    def get(self, item): self.write(item)
class Failing(tornado.web.RequestHandler):
    get = fail
async def serve(listener):
    listener.setblocking(False)
    app = tornado.web.Application([("/items/(.*)", Item), ("/fail", Failing)])
    tornado.httpserver.HTTPServer(app).add_sockets([listener])
"""
    + SOCKET_REQUESTS,
}

CLIENTS = {
    "httpx": HTTP_SERVER + "import httpx; print(httpx.get(url))",
    "redis": "import fakeredis; print(fakeredis.FakeRedis().incr('cart'))",
    "requests": HTTP_SERVER + "import requests; print(requests.get(url))",
    "sqlite3": "import sqlite3; print(*sqlite3.connect(':memory:').execute('SELECT 1'))",
    "urllib": HTTP_SERVER + "import urllib.request as r; print(r.urlopen(url).status)",
    "urllib3": HTTP_SERVER + "import urllib3; print(urllib3.request('GET', url).status)",
    "aiohttp_client": WORKLOADS["aiohttp_client"],
}  # fmt: skip


def compare(environment, directory, source, **variables):
    """Assert that tracing changes nothing and reports nothing; return the receiver."""
    (directory / "job.py").write_text(source)
    run = functools.partial(run_in, install(environment), directory, **variables)
    plain = run(["python", "job.py"])
    with Receiver() as receiver:
        traced = run([ZEROSTATE, "run", "--no-root-span", "job.py"], receiver)

    assert plain.returncode == 0, plain.stderr
    assert (traced.returncode, traced.stdout) == (0, plain.stdout), traced.stderr
    assert "zerostate: " not in traced.stderr
    return receiver


def received_logs(receiver):
    return [
        record
        for request in receiver.requests
        if request.path == "/v1/logs"
        for block in ExportLogsServiceRequest.FromString(request.payload).resource_logs
        for scope in block.scope_logs
        for record in scope.log_records
    ]


def scopes_of(receiver, kind):
    return [scope for scope, span in received_spans(receiver) if span.kind == kind]


@pytest.mark.parametrize(
    ("environment", "name"),
    [
        *(("libraries", name) for name in APPLICATIONS),
        *(("earlier", name) for name in ("django", "fastapi", "flask")),
    ],
)
def test_application_is_unchanged_and_each_request_has_one_span(
    environment, name, tmp_path
):
    receiver = compare(environment, tmp_path, PATHS + APPLICATIONS[name])

    traces_itself = (environment, name) == ("libraries", "fastapi")
    scope = name if traces_itself else f"opentelemetry.instrumentation.{name}"
    scopes = [found.removesuffix(".callbacks") for found in scopes_of(receiver, SERVER)]
    assert scopes == [scope] * 3
    assert any(key[-1].endswith("duration") for key in received_metrics(receiver))


@pytest.mark.parametrize(
    ("environment", "name"),
    [
        *(("libraries", name) for name in CLIENTS),
        *(("earlier", name) for name in ("requests", "sqlite3")),
    ],
)
def test_client_is_unchanged_and_its_call_has_one_span(environment, name, tmp_path):
    receiver = compare(environment, tmp_path, CLIENTS[name])

    assert scopes_of(receiver, CLIENT) == [f"opentelemetry.instrumentation.{name}"]


def test_mysql_drivers_are_instrumented_and_keep_their_iterators(tmp_path):
    source = """
import mysql.connector, pymysql
try:
    next(pymysql.connect(defer_connect=True).cursor())
except Exception as error:
    print(repr(error))
"""
    compare("libraries", tmp_path, source)


@pytest.mark.parametrize(("sampler", "spans"), [("always_on", 1), ("always_off", 0)])
def test_fastapi_in_a_traced_application_adds_no_telemetry(sampler, spans, tmp_path):
    outer = """
from starlette.applications import Starlette
from starlette.routing import Mount
app = Starlette(routes=[Mount("", app)])
"""
    source = FASTAPI + outer + ASGI_CLIENT
    receiver = compare("libraries", tmp_path, source, OTEL_TRACES_SAMPLER=sampler)

    assert len(scopes_of(receiver, SERVER)) == spans
    assert sum(key[-1].endswith("duration") for key in received_metrics(receiver)) == 1


def test_fastapi_describes_cached_hosts_as_without_tracing(tmp_path):
    source = """
from fastapi.telemetry._asgi import _server_attributes
hosts = [b"shop", b"SHOP:81", b"[::1]:82", b"a@shop", b"shop:x", b"", b"x" * 300]
headers = [[], *([(b"accept", b"*"), (b"host", host), (b"host", b"b")] for host in hosts)]
for scheme in ({}, {"scheme": "https"}, {"scheme": "ws"}, {}):
    for each in headers:
        attributes = _server_attributes({"headers": each, "server": ("a", 1), **scheme})
        print(attributes)
        attributes.clear()
"""
    compare("libraries", tmp_path, source)


def test_unsampled_fastapi_request_keeps_its_trace_metrics_and_logs(tmp_path):
    source = """
import logging
from fastapi.testclient import TestClient
app.get("/log")(lambda: logging.getLogger("shop").warning("low stock"))
for trace_id, flags in ((1, "01"), (2, "00")):
    headers = {"traceparent": f"00-{trace_id:032}-{1:016}-{flags}"}
    print(TestClient(app).get("/log", headers=headers))
"""
    receiver = compare("libraries", tmp_path, PATHS + FASTAPI + source)

    spans = [span for scope, span in received_spans(receiver) if scope == "fastapi"]
    assert [span.trace_id[-1] for span in spans] == [1] * 4
    logs = [(log.trace_id[-1], log.flags) for log in received_logs(receiver)]
    assert logs == [(1, 1), (2, 0)]
    (duration,) = (
        m for key, m in received_metrics(receiver).items() if "duration" in key[-1]
    )
    assert [point.count for point in duration.histogram.data_points] == [2]


def test_unsampled_redis_command_is_unchanged(tmp_path):
    source = f"""
from opentelemetry import trace
with trace.get_tracer("shop").start_as_current_span("request"):
    {CLIENTS["redis"]}
"""
    sampler = {"OTEL_TRACES_SAMPLER": "parentbased_always_off"}

    assert not received_spans(compare("libraries", tmp_path, source, **sampler))


def test_fastapi_adds_no_exporter_for_the_same_endpoint(tmp_path):
    source = """
from fastapi.testclient import TestClient
with TestClient(app) as client:
    print(client.get("/items/7").text)
"""
    receiver = compare(
        "libraries", tmp_path, FASTAPI + source, FASTAPI_OTEL_AUTO_CONFIGURE="true"
    )

    assert scopes_of(receiver, SERVER) == ["fastapi"]


def test_setting_of_the_fastapi_instrumentation_activates_it(tmp_path):
    source = PATHS + APPLICATIONS["fastapi"]
    receiver = compare(
        "libraries", tmp_path, source, OTEL_PYTHON_FASTAPI_EXCLUDED_URLS="items"
    )

    assert scopes_of(receiver, SERVER) == ["opentelemetry.instrumentation.fastapi"] * 2


def test_exception_of_fastapi_belongs_to_its_request_in_every_signal(tmp_path):
    # Like uvicorn, this logs the exception after the application has returned.
    server = """
import asyncio, logging
async def receive(): return {"type": "http.request"}
async def send(message): pass
async def serve():
    try:
        await app({"type": "http", "method": "GET", "path": "/fail", "headers": [],
                   "query_string": b""}, receive, send)
    except KeyError:
        logging.exception("failed")
asyncio.run(serve())
"""
    receiver = compare("libraries", tmp_path, PATHS + FASTAPI + server)

    [span] = [span for _, span in received_spans(receiver) if span.kind == SERVER]
    [event] = [event for event in span.events if event.name == "exception"]
    fields = {pair.key: pair.value.string_value for pair in event.attributes}
    assert fields["exception.message"] == "'sku'"
    assert "in fail" in fields["exception.stacktrace"]
    assert [record.span_id for record in received_logs(receiver)] == [span.span_id] * 2
