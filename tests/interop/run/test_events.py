"""Real libraries that run the program's code for events, pages and jobs."""

import json

import pytest

from interop.run import test_workers
from interop.run.environments import ZEROSTATE, install, run_in

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

redis_socket = test_workers.redis_socket

FLASK_SOCKETIO = """
import flask, flask_socketio
app = flask.Flask("chat")
app.add_url_rule("/", "home", lambda: "ok")
sio = flask_socketio.SocketIO(app, async_mode=MODE)
sio.on_error("/admin")(lambda error: "sorry")
def serve(listener):
    if MODE == "gevent":
        from gevent.pywsgi import WSGIServer
        WSGIServer(listener, app, log=None).serve_forever()
    from werkzeug.serving import make_server
    make_server("127.0.0.1", 0, app, threaded=True, fd=listener.fileno()).serve_forever()
sio.on("connect")(lambda: None)
sio.on("connect", namespace="/closed")(lambda: refuse())
sio.on("search")(lambda: search())
sio.on("crash", namespace="/admin")(lambda: crash())
sio.on("crash")(lambda: crash())
"""

ASGI_SOCKETIO = """
import socketio, uvicorn
sio = socketio.AsyncServer(async_mode="asgi")
def serve(listener):
    uvicorn.Server(uvicorn.Config(socketio.ASGIApp(sio), lifespan="off")).run([listener])
sio.on("connect")(lambda sid, environ: None)
sio.on("connect", namespace="/closed")(lambda sid, environ: refuse())
sio.on("search")(lambda sid: search())
sio.on("crash", namespace="/admin")(lambda sid: crash())
sio.on("crash")(lambda sid: crash())
"""

# The client is not traced, and the server exits after the session's span has ended.
CHAT = """
import os, socket, sqlite3, subprocess, sys, threading, socketio.exceptions
from opentelemetry import trace
def refuse(): raise socketio.exceptions.ConnectionRefusedError("closed")
def search(): sqlite3.connect(":memory:").execute("SELECT 1")
def crash(): raise KeyError("room")
{server}
ended = threading.Semaphore(0)
class Observer:
    def on_end(self, span):
        if "/socket.io" in span.name or "crash" in span.name:
            ended.release()
    def __getattr__(self, name): return lambda *_, **__: True
trace.get_tracer_provider().add_span_processor(Observer())
listener = socket.create_server(("127.0.0.1", 0))
def visit():
    subprocess.run([sys.executable, "-I", "client.py", str(listener.getsockname()[1])])
    os._exit(0 if all(ended.acquire(timeout=20) for _ in range(3)) else 1)
threading.Thread(target=visit).start()
serve(listener)
"""

CHAT_CLIENT = """
import requests, sys, websocket
address = f"127.0.0.1:{sys.argv[1]}"
requests.get(f"http://{address}/")
session = websocket.create_connection(f"ws://{address}/socket.io/?EIO=4&transport=websocket", 20)
session.recv()
for packet in "40", "40/closed,", "40/admin,":
    session.send(packet), session.recv()
for packet in '42["crash"]', '42/admin,["crash"]', '42["made up"]', '421["search"]':
    session.send(packet)
session.recv()
session.close()
"""

PAGE = """
import time, streamlit as st
@st.fragment
def chart():
    raise LookupError("chart")
page = st.query_params["page"]
if page == "slow":
    time.sleep(1)
    st.stop()
chart() if page == "fragment" else {}[page]
"""

PAGE_VISITS = """
from streamlit.testing.v1 import AppTest
for page in "slow", "broken", "fragment":
    app = AppTest.from_file("report.py", default_timeout=60)
    app.query_params["page"] = page
    app.run()
"""

ARQ_TASKS = """
import os, time, arq, arq.connections
async def report(context, rows):
    time.sleep(2 / rows)
class Settings:
    functions = [report]
    redis_settings = arq.connections.RedisSettings(unix_socket_path=os.environ["SOCKET"])
"""

ARQ_SENDER = """
import asyncio, arq, tasks
async def main():
    pool = await arq.create_pool(tasks.Settings.redis_settings)
    for rows in 1, 1, 0:
        await pool.enqueue_job("report", rows)
asyncio.run(main())
"""

TASKIQ = """
import asyncio, taskiq
broker = taskiq.InMemoryBroker()
@broker.task
async def charge(amount):
    return 10 // amount
async def main():
    for amount in 1, 0:
        await (await charge.kiq(amount)).wait_result()
asyncio.run(main())
"""


def record(directory, files, *arguments, **variables):
    """Return the standard error of a run, and its spans in the order of their start."""
    for name, source in files.items():
        (directory / name).write_text(source)
    command = [ZEROSTATE, "run", "--tree", "--output", "spans.jsonl", *arguments]
    done = run_in(install("events"), directory, command, **variables)
    assert done.returncode == 0, done.stderr
    assert "not traced" not in done.stderr
    spans = [
        span
        for line in (directory / "spans.jsonl").read_text().splitlines()
        for resource in json.loads(line).get("resourceSpans", ())
        for scope in resource["scopeSpans"]
        for span in scope["spans"]
    ]
    return done.stderr, sorted(spans, key=lambda span: int(span["startTimeUnixNano"]))


def outcomes(spans, prefix):
    """Return the name of each span that has `prefix`, with its failure's exception."""
    return [
        (span["name"], exception_type(span)) for span in spans if prefix in span["name"]
    ]


def exception_type(span):
    if span.get("status", {}).get("code") != 2:
        return None
    [event] = [each for each in span["events"] if each["name"] == "exception"]
    fields = {pair["key"]: pair["value"] for pair in event["attributes"]}
    return fields["exception.type"]["stringValue"]


@pytest.mark.parametrize("mode", ["threading", "gevent", "asgi"])
def test_socketio_event_is_a_request_and_a_disconnect_no_failure(mode, tmp_path):
    patch = "from gevent import monkey; monkey.patch_all()" * (mode == "gevent")
    server = ASGI_SOCKETIO if mode == "asgi" else FLASK_SOCKETIO
    source = f"{patch}\nMODE = {mode!r}{CHAT.format(server=server)}"
    files = {"chat.py": source, "client.py": CHAT_CLIENT}
    _, spans = record(tmp_path, files, "--no-root-span", "chat.py")

    assert sorted(outcomes(spans, "event ")) == [
        ("event /admin crash", "KeyError"),
        ("event /closed connect", None),
        ("event connect", None),
        ("event crash", "KeyError"),
        ("event search", None),
    ]
    assert outcomes(spans, "/socket.io") == [("GET /socket.io/", None)]
    names = {span["spanId"]: span["name"] for span in spans}
    [query] = [span for span in spans if span["name"] == "SELECT"]
    assert names[query["parentSpanId"]] == "event search"


def test_run_of_a_streamlit_page_has_its_slow_line_and_its_exception(tmp_path):
    files = {"report.py": PAGE, "visit.py": PAGE_VISITS}
    text, spans = record(tmp_path, files, "visit.py")

    assert outcomes(spans, "run ") == [
        ("run report", None),
        ("run report", "KeyError"),
        ("run report", "LookupError"),
    ]
    assert "report.py:8 in <module>: time.sleep(1)" in text


def test_job_of_arq_has_its_slow_line_and_its_exception(redis_socket, tmp_path):
    files = {"tasks.py": ARQ_TASKS, "send.py": ARQ_SENDER}
    record(tmp_path, files, "send.py", SOCKET=redis_socket)
    worker = ["--job=tasks:report", "arq", "--burst", "tasks.Settings"]
    _, spans = record(tmp_path, {}, *worker, SOCKET=redis_socket)

    jobs = [span for span in spans if span["name"] == "tasks.report"]
    assert {span["traceId"] for span in jobs} > {jobs[0]["traceId"]}
    assert sorted(map(str, map(exception_type, jobs))) == [
        "None",
        "None",
        "ZeroDivisionError",
    ]
    assert all("time.sleep(2 / rows)" in json.dumps(span) for span in jobs)


def test_taskiq_is_traced_by_its_own_instrumentation(tmp_path):
    _, spans = record(tmp_path, {"shop.py": TASKIQ}, "shop.py")

    jobs = [span for span in spans if span["kind"] == 5]
    assert list(map(exception_type, jobs)) == [None, "ZeroDivisionError"]
