"""Differential test: ``zerostate run`` records what ``opentelemetry-instrument`` records."""

from collections import Counter

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)

from interop.run.environments import ZEROSTATE, install, received_spans, run_in
from interop.run.workloads import WORKLOADS
from kit.export.receiver import Receiver

pytestmark = [pytest.mark.slow, pytest.mark.e2e, pytest.mark.timeout(900)]

REFERENCE = ["opentelemetry-instrument"]
OURS = [ZEROSTATE, "run", "--no-root-span", "--no-stack-sampling"]

OWN_METRICS = """
from opentelemetry import metrics, trace
meter = metrics.get_meter("shop", "1.2")
meter.create_counter("orders", "{order}", "Orders.").add(3, {"paid": True})
meter.create_up_down_counter("stock").add(-2)
meter.create_histogram("basket", explicit_bucket_boundaries_advisory=[1, 9]).record(4.5)
meter.create_gauge("load").set(0.25)
meter.create_observable_gauge("queue", [lambda _: [metrics.Observation(7)]])
"""


@pytest.fixture(scope="module")
def environment():
    return install("instrumentations")


def record(environment, directory, launcher, source, **variables):
    (directory / "job.py").write_text(source)
    (directory / "settings.py").write_text(
        "ROOT_URLCONF, ALLOWED_HOSTS, SECRET_KEY = 'job', ['*'], 'x'"
    )
    variables |= {"DJANGO_SETTINGS_MODULE": "settings", "PYTHONPATH": str(directory)}
    with Receiver() as receiver:
        (directory / "otel.yaml").write_text(CONFIG_FILE.format(port=receiver.port))
        command = [*launcher, "python", "job.py"]
        done = run_in(environment, directory, command, receiver, **variables)
    assert done.returncode == 0, done.stderr
    return receiver


def span_shapes(receiver):
    spans = received_spans(receiver)
    names = {span.span_id: span.name for _, span in spans}
    return Counter(
        (
            scope,
            span.name,
            span.kind,
            span.status.code,
            names.get(span.parent_span_id),
            tuple(sorted(pair.key for pair in span.attributes)),
        )
        for scope, span in spans
    )


def received_metrics(receiver):
    """Return the latest report of each metric, by scope and name.

    The reference has no counterpart of the process metrics, so they are left out.
    """
    parse = ExportMetricsServiceRequest.FromString
    return {
        (scope.scope.name, scope.scope.version, metric.name): metric
        for request in receiver.requests
        if request.path == "/v1/metrics"
        for block in parse(request.payload).resource_metrics
        for scope in block.scope_metrics
        if scope.scope.name != "zerostate.run"
        for metric in scope.metrics
    }


def points(metric):
    return getattr(metric, metric.WhichOneof("data")).data_points


def metric_shapes(receiver):
    return {
        key: (
            metric.WhichOneof("data"),
            metric.unit,
            sorted(sorted(pair.key for pair in p.attributes) for p in points(metric)),
        )
        for key, metric in received_metrics(receiver).items()
    }


@pytest.mark.parametrize("name", WORKLOADS)
def test_spans_and_metrics_match_the_reference(name, environment, tmp_path):
    # Without one of its settings, FastAPI's own telemetry replaces its instrumentation.
    setting = {"OTEL_PYTHON_FASTAPI_EXCLUDED_URLS": "healthz"}
    expected = record(environment, tmp_path, REFERENCE, WORKLOADS[name], **setting)
    actual = record(environment, tmp_path, OURS, WORKLOADS[name], **setting)

    assert any(name in scope for scope, _ in received_spans(expected))
    assert span_shapes(actual) == span_shapes(expected)
    assert metric_shapes(actual) == metric_shapes(expected)


def test_metric_encoding_matches_the_reference(environment, tmp_path):
    expected, actual = (
        received_metrics(record(environment, tmp_path, launcher, OWN_METRICS))
        for launcher in (REFERENCE, OURS)
    )
    for metric in (*expected.values(), *actual.values()):
        for point in points(metric):
            assert point.start_time_unix_nano <= point.time_unix_nano != 0
            point.start_time_unix_nano = point.time_unix_nano = 0

    assert len(expected) == 5
    assert actual == expected


CONFIG_FILE = """
file_format: "1.0"
tracer_provider:
  processors:
    - batch:
        exporter:
          otlp_http:
            endpoint: http://127.0.0.1:{port}/v1/traces
  limits:
    attribute_count_limit: 1
meter_provider:
  readers:
    - periodic:
        exporter:
          otlp_http:
            endpoint: http://127.0.0.1:{port}/v1/metrics
"""


def test_configuration_file_is_applied_like_the_reference(environment, tmp_path):
    source = WORKLOADS["requests"]
    expected, actual = (
        record(environment, tmp_path, launcher, source, OTEL_CONFIG_FILE="otel.yaml")
        for launcher in (REFERENCE, OURS)
    )

    assert [len(span.attributes) for _, span in received_spans(expected)] == [1]
    assert span_shapes(actual) == span_shapes(expected)
    assert metric_shapes(actual) == metric_shapes(expected) != {}


APPLICATIONS = """
def wsgi(environ, start_response):
    start_response("200 OK", [])
    return [b"ok"]
async def asgi(scope, receive, send):
    if scope["type"] == "http":
        await send({"type": "http.response.start", "status": 200})
        await send({"type": "http.response.body", "body": b"ok"})
def __getattr__(name):
    if name == "flask":
        import flask
        app = flask.Flask("shop")
    elif name == "fastapi":
        import fastapi
        app = fastapi.FastAPI()
    elif name == "bottle":
        import bottle
        app = bottle.Bottle()
    else:
        raise AttributeError(name)
    app.get("/")(lambda: "ok")
    return app
"""

SERVE = """
import socket, subprocess, sys
listener = socket.create_server(("127.0.0.1", 0))
server = subprocess.Popen({command!r}.format(listener.fileno()).split(),
                          pass_fds=[listener.fileno()])
try:
    client = socket.create_connection(listener.getsockname(), timeout=120)
    client.sendall(b"GET / HTTP/1.1\\r\\nHost: shop\\r\\nConnection: close\\r\\n\\r\\n")
    assert b" 200 " in client.makefile("rb").read()
finally:
    server.terminate()
server.wait()
"""


@pytest.mark.parametrize(
    "command",
    [
        "gunicorn -b fd://{} shop:wsgi",
        "gunicorn -b fd://{} shop:bottle",
        "gunicorn -b fd://{} shop:flask",
        "gunicorn -b fd://{} -k uvicorn.workers.UvicornWorker shop:asgi",
        "gunicorn -b fd://{} -k asgi shop:asgi",
        "uvicorn --fd {} shop:asgi",
        "uvicorn --fd {} shop:fastapi",
        "hypercorn -b fd://{} shop:asgi",
        "hypercorn -b fd://{} shop:wsgi",
    ],
)
def test_any_application_gets_one_server_span(command, environment, tmp_path):
    (tmp_path / "shop.py").write_text(APPLICATIONS)
    receiver = record(environment, tmp_path, OURS, SERVE.format(command=command))

    spans = [span for _, span in received_spans(receiver)]
    requests = [span for span in spans if span.name in {"GET", "GET /"}]
    assert [span.kind for span in requests] == [spans[0].SPAN_KIND_SERVER]


SQLITE = """
import sqlite3
source, copy = sqlite3.connect(":memory:"), sqlite3.connect(":memory:")
with source:
    source.execute("CREATE TABLE t (x)")
    source.executemany("INSERT INTO t VALUES (?)", [(1,), (2,)])
source.backup(copy)
copy.row_factory = sqlite3.Row
assert [row["x"] for row in copy.execute("SELECT x FROM t")] == [1, 2]
class Own(sqlite3.Connection):
    def execute(self, statement):
        return "own"
own = sqlite3.connect(":memory:", factory=Own)
assert own.execute("VACUUM") == "own"
cursor = own.cursor()
cursor.execute("VALUES (3)")
assert next(cursor) == (3,)
assert sqlite3.Cursor(own).execute("PRAGMA user_version").connection is own
class Rows(sqlite3.Cursor):
    def execute(self, statement):
        return sqlite3.Cursor.execute(self, statement).fetchall()
assert own.cursor(Rows).execute("/* a */ WITH t AS (VALUES (4)) SELECT * FROM t") == [(4,)]
assert own.cursor().execute("/* only a comment */").fetchall() == []
source.executescript("DROP TABLE t")
untraced = sqlite3.Connection(":memory:")
assert isinstance(untraced.cursor(), sqlite3.Cursor)
assert not isinstance(cursor, Rows) and isinstance(own, Own)
from opentelemetry.instrumentation.sqlite3 import SQLite3Instrumentor
SQLite3Instrumentor().instrument_connection(copy).cursor().execute("ANALYZE")
"""


def test_sqlite_works_as_it_does_untraced_and_shortcuts_have_spans(
    environment, tmp_path
):
    record(environment, tmp_path, [], SQLITE)
    receiver = record(environment, tmp_path, OURS, SQLITE)

    spans = [span for _, span in received_spans(receiver)]
    names = [span.name for span in sorted(spans, key=lambda s: s.start_time_unix_nano)]
    expected = "CREATE INSERT SELECT VALUES PRAGMA WITH sqlite DROP ANALYZE"
    assert " ".join(names) == expected


UWSGI = """
import socket, subprocess
listener = socket.create_server(("127.0.0.1", 0))
command = "uwsgi --master -p 2 --socket-timeout 120 -w served --http-socket"
# By default, a worker that is still busy ends without running Python's exit handlers.
graceful = "--hook-master-start=unix_signal:15 gracefully_kill_them_all"
server = subprocess.Popen([*command.split(), f"fd://{listener.fileno()}", graceful],
                          pass_fds=[listener.fileno()])
try:
    # A worker waits for the request of its connection, so the other gets the second.
    clients = [socket.create_connection(listener.getsockname(), 120) for _ in range(2)]
    for client in reversed(clients):
        client.sendall(b"GET / HTTP/1.0\\r\\n\\r\\n")
        assert b" 200 " in client.makefile("rb").read()
finally:
    server.terminate()
server.wait()
"""


def test_each_worker_of_uwsgi_has_its_own_traces(environment, tmp_path):
    (tmp_path / "shop.py").write_text(APPLICATIONS)
    (tmp_path / "served.py").write_text("from shop import flask as application")
    receiver = record(environment, tmp_path, OURS, UWSGI)

    spans = [span for _, span in received_spans(receiver)]
    assert [span.kind for span in spans] == [spans[0].SPAN_KIND_SERVER] * 2
    assert spans[0].trace_id != spans[1].trace_id


def test_a_message_explains_missing_request_spans_under_uwsgi(environment, tmp_path):
    (tmp_path / "served.py").write_text(f"{APPLICATIONS}\napplication = wsgi")
    (tmp_path / "job.py").write_text(UWSGI)
    command = [*OURS, "--output", "run.jsonl", "job.py"]
    done = run_in(environment, tmp_path, command)

    assert done.stderr.count("requests were not traced; under uWSGI") == 1
