"""The outcomes of requests, jobs and idle processes that a stop or a timeout ends."""

import json

import pytest

from e2e.test_run_requests import ASGI, WSGI
from e2e.test_run_transparency import run
from kit.systems import needs_signals

pytestmark = pytest.mark.e2e

ERROR = 2

WSGI_APPLICATIONS = {
    "generic": """
def app(environ, start_response): view()
""",
    "stream": """
def app(environ, start_response):
    start_response("200 OK", [])
    yield b"part"
    view()
""",
    "flask": """
import flask
app = flask.Flask("shop")
app.add_url_rule("/path", "path", view)
""",
    "django": """
from django.conf import settings
from django.core.wsgi import get_wsgi_application
from django.urls import path
settings.configure(ROOT_URLCONF="__main__", ALLOWED_HOSTS=["*"], MIDDLEWARE=[])
urlpatterns = [path("path", view)]
app = get_wsgi_application()
""",
}

STOPS = {
    "terminate": "signal.raise_signal(signal.SIGTERM)",
    "interrupt": "signal.raise_signal(signal.SIGINT)",
    "exit": """
signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
signal.raise_signal(signal.SIGTERM)
""",
}

PRELUDE = """
import signal, socket, sys, threading
from opentelemetry import trace
def in_thread(name, kind):
    started = threading.Event()
    def wait():
        with trace.get_tracer("shop").start_as_current_span(name, trace.Context(), kind):
            started.set()
            threading.Event().wait()
    threading.Thread(target=wait, daemon=True).start()
    started.wait()
"""


def exported_spans(directory, source, *options, **variables):
    arguments = "--output", "spans.jsonl", *options, "job.py"
    done = run(directory, {"job.py": source}, *arguments, **variables)
    assert "telemetry:" not in done.stderr
    return [
        span
        for line in (directory / "spans.jsonl").read_text().splitlines()
        for resource in json.loads(line).get("resourceSpans", ())
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]


def failures(spans):
    return [
        (span["name"], span["status"].get("message", ""))
        for span in spans
        if span.get("status", {}).get("code") == ERROR
    ]


@pytest.mark.parametrize("framework", WSGI_APPLICATIONS)
def test_request_that_the_timeout_of_its_worker_aborts_has_failed(framework, tmp_path):
    source = f"""
import contextlib, gc
def view(*_): raise SystemExit(1)
{WSGI_APPLICATIONS[framework]}{WSGI}
with contextlib.suppress(SystemExit):
    get("/path")
gc.collect()
"""
    [request] = exported_spans(tmp_path, source, "--no-root-span")

    assert failures([request]) == [(request["name"], "SystemExit: 1")]
    assert "in view" in json.dumps(request["events"])


@needs_signals
def test_request_of_a_worker_that_dies_of_sigabrt_has_failed(tmp_path):
    source = f"""{PRELUDE}
import resource, unittest.mock
from gunicorn.workers.base import Worker
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
Worker.load_wsgi(unittest.mock.Mock())
in_thread("GET /stuck", trace.SpanKind.SERVER)
signal.raise_signal(signal.SIGABRT)
"""
    spans = exported_spans(tmp_path, source, "--no-root-span")

    assert failures(spans) == [("GET /stuck", "terminated by SIGABRT")]


@pytest.mark.parametrize("has_client_left", [False, True])
def test_cancelled_request_has_failed_if_its_client_waits(has_client_left, tmp_path):
    source = f"""
async def app(scope, receive, send):
    await send({{"type": "http.response.start", "status": 200}})
    await receive()
    raise asyncio.CancelledError
{ASGI}
async def receive():
    return {{"type": "http.disconnect" if {has_client_left} else "http.request"}}
asyncio.run(get("/path"))
"""
    spans = exported_spans(tmp_path, source, "--no-root-span")

    assert len(spans) == 1
    assert len(failures(spans)) == (not has_client_left)


def test_job_that_its_worker_cancels_has_failed(tmp_path):
    source = """
import asyncio
async def resize(): await asyncio.Event().wait()
async def main():
    job = asyncio.create_task(resize())
    asyncio.get_running_loop().call_soon(job.cancel)
    await asyncio.wait([job])
asyncio.run(main())
"""
    spans = exported_spans(tmp_path, source, "--job", "job:resize")

    assert failures(spans) == [("job.resize", "CancelledError: ")]


@needs_signals
@pytest.mark.parametrize("stop", STOPS)
def test_stop_of_a_server_fails_only_the_requests_in_progress(stop, tmp_path):
    source = f"""{PRELUDE}
listener = socket.create_server(("127.0.0.1", 0))
in_thread("BRPOP", trace.SpanKind.CLIENT)
in_thread("GET /slow", trace.SpanKind.SERVER)
{STOPS[stop]}
"""
    spans = exported_spans(tmp_path, source)

    assert [name for name, _ in failures(spans)] == ["GET /slow"]
    assert "job.py" in [span["name"] for span in spans]


@needs_signals
def test_termination_of_a_script_fails_it_and_its_call(tmp_path):
    source = f"""{PRELUDE}
with trace.get_tracer("shop").start_as_current_span("SELECT", kind=trace.SpanKind.CLIENT):
    {STOPS["terminate"]}
"""
    failed = failures(exported_spans(tmp_path, source))

    assert sorted(name for name, _ in failed) == ["SELECT", "job.py"]
