"""Background processes that can be stopped and started again."""

import os
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from benchmarks.accuracy.real_applications.application import HOST

START_TIMEOUT_S = 180
STOP_TIMEOUT_S = 10
POLL_S = 0.25


class Process:
    """A command in a dedicated process group. `options` are those of `Popen`."""

    def __init__(
        self,
        command: Sequence[str | Path],
        log_path: Path,
        *,
        is_ready: Callable[[], bool] = lambda: True,
        stop_signal: int = signal.SIGTERM,
        **options: object,
    ) -> None:
        self._command = command
        self._log_path = log_path
        self._is_ready = is_ready
        self._stop_signal = stop_signal
        self._options = options
        self._child: subprocess.Popen | None = None
        self._lock = threading.Lock()

    def start(self) -> None:
        self._spawn()
        deadline_s = time.monotonic() + START_TIMEOUT_S
        while not self._is_ready():
            if self._child.poll() is not None or time.monotonic() > deadline_s:
                self.stop()
                raise SystemExit(f"A process did not start. See {self._log_path}.")
            time.sleep(POLL_S)

    def signal_group(self, number: int) -> None:
        with suppress(ProcessLookupError):
            os.killpg(self._child.pid, number)

    def restart_if_crashed(self) -> None:
        with self._lock:
            if self._child and self._child.poll() is not None:
                self._spawn()

    def stop(self) -> None:
        with self._lock:
            if self._child is None:
                return
            self._child.send_signal(self._stop_signal)
            with suppress(subprocess.TimeoutExpired):
                self._child.wait(STOP_TIMEOUT_S)
            self.signal_group(signal.SIGKILL)
            self._child.wait()
            self._child = None

    def _spawn(self) -> None:
        with self._log_path.open("a") as log:
            self._child = subprocess.Popen(
                self._command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                process_group=0,
                **self._options,
            )


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0
