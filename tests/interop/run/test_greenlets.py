"""Programs that gevent or eventlet patches keep their behaviour and their spans."""

import ssl
from pathlib import Path

import pytest

import zerostate
from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from kit.export.certificates import make_certificates
from kit.export.receiver import Receiver, Reply
from kit.systems import needs_fork

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900), needs_fork]

PATCHES = {
    "eventlet": "import eventlet as green; green.monkey_patch()",
    "gevent": "import gevent.monkey, gevent as green; green.monkey.patch_all()",
}

PRELUDE = """
import os, signal, threading, time
from opentelemetry import trace
signal.alarm(120)
span = trace.get_tracer("shop").start_as_current_span
def step(name):
    with span(name):
        pass
"""

HAND_OVERS = {
    "eventlet": """
from eventlet import tpool
green.spawn(step, "spawn").wait()
green.spawn_after(0, step, "later").wait()
pool = green.GreenPool(2)
pool.spawn_n(step, "raw")
list(pool.imap(step, ["map"]))
pool.waitall()
tpool.execute(step, "native")
""",
    "gevent": """
from gevent.pool import Pool
green.spawn_raw(step, "raw")
green.spawn(step, "spawn").join()
green.spawn_later(0, step, "later").join()
list(Pool(2).imap(step, ["map"]))
green.get_hub().threadpool.apply(step, ["native"])
""",
}

SERVERS = {
    "eventlet": """
from eventlet import wsgi
listener = green.listen(("127.0.0.1", 0))
green.spawn(call, listener.getsockname()[1])
wsgi.server(listener, application)
""",
    "gevent": """
from gevent.pywsgi import WSGIServer
server = WSGIServer(("127.0.0.1", 0), application)
server.start()
green.spawn(call, server.server_port)
server.serve_forever()
""",
}


@pytest.fixture(params=PATCHES)
def library(request):
    return request.param


@pytest.fixture
def run(library, tmp_path):
    """Return a function that runs a patched script, and returns it with its spans by name."""

    def run_script(source, *options, receiver=None, **variables):
        (tmp_path / "job.py").write_text(PATCHES[library] + PRELUDE + source)
        command = [ZEROSTATE, "run", *options, "job.py"]
        with receiver or Receiver() as opened:
            done = run_in(install("workers"), tmp_path, command, opened, **variables)
        spans = [span for _, span in received_spans(opened)]
        by_name = {span.name: span for span in spans}
        assert len(by_name) == len(spans)
        return done, by_name

    return run_script


def test_output_of_a_patched_script_is_unchanged(run, tmp_path):
    done, spans = run("step('only'); print(threading.active_count())")
    plain = run_in(install("workers"), tmp_path, ["python", "job.py"])

    lines = [
        line for line in done.stderr.splitlines() if not line.startswith("zerostate: ")
    ]
    assert (done.returncode, done.stdout, lines) == (
        0,
        plain.stdout,
        plain.stderr.splitlines(),
    )
    assert spans.keys() == {"job.py", "only"}


def test_work_of_greenlets_stays_in_its_trace_but_a_thread_does_not(run, library):
    source = f"""
with span("request"):
    exec({HAND_OVERS[library]!r})
    (thread := threading.Thread(target=step, args=["thread"])).start()
    thread.join()
"""
    done, spans = run(source, "--no-root-span")

    children = {
        n for n, s in spans.items() if s.parent_span_id == spans["request"].span_id
    }
    assert children == {"later", "map", "native", "raw", "spawn"}, done.stderr
    assert not spans["thread"].parent_span_id


def test_requests_to_a_script_that_serves_start_their_own_traces(run, library):
    source = """
import socket
def application(_environ, respond):
    step("handle")
    respond("200 OK", [])
    return []
def call(port):
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
        connection.recv(100)
    os._exit(0)
"""
    _, spans = run(source + SERVERS[library])

    assert spans["handle"].trace_id != spans["job.py"].trace_id
    assert spans["job.py"].end_time_unix_nano < spans["handle"].start_time_unix_nano


def test_sigterm_that_interrupts_the_event_loop_flushes(run):
    source = """
import functools
step("ended")
hub = green.get_hub() if hasattr(green, "get_hub") else green.hubs.get_hub()
call = hub.loop.run_callback if hasattr(hub, "loop") else functools.partial(hub.schedule_call_global, 0)
call(signal.raise_signal, signal.SIGTERM)
threading.Event().wait(100)
"""
    done, spans = run(source)

    assert (done.returncode, spans.keys()) == (-15, {"job.py", "ended"}), done.stderr


def test_forked_child_exports_only_its_own_spans(run):
    source = """
step("parent")
if not (pid := os.fork()):
    step("child")
    assert trace.get_tracer_provider().force_flush()
    os._exit(0)
assert os.waitpid(pid, 0)[1] == 0
"""
    done, spans = run(source)

    assert (done.returncode, spans.keys()) == (0, {"job.py", "parent", "child"})


def test_spans_arrive_over_tls(run, tmp_path):
    certificates = make_certificates(tmp_path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(certificates.server, certificates.server_key)
    receiver = Receiver(context=context)
    source = "os.fork() and os.wait(); step(str(os.getpid()))"

    done, spans = run(
        source,
        *("--endpoint", f"https://127.0.0.1:{receiver.port}"),
        receiver=receiver,
        OTEL_EXPORTER_OTLP_CERTIFICATE=str(certificates.ca),
    )

    assert len(spans) == 3, done.stderr


def run_library(library, tmp_path, source, receiver):
    """Run a script that calls `init_tracer` after the patch."""
    start = "from zerostate import init_tracer\ntelemetry = init_tracer()\n"
    (tmp_path / "job.py").write_text(PATCHES[library] + PRELUDE + start + source)
    sources = str(Path(zerostate.__file__).parents[1])
    command = ["python", "job.py"]
    return run_in(install("workers"), tmp_path, command, receiver, PYTHONPATH=sources)


def test_flush_lets_other_greenlets_run(library, tmp_path):
    source = """
green.spawn(print, "other")
step("flushed")
print(telemetry.force_flush(60))
"""
    with Receiver(Reply(503)) as receiver:  # so that the flush has to wait
        done = run_library(library, tmp_path, source, receiver)

    assert done.stdout == "other\nTrue\n", done.stderr


def test_eventlet_program_writes_the_warnings_of_the_export_thread(tmp_path):
    source = """
import logging
class Handler(logging.Handler):
    def emit(self, record):
        print(threading.get_native_id() == os.getpid(), "HTTP 503" in record.getMessage())
logging.getLogger().addHandler(Handler())
step("retried")
telemetry.shutdown()
"""
    with Receiver(Reply(503)) as receiver:
        done = run_library("eventlet", tmp_path, source, receiver)

    assert done.stdout == "True True\n", done.stderr


def test_callbacks_of_metrics_run_in_a_greenlet(library, tmp_path):
    source = """
from opentelemetry import metrics
collected = threading.Event()
def observe(_options):
    if threading.get_native_id() == os.getpid():
        collected.set()
    return []
metrics.get_meter("shop").create_observable_gauge("stock", [observe])
print(collected.wait(30))
"""
    (tmp_path / "job.py").write_text(PATCHES[library] + PRELUDE + source)
    command = [ZEROSTATE, "run", "job.py"]
    with Receiver() as receiver:
        done = run_in(
            install("workers"),
            tmp_path,
            command,
            receiver,
            OTEL_METRIC_EXPORT_INTERVAL="50",
        )

    assert done.stdout == "True\n", done.stderr


def test_second_shutdown_lets_the_greenlet_of_the_first_finish(library, tmp_path):
    source = """
from opentelemetry.sdk.trace import SpanProcessor
is_stopping, has_second = threading.Event(), threading.Event()
class Waiting(SpanProcessor):
    def shutdown(self):
        is_stopping.set()
        has_second.wait()
telemetry.provider.add_span_processor(Waiting())
green.spawn(telemetry.shutdown)
is_stopping.wait()
has_second.set()
print(telemetry.shutdown(20))
"""
    with Receiver() as receiver:
        done = run_library(library, tmp_path, source, receiver)

    assert done.stdout == "True\n", done.stderr
