"""Number of source files that one paid task executes, as a measure of code complexity.

    python -m benchmarks.network.task_files [--list]

Runs a requester and an executor as real processes, submits a task through the CLI, and
counts
the files in which either peer calls a function between submission and payment. Background
work that cannot be disabled is counted too, so the result varies slightly. Takes about
20 s.
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections import Counter
from contextlib import ExitStack
from pathlib import Path
from types import FrameType
from typing import Self

import zerostate.cli
from zerostate.execution.examples import sha256_module

SOURCES = Path(zerostate.__file__).parent
TARGET = 115
"""Target for the maximum number of files."""

TIMEOUT_S = 60
"""Timeout for a peer or a command, in seconds."""


def main() -> None:
    """Print the number of files in each package, and with --list their names."""
    visited: set[str] = set()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        executor = stack.enter_context(Peer(directory / "executor", ["wasm"]))
        address = executor.ready["addresses"][0]
        requester = stack.enter_context(Peer(directory / "requester", [], address))
        peers = (executor, requester)
        module = directory / "sha256.wasm"
        module.write_bytes(sha256_module())
        submit = ["task", "submit", module, "--input", __file__, "--json"]
        submit += ["--node", requester.directory]
        # The first task also opens the channel and the connections.
        run_command(submit)
        for peer in peers:
            peer.reset()
        report = json.loads(run_command(submit))
        if not report["payment"]["verified"]:
            sys.exit(f"the task was not paid: {report}")
        for peer in peers:
            visited |= peer.visited()
    show(visited)


def show(visited: set[str]) -> None:
    packages = Counter(name.partition("/")[0] for name in visited)
    for package, files in packages.most_common():
        print(f"{files:>5} {package}")
    print(f"{len(visited):>5} total; target: at most {TARGET}")
    if "--list" in sys.argv:
        print("\n".join(sorted(visited)))


def run_command(arguments: list[object]) -> str:
    """Run the `zerostate` command and return what it prints."""
    command = [Path(sys.executable).with_name("zerostate"), *arguments]
    return subprocess.run(
        command, check=True, stdout=subprocess.PIPE, text=True, timeout=TIMEOUT_S
    ).stdout


class Peer:
    """A node process that records which source files it executes."""

    def __init__(
        self, directory: Path, capabilities: list[str], *bootstrap: str
    ) -> None:
        directory.mkdir()
        self.directory = directory / "data"
        self._record = directory / "passed.json"
        settings = {
            "service_name": directory.name,
            "data_dir": str(self.directory),
            "capabilities": capabilities,
            "bootstrap": bootstrap,
            "tracing": False,
            "dht": False,
            "health_interval_s": 0,
            "die_with_parent": True,
        }
        config = directory / "node.json"
        config.write_text(json.dumps(settings))
        self._process = subprocess.Popen(
            [sys.executable, "-m", __spec__.name, "--peer", self._record, config],
            env=os.environ | {"ZEROSTATE_COMPILED": "0"},
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            text=True,
        )
        self.ready = json.loads(self._read())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self._process.terminate()
        self._process.communicate(timeout=TIMEOUT_S)

    def reset(self) -> None:
        self._process.send_signal(signal.SIGUSR1)

    def visited(self) -> set[str]:
        """Return the files executed since `reset`."""
        self._process.send_signal(signal.SIGUSR2)
        self._read()
        return set(json.loads(self._record.read_text()))

    def _read(self) -> str:
        line = self._process.stdout.readline()
        if not line:
            sys.exit(f"{self.directory.parent.name} exited unexpectedly")
        return line


def run_peer(record: Path, config: str) -> None:
    """Run a node under a profiler that records source files; the child's entry point."""
    called: set[str] = set()

    def count(frame: FrameType, event: str, _argument: object) -> None:
        if event == "call" and frame.f_code.co_name != "<module>":
            called.add(frame.f_code.co_filename)

    def write(*_signal: object) -> None:
        paths = [Path(name) for name in list(called)]
        package_paths = [path for path in paths if path.is_relative_to(SOURCES)]
        names = [str(path.relative_to(SOURCES)) for path in package_paths]
        record.write_text(json.dumps(names))
        print("written", flush=True)

    signal.signal(signal.SIGUSR1, lambda *_: called.clear())
    signal.signal(signal.SIGUSR2, write)
    threading.setprofile(count)
    sys.setprofile(count)
    sys.argv = ["zerostate", "node", "run", "--config", config, "--json"]
    zerostate.cli.entry_point()


if __name__ == "__main__":
    if sys.argv[1:2] == ["--peer"]:
        run_peer(Path(sys.argv[2]), sys.argv[3])
    else:
        main()
