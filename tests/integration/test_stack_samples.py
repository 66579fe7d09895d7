"""Stack samples from the library to a stack process."""

import threading
import time

from kit.processes.stack import StackProcess
from zerostate.cli.run.launcher import find_receiver
from zerostate.telemetry import TelemetryConfig, init_tracer
from zerostate.telemetry.running_spans import running


def test_stack_shows_the_line_of_a_running_and_of_a_finished_span(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(running, "FIRST_HEARTBEAT_S", 0)
    monkeypatch.setattr(running, "SCAN_INTERVAL_S", 0.02)
    monkeypatch.setattr(running, "INTERVAL_S", 0)
    released = threading.Event()

    def hang(tracer):
        with tracer.start_as_current_span("hang"):
            released.wait(timeout=60), "password=hunter2hunter2"

    with StackProcess(tmp_path) as stack:
        config = TelemetryConfig(
            service_name="shop",
            otlp_endpoint=find_receiver(stack.ready["ui"]),
            stack_sampling=True,
        )
        with init_tracer(config) as telemetry:
            thread = threading.Thread(target=hang, args=[telemetry.get_tracer("tests")])
            thread.start()
            deadline_s = time.monotonic() + 30
            span = {}
            while "location" not in span:
                assert time.monotonic() < deadline_s
                span = next(iter(stack.get("/api/zs/running")["spans"]), {})
            path = f"/api/zs/traces/{span['traceId']}/spans/{span['spanId']}/profile"
            [position] = stack.get(path)["position"]
            released.set()
            thread.join()
        finished = stack.get(path)
        scopes = stack.get("/tempo/api/v2/search/tags")["scopes"]

    assert span["location"].endswith(f":{position['line']} in {hang.__qualname__}")
    assert position["source"].startswith("released.wait(")
    assert finished["position"] == []
    assert finished["lines"][0]["line"] == position["line"]
    assert finished["flameGraph"][0]["function"] == hang.__qualname__
    assert "hunter2" not in repr((position, finished))
    names = [name for scope in scopes for name in scope["tags"]]
    assert "service.name" in names
    assert not [name for name in names if "profile" in name]
