"""Launchers for the servers under test, the stack and Jaeger v2, and their CPU time."""

import json
import os
import socket
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

START_TIMEOUT_S = 60.0
IDLE_S = 0.3
"""A process that uses at most one clock tick in this time is idle."""

TICK_S = 1 / os.sysconf("SC_CLK_TCK")

INGESTION_ONLY = Path(__file__).with_name("ingestion_only.py")
METERED_STACK = Path(__file__).with_name("metered_stack.py")


@dataclass(frozen=True)
class Server:
    pid: int
    otlp_http_port: int
    query_url: str
    """The base URL of the Jaeger query API."""
    directory: Path
    otlp_grpc_port: int


def cpu_s(pid: int) -> float:
    """Return the CPU seconds that a process has used."""
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[11]) + int(fields[12])) * TICK_S


def cpu_when_idle_s(pid: int) -> float:
    """Wait until a process is idle and return its CPU seconds."""
    before_s = -1.0
    while (used_s := cpu_s(pid)) > before_s + 1.5 * TICK_S:
        before_s = used_s
        time.sleep(IDLE_S)
    return used_s


@contextmanager
def running_stack(
    checkout: Path | None = None,
    /,
    directory: Path | None = None,
    *,
    entry: Path | None = None,
    **variables: str,
) -> Iterator[Server]:
    """Run a stack with additional environment variables, by default on an empty store.

    Another `checkout` runs in its own virtual environment if it has one, or else in this one.
    `entry` is a script that takes the place of the module `zerostate.stack`.
    """
    python = sys.executable
    # -P keeps the names of the benchmarks from hiding installed modules.
    program = ["-P", entry] if entry else ["-m", "zerostate.stack"]
    if checkout:
        variables |= {"PYTHONPATH": str(checkout / "src")}
        if (own := checkout / ".venv/bin/python").exists():
            python = str(own)
    with tempfile.TemporaryDirectory() as empty:
        data = directory or empty
        ports = ["--otlp-http", "0", "--otlp-grpc", "0", "--ui", "0", "--ready-json"]
        with subprocess.Popen(
            [python, *program, "--data", data, *ports],
            stdout=subprocess.PIPE,
            text=True,
            env={**os.environ, **variables},
        ) as stack:
            try:
                ready = json.loads(stack.stdout.readline())
                http, grpc = (
                    int(ready[name].rpartition(":")[2])
                    for name in ("otlp_http", "otlp_grpc")
                )
                yield Server(stack.pid, http, ready["ui"], Path(data), grpc)
            finally:
                stack.terminate()


@contextmanager
def running_jaeger(binary: str) -> Iterator[Server]:
    """Run Jaeger v2 on loopback, with in-memory storage and without self-telemetry.

    The pipeline has no batch processor, so that Jaeger too acknowledges a request only
    when its spans can be queried.
    """
    otlp, grpc, query, query_grpc = free_ports(4)
    protocols = {"http": {"endpoint": _local(otlp)}, "grpc": {"endpoint": _local(grpc)}}
    config = {
        "receivers": {"otlp": {"protocols": protocols}},
        "exporters": {"jaeger_storage_exporter": {"trace_storage": "memory"}},
        "extensions": {
            "jaeger_storage": {
                "backends": {"memory": {"memory": {"max_traces": 1_000_000}}}
            },
            "jaeger_query": {
                "storage": {"traces": "memory"},
                "http": {"endpoint": _local(query)},
                "grpc": {"endpoint": _local(query_grpc)},
            },
        },
        "service": {
            "extensions": ["jaeger_storage", "jaeger_query"],
            "pipelines": {
                "traces": {
                    "receivers": ["otlp"],
                    "exporters": ["jaeger_storage_exporter"],
                }
            },
            "telemetry": {"metrics": {"level": "none"}, "logs": {"level": "error"}},
        },
    }
    with tempfile.TemporaryDirectory() as directory:
        path, log_path = Path(directory, "config.yaml"), Path(directory, "log")
        path.write_text(json.dumps(config))
        with (
            log_path.open("w") as log,
            subprocess.Popen(
                [binary, "--config", path],
                stdout=log,
                stderr=log,
                # Jaeger traces its own queries unless the sampler is off.
                env={"OTEL_TRACES_SAMPLER": "always_off"},
            ) as jaeger,
        ):
            try:
                url = f"http://{_local(query)}"
                deadline_s = time.monotonic() + START_TIMEOUT_S
                while not _is_ready(otlp, url):
                    if jaeger.poll() is not None or time.monotonic() > deadline_s:
                        raise SystemExit(
                            f"Jaeger did not start:\n{log_path.read_text()}"
                        )
                    time.sleep(0.1)
                yield Server(jaeger.pid, otlp, url, Path(directory), grpc)
            finally:
                jaeger.kill()


def _is_ready(otlp_port: int, query_url: str) -> bool:
    with suppress(OSError):
        socket.create_connection(("127.0.0.1", otlp_port)).close()
        urllib.request.urlopen(f"{query_url}/api/v3/services", timeout=5).close()
        return True
    return False


def _local(port: int) -> str:
    return f"127.0.0.1:{port}"


def free_ports(count: int) -> list[int]:
    with ExitStack() as opened:
        return [
            opened.enter_context(socket.create_server(("127.0.0.1", 0))).getsockname()[
                1
            ]
            for _ in range(count)
        ]
