"""What ``zerostate run`` reports about the process: its revision, CPU time and memory."""

import os
import subprocess
import sys

import pytest
from opentelemetry.proto.collector.metrics.v1.metrics_service_pb2 import (
    ExportMetricsServiceRequest,
)
from opentelemetry.proto.collector.trace.v1.trace_service_pb2 import (
    ExportTraceServiceRequest,
)

from kit.export.receiver import Receiver, Reply
from kit.systems import needs_fork

pytestmark = pytest.mark.e2e

HASH = "0123456789abcdef" * 2 + "01234567"
WORK = "import os\nheld = b'x' * 10**8\nwhile sum(os.times()[:2]) < 1: pass\n"


def run(directory, source, receiver, **variables):
    (directory / "job.py").write_text(source)
    environ = {k: v for k, v in os.environ.items() if not k.startswith("OTEL_")}
    environ["OTEL_PYTHON_DISABLED_INSTRUMENTATIONS"] = "*"
    environ["OTEL_EXPORTER_OTLP_ENDPOINT"] = f"http://127.0.0.1:{receiver.port}"
    return subprocess.run(
        [sys.executable, "-m", "zerostate.run", str(directory / "job.py")],
        env=environ | variables,
        capture_output=True,
        text=True,
        check=True,
    )


def reports(receiver):
    """Return the resource and the sums by name of each export of metrics."""
    return [
        (
            {pair.key: pair.value for pair in block.resource.attributes},
            {m.name: m.sum for scope in block.scope_metrics for m in scope.metrics},
        )
        for request in receiver.requests
        if request.path == "/v1/metrics"
        for block in ExportMetricsServiceRequest.FromString(
            request.payload
        ).resource_metrics
    ]


def cpu_s(sums):
    return sum(point.as_double for point in sums["process.cpu.time"].data_points)


@pytest.mark.parametrize(
    ("own", "revision", "version"),
    [
        ("", HASH, "0123456"),
        ("service.version=2.1", HASH, "2.1"),
        (f"vcs.ref.head.revision={'f' * 40}", "f" * 40, "fffffff"),
    ],
)
def test_resource_has_the_revision_unless_the_user_sets_it(
    tmp_path, own, revision, version
):
    (tmp_path / ".git").mkdir()
    (tmp_path / ".git/HEAD").write_text(HASH)
    remote = '[remote "origin"]\nurl = https://me:hunter2@git.example/shop.git'
    (tmp_path / ".git/config").write_text(remote)
    with Receiver() as receiver:
        run(tmp_path, "", receiver, OTEL_RESOURCE_ATTRIBUTES=own)

    [payload] = (r.payload for r in receiver.requests if r.path == "/v1/traces")
    [block] = ExportTraceServiceRequest.FromString(payload).resource_spans
    resource = {pair.key: pair.value.string_value for pair in block.resource.attributes}
    assert resource["vcs.ref.head.revision"] == revision
    assert resource["service.version"] == version
    assert resource["vcs.repository.url.full"] == "https://git.example/shop"


@pytest.mark.parametrize(
    "variables",
    [{}, {"OTEL_EXPORTER_OTLP_METRICS_TIMEOUT": "10"}],
    ids=["own exporter", "exporter of the SDK"],
)
def test_program_without_instruments_has_process_metrics(tmp_path, variables):
    with Receiver() as receiver:
        run(tmp_path, WORK, receiver, **variables)

    _, sums = reports(receiver)[-1]
    cpu, memory = sums["process.cpu.time"], sums["process.memory.usage"]
    modes = [
        (p.attributes[0].key, p.attributes[0].value.string_value)
        for p in cpu.data_points
    ]
    assert modes == [("cpu.mode", "user"), ("cpu.mode", "system")]
    assert (cpu.is_monotonic, memory.is_monotonic) == (True, False)
    assert 1 <= cpu_s(sums) < 30
    assert 10**8 < memory.data_points[0].as_int < 10**9
    assert ("process.thread.count" in sums) == (sys.platform == "linux")


@needs_fork
def test_forked_worker_reports_its_own_process(tmp_path):
    source = f"""{WORK}
from opentelemetry import trace
if not (pid := os.fork()):
    trace.get_tracer("job").start_span("work").end()
    os._exit(0)
os.waitpid(pid, 0)
print(pid)
"""
    with Receiver() as receiver:
        pid = int(run(tmp_path, source, receiver).stdout)

    (resource, child), (_, parent) = reports(receiver)
    assert resource["process.pid"].int_value == pid
    assert cpu_s(child) < 1 <= cpu_s(parent)
    child_ns, parent_ns = (
        sums["process.cpu.time"].data_points[0].start_time_unix_nano
        for sums in (child, parent)
    )
    assert child_ns > parent_ns


@pytest.mark.parametrize("is_active", [True, False])
def test_process_metrics_yield_to_the_system_metrics_instrumentation(
    tmp_path, is_active
):
    source = f"""
import sys
from opentelemetry.instrumentation.instrumentor import BaseInstrumentor
class SystemMetricsInstrumentor(BaseInstrumentor):
    def instrumentation_dependencies(self): return []
    def _uninstrument(self): pass
sys.modules["opentelemetry.instrumentation.system_metrics"] = sys.modules[__name__]
instrumentor = SystemMetricsInstrumentor()
if {is_active}: instrumentor.instrument()
"""
    with Receiver() as receiver:
        run(tmp_path, source, receiver)

    assert bool(reports(receiver)) is not is_active


@pytest.mark.parametrize("has_instrument", [True, False])
def test_rejected_metrics_are_reported_only_if_the_program_has_some(
    tmp_path, has_instrument
):
    source = "from opentelemetry.metrics import get_meter\n"
    source += f"if {has_instrument}: get_meter('job').create_counter('orders').add(1)"
    with Receiver(Reply(404), Reply(404)) as receiver:
        done = run(tmp_path, source, receiver)

    assert reports(receiver)
    assert ("failed to export metrics" in done.stderr) is has_instrument


def test_meter_keeps_its_schema_url_and_redacted_attributes(tmp_path):
    source = """
from opentelemetry import metrics
for region in ("north", "south"):
    attributes = {"region": region, "password": "hunter2"}
    meter = metrics.get_meter("shop", schema_url="urn:shop", attributes=attributes)
    meter.create_counter("orders").add(1)
"""
    with Receiver() as receiver:
        run(tmp_path, source, receiver)

    payload = b"".join(r.payload for r in receiver.requests if r.path == "/v1/metrics")
    scopes = {
        (each.schema_url, pair.value.string_value)
        for block in ExportMetricsServiceRequest.FromString(payload).resource_metrics
        for each in block.scope_metrics
        for pair in each.scope.attributes
        if pair.key == "region"
    }
    assert scopes == {("urn:shop", "north"), ("urn:shop", "south")}
    assert b"hunter2" not in payload
