"""Each request to a real server has one span, with its route and its exception."""

import pytest

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.receiver import Receiver

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

CLIENT = """
import http.client, socket, subprocess, sys
listener = socket.create_server(("127.0.0.1", 0))
command = [sys.executable, "shop.py", str(listener.fileno())]
server = subprocess.Popen(command, pass_fds=[listener.fileno()], stdout=sys.stderr)
client = http.client.HTTPConnection(*listener.getsockname(), timeout=120)
listener.close()
try:
    # A server may end a span after its response, so the last request is not counted.
    for path in ("/shop/items/7", "/shop/fail", "/shop/missing", "/shop/items/8", "/last"):
        client.request("GET", path)
        response = client.getresponse()
        print(response.status, sorted(response.headers), len(response.read()) > 0)
finally:
    client.close()
    server.terminate()
server.wait()
"""

PRELUDE = """
import socket, sys
listener = socket.socket(fileno=int(sys.argv[1]))
def read_card(*_): return {}["card"]
"""
ASGI = "import uvicorn; uvicorn.Server(uvicorn.Config(app)).run([listener])"
WSGI = "import waitress; waitress.serve(app, sockets=[listener], threads=1)"

FLASK = """
app.add_url_rule(prefix + "/items/<item>", "item", lambda item: item)
app.add_url_rule(prefix + "/fail", "fail", read_card)
app.register_error_handler(KeyError, lambda error: ("sorry", 500))
"""
MOUNTED_FLASK = f"""
import flask
from starlette.middleware.wsgi import WSGIMiddleware
app, prefix = flask.Flask("shop"), ""
{FLASK}
inner = WSGIMiddleware(app)
"""
FASTAPI = """
import fastapi
inner = app = fastapi.FastAPI()
app.get(prefix + "/items/{item}")(lambda item: item)
app.get(prefix + "/fail")(lambda: read_card())
app.add_exception_handler(KeyError, lambda *_: fastapi.Response("sorry", 500))
app.middleware("http")(lambda request, call_next: call_next(request))
"""
IN_FASTAPI = "import fastapi; app = fastapi.FastAPI(); app.mount('/shop', inner)\n"
UNTRACED = ("FastAPI()", "FastAPI(telemetry={'tracing': False})")
IN_STARLETTE = """
from starlette.applications import Starlette
app = Starlette()
app.mount("/shop", inner)
"""
DJANGO = """
import django
from django.conf import settings
settings.configure(
    ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], SECRET_KEY="x",
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    REST_FRAMEWORK={"EXCEPTION_HANDLER": "__main__.handle"},
)
django.setup()
from django.core import asgi, wsgi
from django.urls import path
from rest_framework.decorators import api_view
from rest_framework.response import Response
def handle(error, context): return Response("sorry", 500)
urlpatterns = [
    path("shop/items/<item>", api_view()(lambda _, item: Response(item))),
    path("shop/fail", api_view()(read_card)),
]
"""

APPLICATIONS = {
    "flask": f"import flask; app, prefix = flask.Flask('shop'), '/shop'{FLASK}{WSGI}",
    "quart": f"import quart; app, prefix = quart.Quart('shop'), '/shop'{FLASK}{ASGI}",
    "fastapi": f"prefix = '/shop'{FASTAPI}{ASGI}",
    "flask-in-fastapi": MOUNTED_FLASK + IN_FASTAPI + ASGI,
    "flask-in-starlette": MOUNTED_FLASK + IN_STARLETTE + ASGI,
    "fastapi-in-fastapi": f"prefix = ''{FASTAPI}{IN_FASTAPI}{ASGI}",
    "fastapi-in-starlette": f"prefix = ''{FASTAPI}{IN_STARLETTE}{ASGI}",
    "fastapi-without-tracing": f"prefix = '/shop'{FASTAPI}{ASGI}".replace(*UNTRACED),
    "flask-in-fastapi-without-tracing": MOUNTED_FLASK
    + IN_FASTAPI.replace(*UNTRACED)
    + ASGI,
    "django": f"{DJANGO}app = wsgi.get_wsgi_application()\n{WSGI}",
    "django-asgi": f"{DJANGO}app = asgi.get_asgi_application()\n{ASGI}",
    "litestar": """
from litestar import Litestar, get
@get("/shop/items/{item:str}")
async def show(item: str) -> str: return item
@get("/shop/fail")
async def fail() -> str: return read_card()
app = Litestar([show, fail])
"""
    + ASGI,
    "bottle": """
import bottle
app = bottle.Bottle()
app.get("/shop/items/<item>")(lambda item: item)
app.get("/shop/fail")(read_card)
"""
    + WSGI,
    "cherrypy": """
import cherrypy
class Shop:
    items = cherrypy.expose(lambda self, item: item)
    fail = cherrypy.expose(read_card)
cherrypy.tree.mount(Shop(), "/shop")
app = cherrypy.tree
"""
    + WSGI,
    "falcon-asgi": """
import falcon.asgi
class Shop:
    async def on_get(self, request, response, item=""): response.text = item or read_card()
async def handle(request, response, error, parameters): response.status = 500
app = falcon.asgi.App()
app.add_route("/shop/items/{item}", Shop())
app.add_route("/shop/fail", Shop())
app.add_error_handler(KeyError, handle)
"""
    + ASGI,
    "pyramid": """
from pyramid.config import Configurator
from pyramid.response import Response
with Configurator() as config:
    config.add_route("item", "/shop/items/{item}")
    config.add_view(lambda request: Response("ok"), route_name="item")
    config.add_route("fail", "/shop/fail")
    config.add_view(read_card, route_name="fail")
    config.add_exception_view(lambda request: Response(status=500), KeyError)
app = config.make_wsgi_app()
"""
    + WSGI,
    "aiohttp": """
from aiohttp import web
async def show(request): return web.Response(text="ok")
async def fail(request):
    try:
        read_card()
    except KeyError:
        return web.Response(status=500)
app = web.Application()
app.add_routes([web.get("/shop/items/{item}", show), web.get("/shop/fail", fail)])
web.run_app(app, sock=listener)
""",
    "tornado": """
import asyncio, tornado.httpserver, tornado.web
class Item(tornado.web.RequestHandler):
    def get(self, item): self.write(item)
class Failing(tornado.web.RequestHandler):
    def get(self):
        try:
            read_card()
        except KeyError:
            self.set_status(500)
async def main():
    listener.setblocking(False)
    app = tornado.web.Application([("/shop/items/(?P<item>.*)", Item), ("/shop/fail", Failing)])
    tornado.httpserver.HTTPServer(app).add_sockets([listener])
    await asyncio.Event().wait()
asyncio.run(main())
""",
}
WITHOUT_ROUTES = {"cherrypy", "falcon-asgi"}

UNTRACEABLE = {
    "twisted": """
from twisted.internet import reactor
from twisted.web import resource, server
listener.setblocking(False)
reactor.adoptStreamPort(listener.fileno(), socket.AF_INET, server.Site(resource.Resource()))
reactor.run()
""",
    "sanic": """
import sanic
app = sanic.Sanic("shop")
app.add_route(read_card, "/shop/fail")
app.run(sock=listener, single_process=True)
""",
}


def serve(directory, source):
    """Assert that tracing changes no response; return the server spans and the messages."""
    environment = install("frameworks")
    (directory / "client.py").write_text(CLIENT)
    (directory / "shop.py").write_text(PRELUDE + source)
    plain = run_in(environment, directory, ["python", "client.py"])
    with Receiver() as receiver:
        command = [ZEROSTATE, "run", "--no-root-span", "client.py"]
        traced = run_in(environment, directory, command, receiver)

    assert plain.returncode == 0, plain.stderr
    assert (traced.returncode, traced.stdout) == (0, plain.stdout), traced.stderr
    spans = [
        span
        for _, span in received_spans(receiver)
        if span.kind == span.SPAN_KIND_SERVER and "/last" not in str(span)
    ]
    spans.sort(key=lambda span: span.start_time_unix_nano)
    return spans, [line for line in traced.stderr.splitlines() if "zerostate: " in line]


@pytest.mark.parametrize("name", APPLICATIONS)
def test_request_has_one_span_with_its_route_and_handled_exception(name, tmp_path):
    spans, messages = serve(tmp_path, APPLICATIONS[name])

    assert messages == []
    assert len({span.trace_id for span in spans}) == len(spans) == 4
    exceptions = [[e for e in span.events if e.name == "exception"] for span in spans]
    assert list(map(len, exceptions)) == [0, 1, 0, 0]
    assert "in read_card" in str(exceptions[1])
    if name not in WITHOUT_ROUTES:
        assert spans[0].name == spans[3].name
        route = spans[0].name.removeprefix("GET ").removeprefix("/")
        assert route in {"shop/items/{item}", "shop/items/<item>"}


def test_falcon_span_has_the_status_of_the_response(tmp_path):
    source = """
import falcon, http
class Shop:
    def on_get(self, request, response, item="card"):
        response.status = {"7": 201, "8": http.HTTPStatus.ACCEPTED}[item]
def handle(request, response, error, parameters): response.status = 409
app = falcon.App()
app.add_route("/shop/items/{item}", Shop())
app.add_route("/shop/fail", Shop())
app.add_sink(lambda request, response: 1 / 0, "/shop/missing")
app.add_error_handler(KeyError, handle)
"""
    spans, _ = serve(tmp_path, source + WSGI)

    statuses = [
        attribute.value.int_value
        for span in spans
        for attribute in span.attributes
        if attribute.key == "http.status_code"
    ]
    assert statuses == [201, 409, 500, 202]
    has_exception = ["exception.type" in str(span) for span in spans]
    assert has_exception == [False, False, True, False]


@pytest.mark.parametrize("name", UNTRACEABLE)
def test_server_without_instrumentation_is_reported_once(name, tmp_path):
    spans, [message] = serve(tmp_path, UNTRACEABLE[name])

    assert not spans
    assert "requests are not traced: port" in message
