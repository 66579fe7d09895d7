"""CPU cost of returning spans to the requester, per small task.

    python -m benchmarks.network.returned_spans [TASKS]

Runs two networks of a requester and an executor as real processes. In one, both peers export
to a shared receiver; in the other, the executor returns its spans and only the requester
exports. Paid tasks alternate between the networks, far enough apart that each needs its own
``task_spans`` message. The CPU time covers both peers and the worker. Takes about a minute.
"""

import json
import signal
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from zerostate.execution.examples import sha256_module
from zerostate.node.storage.data_dir import SOCKET_NAME

TARGET_RATIO = 1.10
TASKS = 40
WARM_UP_TASKS = 2

PAUSE_S = 0.35
"""Pause after each task. Two of them exceed the interval at which spans are batched."""

TIMEOUT_S = 60


class Network:
    def __init__(self, stack: ExitStack, directory: Path, port: int, *, returns: bool):
        self._stack = stack
        self._directory = directory
        self._port = port
        self._pids: list[int] = []
        directory.mkdir()
        (directory / "module.wasm").write_bytes(sha256_module())
        ready = self._start("executor", capabilities=["wasm"], export_spans=not returns)
        self._start("requester", bootstrap=ready["addresses"], collect_spans=returns)

    def _start(self, name: str, **settings: object) -> dict:
        path = self._directory / f"{name}.json"
        settings |= {
            "service_name": name,
            "data_dir": str(self._directory / name),
            "otlp_endpoint": f"http://127.0.0.1:{self._port}",
        }
        path.write_text(json.dumps(settings))
        command = Path(sys.executable).parent / "zerostate"
        process = start(self._stack, command, "node", "run", "--config", path, "--json")
        self._pids.append(process.pid)
        return json.loads(process.stdout.readline())

    def call(self, peer: str, method: str, **params: object) -> dict:
        """Call the control socket directly: the CLI would take longer than the task."""
        with socket.socket(socket.AF_UNIX) as control:
            control.settimeout(TIMEOUT_S)
            control.connect(str(self._directory / peer / SOCKET_NAME))
            request = {"id": 1, "method": method, "params": params}
            control.sendall(json.dumps(request).encode() + b"\n")
            with control.makefile() as lines:
                for response in map(json.loads, lines):
                    if "error" in response:
                        sys.exit(f"{method} failed: {response['error']}")
                    if "result" in response:
                        return response["result"]
        sys.exit(f"{peer} closed the control socket")

    def run_task(self) -> None:
        module = str(self._directory / "module.wasm")
        self.call(
            "requester", "submit", module_path=module, input_path=__file__, members=1
        )
        time.sleep(PAUSE_S)

    def cpu_s(self) -> float:
        for peer in ("executor", "requester"):
            self.call(peer, "flush")
        return sum(map(tree_cpu_s, self._pids))


def tree_cpu_s(pid: int) -> float:
    """Return the CPU time of a process and its descendants, from their CPU-time clocks."""
    children = [
        int(child)
        for thread in Path(f"/proc/{pid}/task").iterdir()
        if (path := thread / "children").exists()
        for child in path.read_text().split()
    ]
    # The clock id that clock_getcpuclockid(3) returns on Linux.
    return time.clock_gettime(~pid << 3 | 2) + sum(map(tree_cpu_s, children))


def start(stack: ExitStack, *command: object) -> subprocess.Popen:
    process = stack.enter_context(
        subprocess.Popen(
            list(map(str, command)), stdout=subprocess.PIPE, stderr=subprocess.DEVNULL
        )
    )
    stack.callback(process.send_signal, signal.SIGTERM)
    return process


def main() -> None:
    tasks = int(sys.argv[1]) if len(sys.argv) > 1 else TASKS
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        sink = start(stack, sys.executable, "-m", "benchmarks.support.otlp_sink")
        port = int(sink.stdout.readline())
        shared = Network(stack, directory / "shared", port, returns=False)
        returned = Network(stack, directory / "returned", port, returns=True)
        networks = (shared, returned)
        for network in networks * WARM_UP_TASKS:
            network.run_task()
        before_s = [network.cpu_s() for network in networks]
        for network in networks * tasks:
            network.run_task()
        shared_ms, returned_ms = (
            (network.cpu_s() - start_s) / tasks * 1000
            for network, start_s in zip(networks, before_s, strict=True)
        )
        accepted = returned.call("requester", "stats")["spans.accepted"]
    print(f"shared stack    {shared_ms:6.1f} ms of CPU per task")
    print(f"returned spans  {returned_ms:6.1f} ms of CPU per task")
    print(f"{accepted / (tasks + WARM_UP_TASKS):.0f} spans returned per task")
    print(f"ratio {returned_ms / shared_ms:.3f}; target: at most {TARGET_RATIO}")


if __name__ == "__main__":
    main()
