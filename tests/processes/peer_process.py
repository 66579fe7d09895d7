"""A peer subprocess that tests can start, call, freeze, kill and stop."""

import json
import os
import select
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, field
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

from kit.processes.forked import ForkedProcess
from zerostate.ids import PeerId
from zerostate.node.__main__ import main

START_TIMEOUT_S = 60.0
"""The first start also waits for the fork server to import the code."""

CALL_TIMEOUT_S = 30.0
"""Default timeout of a control request."""

END_TIMEOUT_S = 10.0
"""Timeout for a node to exit after SIGTERM; its own deadline is 5 s."""

_PAGE_BYTES = os.sysconf("SC_PAGE_SIZE")


OnProgress = Callable[[str, str], None]
"""Progress callback that receives the stage and its text."""


def ignore_progress(_stage: str, _text: str) -> None: ...


class ControlError(Exception):
    """An error response from the node."""

    def __init__(self, code: str, message: str, data: Mapping[str, Any]) -> None:
        super().__init__(f"{code}: {message}")
        self.code = code
        self.data = data


@dataclass(frozen=True)
class PeerPlan:
    """The name and configuration of a peer to start."""

    name: str
    capabilities: tuple[str, ...] = ()
    settings: Mapping[str, Any] = field(default_factory=dict)
    """Further fields of the node's configuration."""


class PeerProcess:
    """A ``python -m zerostate.node`` process. The owner must call `end`."""

    def __init__(self, plan: PeerPlan, peer_id: PeerId, directory: Path) -> None:
        self.plan = plan
        self.name = plan.name
        self.peer_id = peer_id
        self.address = ""
        self._ops_url: str | None = None
        self.directory = directory
        self._control = directory / "control.sock"
        self._process: ForkedProcess | None = None
        self._is_terminating = False
        self._resources = ExitStack()
        self.was_killed = False
        """Whether unexported spans may have been lost."""

    @property
    def log(self) -> Path:
        """The file that receives its standard error."""
        return self.directory / "log"

    @property
    def pid(self) -> int:
        return self._running().pid

    @property
    def is_running(self) -> bool:
        return self._process is not None and self._process.poll() is None

    def start(self, config: Mapping[str, Any]) -> None:
        """Start the process without waiting; see `wait_ready`."""
        self._resources.close()
        path = self.directory / "config.json"
        path.write_text(json.dumps(config))
        with self.log.open("ab") as log:
            self._process = self._resources.enter_context(
                ForkedProcess(main, "--config", str(path), stderr=log)
            )
        self._is_terminating = False

    def wait_ready(self) -> None:
        """Wait for the node's ready line."""
        out = self._running().stdout
        assert out is not None
        readable, _, _ = select.select([out], [], [], START_TIMEOUT_S)
        line = out.readline() if readable else ""
        ready = json.loads(line) if line else {}
        assert ready.get("event") == "ready", (
            f"{self.name} is not ready: {line!r}\n{self.log_tail()}"
        )
        self.address = ready["addresses"][0] if ready["addresses"] else ""
        self._ops_url = ready["ops"]

    def call(
        self, method: str, *, timeout_s: float = CALL_TIMEOUT_S, **params: object
    ) -> dict[str, Any]:
        """Call a control method on a new connection, and return its result."""
        return self.call_with_progress(method, ignore_progress, timeout_s, **params)

    def call_with_progress(
        self,
        method: str,
        on_progress: OnProgress,
        timeout_s: float = CALL_TIMEOUT_S,
        **params: object,
    ) -> dict[str, Any]:
        """Like `call`, but pass each progress update to the callback."""
        deadline_s = time.monotonic() + timeout_s
        with socket.socket(socket.AF_UNIX) as connection:
            connection.settimeout(timeout_s)
            connection.connect(str(self._control))
            request = {"id": 1, "method": method, "params": params}
            connection.sendall(json.dumps(request).encode() + b"\n")
            for line in connection.makefile("rb"):
                response = json.loads(line)
                if "progress" in response:
                    on_progress(
                        response["progress"]["stage"], response["progress"]["text"]
                    )
                    connection.settimeout(max(0.01, deadline_s - time.monotonic()))
                    continue
                if "error" in response:
                    error = response["error"]
                    raise ControlError(error["code"], error["message"], error["data"])
                return response["result"]
        raise ControlError("no_answer", f"{self.name} closed its control socket", {})

    def stats(self) -> dict[str, int]:
        """Return the node's counters."""
        return self.call("stats")

    def health(self) -> dict[str, Any]:
        """Return the body of ``/health``, which is at most half a second old.

        Status 503 is accepted: it occurs after the node was frozen or starved of CPU.
        """
        assert self._ops_url is not None, f"{self.name} has no ops_listen"
        address = self._ops_url.removeprefix("http://")
        with closing(HTTPConnection(address, timeout=CALL_TIMEOUT_S)) as ops:
            ops.request("GET", "/health")
            return json.load(ops.getresponse())

    def connected(self) -> int:
        """Return the number of connected peers."""
        peers = self.health()["peers"]
        return 0 if peers is None else peers["connected"]

    def guild_counts(self) -> dict[str, int]:
        """Return the counters of its guilds."""
        return self.health()["guilds"]["counters"]

    def rss_bytes(self) -> int:
        """Return its resident memory (proc(5), ``statm``)."""
        pages = Path(f"/proc/{self.pid}/statm").read_text().split()[1]
        return int(pages) * _PAGE_BYTES

    def freeze(self) -> None:
        """Send SIGSTOP: connections stay open, but the peer stops responding."""
        self._running().send_signal(signal.SIGSTOP)

    def thaw(self) -> None:
        """Send SIGCONT."""
        self._running().send_signal(signal.SIGCONT)

    def kill(self) -> None:
        """Send SIGKILL and reap the process."""
        self.was_killed = True
        process = self._running()
        process.kill()
        process.wait(END_TIMEOUT_S)

    def terminate(self) -> None:
        """Send SIGTERM, resuming a frozen process first; see `end`."""
        if self._process is None:
            return
        if not self.is_running and not self._is_terminating:
            self._log_unexpected_exit(self._process)
        self._is_terminating = True
        if self.is_running:
            self._process.send_signal(signal.SIGCONT)
            self._process.terminate()

    def end(self) -> None:
        """Stop the process, killing it if necessary. Idempotent."""
        process = self._process
        if process is None:
            return
        self.terminate()
        with suppress(subprocess.TimeoutExpired):
            process.wait(END_TIMEOUT_S)
        if process.poll() is None:
            process.kill()
            process.wait(END_TIMEOUT_S)
        self._resources.close()

    def log_tail(self, lines: int = 40) -> str:
        """Return the last lines of the log."""
        try:
            text = self.log.read_text(errors="replace")
        except OSError:
            return ""
        return "\n".join(text.splitlines()[-lines:])

    def _log_unexpected_exit(self, process: ForkedProcess) -> None:
        """Append an unexpected exit to the peer's log."""
        if process.returncode != -signal.SIGKILL:
            stdout = process.stdout.read() if process.stdout else ""
            with self.log.open("a") as log:
                log.write(
                    f"exited unexpectedly: {process.returncode}, stdout {stdout!r}\n"
                )

    def _running(self) -> ForkedProcess:
        assert self._process is not None, f"{self.name} was not started"
        return self._process
