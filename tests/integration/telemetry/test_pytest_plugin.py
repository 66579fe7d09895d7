"""The pytest plugin, in a pytest process of its own."""

import os
import subprocess
import sys

import pytest
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver

SUITE = """
import sys

def load(count):
    from opentelemetry import trace
    tracer = trace.get_tracer("shop")
    assert not trace.get_current_span().get_span_context().is_valid
    with tracer.start_as_current_span("load"):
        for _ in range(count):
            tracer.start_span("SELECT", attributes={"db.statement": "SELECT 1"}).end()

def test_unused():
    print("imported:", "opentelemetry.trace" in sys.modules)

def test_capture(capspans):
    load(1)
    capspans.assert_trace("load\\n  SELECT")

def test_provider_installed_during_the_test(capspans):
    from zerostate import TelemetryConfig, init_tracer
    with init_tracer(TelemetryConfig(service_name="shop", exports=False)):
        load(2)
    capspans.assert_queries(2)

def test_too_many(capspans):
    load(3)
    capspans.assert_queries(at_most=1)

def test_afterwards():
    from zerostate.telemetry import is_tracing_enabled
    print("enabled:", is_tracing_enabled())
"""


def _run(directory, *options):
    (directory / "test_shop.py").write_text(SUITE)
    result = subprocess.run(
        [
            sys.executable,
            "-m",
            "pytest",
            "-s",
            "-p",
            "zerostate.pytest_plugin",
            *options,
        ],
        cwd=directory,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    )
    assert "1 failed, 4 passed in" in result.stdout, result.stdout + result.stderr
    return result.stdout


def _pytest(directory, source, *options, **variables):
    (directory / "test_shop.py").write_text(source)
    return subprocess.run(
        [sys.executable, "-m", "pytest", "-p", "zerostate.pytest_plugin", *options],
        cwd=directory,
        env={**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1", **variables},
        capture_output=True,
        text=True,
        timeout=100,
        check=False,
    ).stdout


CALLS = """
import pytest, requests
from sqlite3 import connect
from opentelemetry import trace

@pytest.fixture(scope="session")
def database():
    yield (connection := connect(":memory:"))
    connection.close()

def test_earlier(database):
    database.execute("CREATE TABLE items (id)")

def test_queries(capspans, database):
    with trace.get_tracer("shop").start_as_current_span("load"):
        database.execute("SELECT 1").fetchall()
    capspans.assert_queries(1)
    capspans.assert_trace("load")
    capspans.clear()
    capspans.assert_queries(0)

def test_loop(capspans, database):
    for item in range(20):
        database.execute(f"SELECT * FROM items WHERE id = {item}").fetchall()
    with pytest.raises(AssertionError, match="n_plus_one_query"):
        capspans.assert_no_findings()

class Adapter(requests.adapters.BaseAdapter):
    def send(self, request, **_):
        raise requests.ConnectionError

def test_http_calls(capspans):
    session = requests.Session()
    session.mount("mock://", Adapter())
    with pytest.raises(requests.ConnectionError):
        session.get("mock://bank/pay")
    capspans.assert_http_calls(1)
"""
OWN_PROVIDER = """
from opentelemetry.sdk.trace import TracerProvider, export
from opentelemetry.sdk.trace.export.in_memory_span_exporter import InMemorySpanExporter
trace.set_tracer_provider(provider := TracerProvider())
provider.add_span_processor(export.SimpleSpanProcessor(exporter := InMemorySpanExporter()))
def test_exporter():
    assert [span.name for span in exporter.get_finished_spans()] == ["load"]
"""


@pytest.mark.parametrize("options", [(), ("--zerostate-output=run.jsonl",)])
@pytest.mark.parametrize("setup", ["", OWN_PROVIDER], ids=["default", "own-provider"])
def test_fixture_counts_the_calls_of_installed_libraries(tmp_path, setup, options):
    source = CALLS + setup
    output = _pytest(tmp_path, source, *options)

    assert f"{source.count('def test_')} passed" in output, output


@pytest.mark.parametrize(
    ("setup", "noun", "disabled", "cause"),
    [
        (
            "import sqlite3; early = sqlite3.connect(':memory:')",
            "queries",
            "",
            "a connection of sqlite3 was opened before",
        ),
        (
            "apilevel = '2.0'\ndef connect(): pass",
            "queries",
            "",
            "test_shop is imported, but not instrumented",
        ),
        ("import sqlite3", "queries", "sqlite3", "no instrumentation of a database"),
        ("import requests", "http_calls", "*", "requests is imported, but not"),
    ],
    ids=["early-connection", "unknown-driver", "none-active", "http-client"],
)
def test_assertion_that_may_miss_calls_fails(tmp_path, setup, noun, disabled, cause):
    source = f"{setup}\ndef test_limit(capspans): capspans.assert_{noun}(at_most=1)"
    output = _pytest(tmp_path, source, OTEL_PYTHON_DISABLED_INSTRUMENTATIONS=disabled)

    assert "1 failed" in output
    assert f"- {cause}" in output


def test_fixture_captures_spans_and_is_inert_otherwise(tmp_path):
    output = _run(tmp_path)

    assert "imported: False" in _pytest(tmp_path, SUITE, "-s", "-k", "unused")
    assert "enabled: False" in output
    assert "database queries: expected at most 1, got 3" in output
    assert "3 x SELECT 1" in output
    assert "load\n  SELECT\n" in output.partition("Captured spans")[2]


@pytest.mark.slow
def test_option_exports_one_trace_per_test(tmp_path):
    with Receiver() as receiver:
        output = _run(tmp_path, f"--zerostate-endpoint={receiver.url}")

    spans = [
        span
        for request in receiver.requests
        for group in ExportTraceServiceRequest.FromString(
            request.payload
        ).resource_spans
        for scope in group.scope_spans
        for span in scope.spans
    ]
    roots = {span.name: span for span in spans if not span.parent_span_id}
    failed = roots["test_shop.py::test_too_many"]
    assert len(roots) == 5
    assert [root for root in roots.values() if root.status.code] == [failed]
    assert sum(span.trace_id == failed.trace_id for span in spans) == 5
    assert f"zerostate trace show {failed.trace_id.hex()}" in output


@pytest.mark.parametrize("options", [(), ("--zerostate-output=run.jsonl",)])
def test_library_is_not_compiled_again_by_pytest(tmp_path, options):
    (tmp_path / "test_loader.py").write_text(
        "import sys\n"
        "def test_loader(capspans):\n"
        "    assert '@pytest_ar' in globals()\n"
        "    assert '@pytest_ar' in vars(sys.modules['zerostate.pytest_plugin'])\n"
        "    assert '@pytest_ar' not in vars(sys.modules['zerostate.telemetry'])\n"
    )
    # As pytest does for an installation that is not editable.
    (tmp_path / "marker.py").write_text(
        "import pytest\npytest.register_assert_rewrite('zerostate')\n"
    )
    command = [sys.executable, "-m", "pytest", "-p", "marker", *options]
    result = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout


def test_recording_does_not_import_the_analyses(tmp_path):
    (tmp_path / "test_modules.py").write_text(
        "import sys\n"
        "def test_modules():\n"
        "    assert 'zerostate.trace_analysis.findings' not in sys.modules\n"
    )
    command = [sys.executable, "-m", "pytest", "--zerostate-output=run.jsonl"]
    result = subprocess.run(
        command, cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout
