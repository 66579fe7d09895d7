"""Running spans from the library to a stack process, across a restart."""

import time

import pytest

from kit.processes.stack import StackProcess
from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.running_spans import running


def wait_for_spans(stack):
    deadline_s = time.monotonic() + 30
    while not (spans := stack.get("/api/zs/running")["spans"]):
        assert time.monotonic() < deadline_s
    return [(span["service"], span["name"]) for span in spans]


@pytest.mark.parametrize("protocol", ["http/protobuf", "grpc"])
def test_open_span_is_listed_never_logged_and_survives_a_restart(
    tmp_path, monkeypatch, protocol
):
    monkeypatch.setattr(running, "FIRST_HEARTBEAT_S", 0)
    monkeypatch.setattr(running, "SCAN_INTERVAL_S", 0.02)
    with StackProcess(tmp_path) as stack:
        endpoint = stack.ready["otlp_grpc" if protocol == "grpc" else "otlp_http"]
        config = TelemetryConfig(
            service_name="shop", otlp_endpoint=endpoint, protocol=protocol
        )
        with init_tracer(config) as telemetry:
            _open = telemetry.get_tracer("tests").start_span("hang")
            assert wait_for_spans(stack) == [("shop", "hang")]
        assert stack.get("/api/zs/logs")["logs"] == []
        assert stack.get("/api/v3/services")["services"] == []
        assert stack.end() == (0, "")
    if protocol == "grpc":
        return
    with StackProcess(tmp_path) as stack:
        assert wait_for_spans(stack) == [("shop", "hang")]
