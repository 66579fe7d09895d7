"""Programs under ``zerostate run`` that also apply an instrumentation themselves."""

import re

import pytest

from e2e.test_run_transparency import run
from kit.export.receiver import Receiver
from kit.systems import needs_module

pytestmark = pytest.mark.e2e

TWO_CALLS = r"3 spans\njob.py .*\n├─ POST.*\n└─ POST"

APPLICATION = """
import asyncio
import starlette.applications
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import Response
from opentelemetry.instrumentation.starlette import StarletteInstrumentor

app = starlette.applications.Starlette()
StarletteInstrumentor().{call}
app.add_middleware(CORSMiddleware, allow_origins=["*"])
app.add_route("/items/{{item}}", lambda _: Response())

async def receive(): return {{"type": "http.request"}}
async def send(message): print(*dict(message.get("headers", ())))
headers = [(b"origin", b"http://shop")]
scope = {{"type": "http", "method": "GET", "path": "/items/7", "headers": headers}}
asyncio.run(app(scope, receive, send))
"""


@needs_module("starlette")
@pytest.mark.parametrize("call", ["instrument_app(app)", "instrument()"])
def test_application_accepts_middleware_and_has_one_span_per_request(call, tmp_path):
    done = run(tmp_path, {"job.py": APPLICATION.format(call=call)})

    assert "access-control-allow-origin" in done.stdout, done.stderr
    assert len(re.findall(r"GET /items/{item} +\d", done.stderr)) == 1, done.stderr


def test_flask_keeps_the_middleware_that_precedes_instrument_app(tmp_path):
    source = """
import flask
from opentelemetry import metrics
from opentelemetry.instrumentation.flask import FlaskInstrumentor
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import InMemoryMetricReader
from werkzeug.middleware.proxy_fix import ProxyFix

reader = InMemoryMetricReader()
metrics.set_meter_provider(MeterProvider([reader]))
app = flask.Flask("job")
app.wsgi_app = ProxyFix(app.wsgi_app)
FlaskInstrumentor().instrument_app(app)
app.add_url_rule("/scheme", "view", lambda: flask.request.scheme)
print(app.test_client().get("/scheme", headers={"X-Forwarded-Proto": "https"}).text)
(resource,) = reader.get_metrics_data().resource_metrics
found = [metric for scope in resource.scope_metrics for metric in scope.metrics]
print(sum(p.count for m in found if "duration" in m.name for p in m.data.data_points))
"""
    done = run(tmp_path, {"job.py": source})

    assert done.stdout == "https\n1\n", done.stderr
    assert len(re.findall(r"GET /scheme +\d", done.stderr)) == 1, done.stderr


@needs_module("httpx")
@pytest.mark.parametrize(
    "client",
    [
        "httpx.Client(); HTTPXClientInstrumentor.instrument_client(own, None, None, rename)",
        "httpx.Client(transport=SyncOpenTelemetryTransport(httpx.HTTPTransport()))",
    ],
    ids=["instrument_client", "transport"],
)
def test_client_has_one_span_per_call_whoever_instruments_it(client, tmp_path):
    with Receiver() as receiver:
        source = f"""
import httpx
from opentelemetry.instrumentation.httpx import *
def rename(span, _): span.update_name("POST order")
own = {client}
own.post("http://127.0.0.1:{receiver.port}/v1/traces")
httpx.post("http://127.0.0.1:{receiver.port}/v1/traces")
"""
        done = run(tmp_path, {"job.py": source})

    assert re.search(TWO_CALLS, done.stderr), done.stderr


@needs_module("aiohttp")
def test_aiohttp_session_with_its_own_trace_config_has_one_span_per_call(tmp_path):
    with Receiver() as receiver:
        source = f"""
import asyncio, aiohttp
from opentelemetry.instrumentation.aiohttp_client import create_trace_config
async def main():
    for configs in ([create_trace_config()], [aiohttp.TraceConfig()]):
        async with aiohttp.ClientSession(trace_configs=configs) as session:
            await session.post("http://127.0.0.1:{receiver.port}/v1/traces")
asyncio.run(main())
"""
        done = run(tmp_path, {"job.py": source})

    assert re.search(TWO_CALLS, done.stderr), done.stderr
