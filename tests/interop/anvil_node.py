"""Anvil, Foundry's Ethereum node, as an independent chain implementation."""

import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

from interop.npm_packages import install_locked
from kit.processes.held_ports import held_ports
from kit.processes.requirements import cannot_run

FOLDER: Final = Path(__file__).with_name("anvil")
PROGRAM: Final = FOLDER / "node_modules/@foundry-rs/anvil-linux-amd64/bin/anvil"

START_TIMEOUT_S: Final = 20


def anvil_program() -> Path:
    """Return the path of the pinned anvil, installing it with npm if necessary."""
    install_locked(FOLDER)
    if not PROGRAM.exists():
        cannot_run("node", "npm ci did not install anvil")
    return PROGRAM


@contextmanager
def running_anvil(program: Path, *arguments: str) -> Iterator[str]:
    """Run anvil on a free port; yield its URL."""
    with held_ports(1) as [port]:
        process = subprocess.Popen(
            [program, "--port", str(port), "--accounts", "1", *arguments],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            _wait_for(port, process)
            yield f"http://127.0.0.1:{port}"
        finally:
            process.kill()
            process.wait(10)


def _wait_for(port: int, process: subprocess.Popen) -> None:
    deadline = time.monotonic() + START_TIMEOUT_S
    while time.monotonic() < deadline and process.poll() is None:
        try:
            socket.create_connection(("127.0.0.1", port), timeout=1).close()
        except OSError:
            time.sleep(0.02)
        else:
            return
    pytest.fail("anvil did not start")
