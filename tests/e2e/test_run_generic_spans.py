"""Generic request spans and their metrics match those of OpenTelemetry's middleware."""

import json

import pytest

from e2e.test_run_transparency import run

pytestmark = pytest.mark.e2e

PROGRAM = """
import asyncio, json, uvicorn, wsgiref.simple_server
from opentelemetry import metrics, trace
from opentelemetry.instrumentation import asgi, wsgi
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider([reader]))
spans = []

def wsgi_app(environ, start_response):
    spans.append(trace.get_current_span())
    start_response("503 Busy", [("Content-Length", "2")])
    return [b"no"]
async def asgi_app(scope, receive, send):
    spans.append(trace.get_current_span())
    headers = [(b"content-length", b"2")]
    await send({"type": "http.response.start", "status": 503, "headers": headers})
async def ignore(message): pass

def call(wsgi_app, asgi_app):
    for method, target in [("POST", {"RAW_URI": "/a%20b?q=1"}), ("PROPFIND", {})]:
        environ = {
            "REQUEST_METHOD": method, "PATH_INFO": "/a b", "QUERY_STRING": "q=1",
            "SERVER_NAME": "web", "SERVER_PORT": "81", "SERVER_PROTOCOL": "HTTP/1.1",
            "REMOTE_ADDR": "127.0.0.2", "REMOTE_PORT": "5", "wsgi.url_scheme": "http",
            "HTTP_HOST": "shop:81", "HTTP_USER_AGENT": "Googlebot", **target,
        }
        list(wsgi_app(environ, lambda *_: None))
        scope = {
            "type": "http", "method": method, "path": "/a b", "query_string": b"q=1",
            "server": ("127.0.0.1", 81), "client": ("127.0.0.2", 5),
            "scheme": "https", "http_version": "2",
            "headers": [(b"host", b"shop:81"), (b"content-length", b"3")],
        }
        asyncio.run(asgi_app(scope, None, ignore))

call(wsgi.OpenTelemetryMiddleware(wsgi_app), asgi.OpenTelemetryMiddleware(asgi_app))
config = uvicorn.Config(asgi_app)
config.load()
call(wsgiref.simple_server.make_server("127.0.0.1", 0, wsgi_app).get_app(), config.loaded_app)

ours, theirs = [], []
for scope in reader.get_metrics_data().resource_metrics[0].scope_metrics:
    series = ours if scope.scope.name == "zerostate.http" else theirs
    for metric in scope.metrics:
        for point in metric.data.data_points:
            fields = ["value", "count", "explicit_bounds"] + ["sum"] * (metric.unit == "By")
            values = [getattr(point, field, None) for field in fields]
            series.append(str((metric.name, metric.unit, sorted(point.attributes.items()), values)))
print(json.dumps([[{"name": s.name, **s.attributes} for s in spans], ours, theirs]))
"""


@pytest.mark.parametrize(
    "variables",
    [
        {},
        {"OTEL_SEMCONV_STABILITY_OPT_IN": "database, http"},
        {
            "OTEL_SEMCONV_STABILITY_OPT_IN": "http,http/dup",
            "OTEL_PYTHON_INSTRUMENTATION_HTTP_CAPTURE_ALL_METHODS": "1",
        },
    ],
    ids=["old", "stable", "both"],
)
def test_generic_span_has_the_attributes_and_metrics_of_the_middleware(
    variables, tmp_path
):
    files = {"job.py": PROGRAM}
    done = run(tmp_path, files, "--tree", "--no-root-span", "job.py", **variables)

    assert done.returncode == 0, done.stderr
    spans, our_series, their_series = json.loads(done.stdout)
    for theirs, ours in zip(spans[:4], spans[4:], strict=True):
        assert {name: ours.get(name) for name in theirs} == theirs
        # The middleware sets these only in some conventions, or under some servers.
        assert ours.keys() - theirs.keys() <= {"error.type", "url.path", "url.query"}
    assert our_series
    assert sorted(our_series) == sorted(their_series)
