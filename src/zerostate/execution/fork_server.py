"""Client of the fork server that creates worker processes.

Importing a worker's dependencies takes 0.15 s of CPU time. Forked workers skip that
cost and share the memory.
"""

import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import suppress
from typing import final


@final
class ForkServer:
    """A handle to the fork server process, which starts on first use.

    If the server dies, its workers die with it and the next request starts a new
    server. The kernel kills the server when the thread that started it exits.

    Args:
        nice: Increment of the workers' nice value.
    """

    def __init__(self, nice: int = 0) -> None:
        self._nice = nice
        self._process: subprocess.Popen[bytes] | None = None
        self._requests: socket.socket | None = None

    def start(self) -> socket.socket:
        """Start the server and return its request socket, without waiting for readiness."""
        self.close()
        requests, server_end = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        module = "zerostate.execution.fork_server_main"
        try:
            # The working directory is deleted, so workers cannot create files in it.
            with server_end, tempfile.TemporaryDirectory() as directory:
                self._process = subprocess.Popen(  # noqa: S603  # our own module, no shell
                    [
                        sys.executable,
                        "-I",
                        "-m",
                        module,
                        str(os.getpid()),
                        str(self._nice),
                    ],
                    stdin=server_end.fileno(),
                    stdout=subprocess.DEVNULL,
                    cwd=directory,
                    env={},
                    start_new_session=True,
                )
        except OSError:
            requests.close()
            raise
        self._requests = requests
        return requests

    def fork(self, role: str, streams: Sequence[int]) -> socket.socket:
        """Request a worker with the given standard streams; see `fork_server_main`.

        Args:
            role: ``run`` or ``compile``; see `zerostate.execution.worker`.
            streams: File descriptors, which the caller may close afterwards.

        Returns:
            The control socket, which delivers the worker's pid and later its exit status.

        Raises:
            OSError: The process cannot be created.
        """
        control, server_end = socket.socketpair()
        with server_end:
            files = [*streams, server_end.fileno()]
            try:
                self._send_request(role.encode(), files)
            except OSError:
                control.close()
                raise
        return control

    def _send_request(self, request: bytes, files: Sequence[int]) -> None:
        if self._requests is not None:
            with suppress(ConnectionError):
                socket.send_fds(self._requests, [request], files)
                return
        socket.send_fds(self.start(), [request], files)

    def close(self) -> None:
        """Kill the server and its remaining workers."""
        if self._requests is not None:
            self._requests.close()
            self._requests = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None
