"""The node's end of the process that forks workers.

Loading what a worker needs takes 0.15 s of a core. What is forked has it at once, and
shares the memory that it takes.
"""

import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import final


@final
class WorkerNursery:
    """Forks workers, in a process that starts when it is first needed.

    If that process is lost, its workers end with it, and the next request starts another.
    So does the kernel end it with the thread that started it.
    """

    def __init__(self) -> None:
        self._process: subprocess.Popen[bytes] | None = None
        self._requests: socket.socket | None = None

    def start(self) -> socket.socket:
        """Start the process, and return at once what takes requests.

        Raises:
            OSError: The system has no room for a process.
        """
        self.close()
        requests, its_requests = socket.socketpair(
            socket.AF_UNIX, socket.SOCK_SEQPACKET
        )
        module = "zerostate.execution.fork_server_main"
        try:
            # In a directory that is gone no worker can make a file.
            with its_requests, tempfile.TemporaryDirectory() as directory:
                self._process = subprocess.Popen(  # noqa: S603  # our own module, no shell
                    [sys.executable, "-I", "-m", module, str(os.getpid())],
                    stdin=its_requests.fileno(),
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
        """Ask for a worker with these standard streams; see `nursery_process`.

        Args:
            role: ``run`` or ``compile``; see `zerostate.execution.worker`.
            streams: File descriptors; may be closed afterwards.

        Returns:
            The line on which its id comes, once it is there, and its end.

        Raises:
            OSError: The system has no room for a process.
        """
        line, its_line = socket.socketpair()
        with its_line:
            files = [*streams, its_line.fileno()]
            try:
                self._ask(role.encode(), files)
            except OSError:
                line.close()
                raise
        return line

    def _ask(self, request: bytes, files: Sequence[int]) -> None:
        if self._requests is not None:
            with suppress(ConnectionError):
                socket.send_fds(self._requests, [request], files)
                return
        socket.send_fds(self.start(), [request], files)

    def close(self) -> None:
        """End the process, and the workers that are left."""
        if self._requests is not None:
            self._requests.close()
            self._requests = None
        if self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None


_shared: WorkerNursery | None = None


def share_nursery() -> None:
    """Let all runners of this process, and of those that it forks, have one nursery.

    It starts now, and ends with this thread.
    """
    global _shared  # noqa: PLW0603  # what forked processes find
    _shared = WorkerNursery()
    _shared.start()


@contextmanager
def worker_nursery() -> Iterator[WorkerNursery]:
    """Give the shared nursery, or one that ends with the block if there is none."""
    if _shared is not None:
        yield _shared
        return
    nursery = WorkerNursery()
    try:
        yield nursery
    finally:
        nursery.close()
