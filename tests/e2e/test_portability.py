"""The life of a stack, driven by the installed commands, on macOS and Windows.

On Linux, the processes run without what macOS lacks (`kit.like_macos`). The test uses no
support code that needs fork.
"""

import gzip
import json
import shutil
import sys
from pathlib import Path

import pytest

from kit.processes.installed import UP, ZEROSTATE, Stack, run

pytestmark = [pytest.mark.e2e, pytest.mark.timeout(900)]

TESTS = Path(__file__).resolve().parents[1]
RELEASED = TESTS / "data/released/14f290e9"

EXPORT = """
import os
from zerostate import TelemetryConfig, init_tracer
for protocol in ("http/protobuf", "grpc"):
    os.environ["OTEL_EXPORTER_OTLP_PROTOCOL"] = protocol
    os.environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = os.environ[protocol[:4].upper()]
    with init_tracer(TelemetryConfig(service_name="laptop")) as telemetry:
        with telemetry.get_tracer("test").start_as_current_span(f"over {protocol[:4]}"):
            pass
"""

PROGRAM = """
import sys
from opentelemetry import trace
with trace.get_tracer("test").start_as_current_span(sys.argv[1]):
    print("from the program")
sys.exit(3)
"""


def root_names(stack):
    query = '{ resource.service.name = "laptop" }'
    traces = stack.get("/tempo/api/search", q=query)["traces"]
    return sorted(trace["rootTraceName"] for trace in traces)


@pytest.fixture
def folder(tmp_path):
    path = tmp_path / "Zoë's files [2]"
    path.mkdir()
    return path


@pytest.fixture
def data_dir(folder):
    """A data directory that an earlier version wrote on Linux."""
    path = folder / "data"
    path.mkdir()
    for segment in RELEASED.glob("stack/*.parquet"):
        shutil.copy(segment, path)
    catalog = (RELEASED / "stack/catalog.db.gz").read_bytes()
    (path / "catalog.db").write_bytes(gzip.decompress(catalog))
    return path


def test_stack_keeps_acknowledged_data_through_kill_deletion_and_backup(
    data_dir, folder
):
    script = folder / "my script.py"
    script.write_text(PROGRAM)
    task_id = json.loads((RELEASED / "facts.json").read_text())["tasks"][0]["trace_id"]
    everything = ["my script.py", "over grpc", "over http"]

    with Stack(data_dir) as stack:
        urls = stack.urls
        run(
            sys.executable, "-c", EXPORT, HTTP=urls["otlp_http"], GRPC=urls["otlp_grpc"]
        )
        options = ("--service", "laptop", "--url", urls["ui"])
        output = run(ZEROSTATE, "run", *options, script, "a span", code=3)
        assert "from the program" in output
        assert f"{urls['ui']}/trace/" in output
        assert root_names(stack) == everything
        assert stack.get(f"/api/zs/tasks/{task_id}")["verdict"] == "verified"
        assert "in use" in run(ZEROSTATE, *UP, "--data", data_dir, code=3)

    with Stack(data_dir) as stack:
        assert root_names(stack) == everything
        query = '{ name = "over http" }'
        run(ZEROSTATE, "trace", "delete", query, "--yes", "--url", stack.urls["ui"])
        assert root_names(stack) == everything[:2]
        run(ZEROSTATE, "backup", folder / "backup", "--data", data_dir)
        stack.press_ctrl_c()

    run(ZEROSTATE, "repair", "--data", folder / "backup")
    with Stack(folder / "backup") as stack:
        assert root_names(stack) == everything[:2]


def test_run_prints_the_trace_to_a_pipe(folder):
    script = folder / "my script.py"
    script.write_text(PROGRAM)
    output = run(ZEROSTATE, "run", "--tree", script, 'say "hello" * 2', code=3)
    assert 'say "hello" * 2' in output


def test_peer_command_explains_that_it_needs_linux(folder):
    output = run(ZEROSTATE, "node", "init", "--node", folder / "node", code=3)
    assert "Linux" in output
