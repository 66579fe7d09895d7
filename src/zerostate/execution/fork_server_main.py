"""The fork server: preloads the workers' dependencies and forks workers on request.

Run as ``python -I -m zerostate.execution.fork_server_main PARENT_PID NICE`` with a socket as
standard input. Each request names a role and passes the worker's standard streams and a
control socket, to which the server writes the worker's pid. When the client shuts down
the control socket, the server kills the worker and writes its exit code and CPU time in
nanoseconds.

The server never runs untrusted code or receives task data, so a new worker inherits
nothing from other tasks.
"""

import gc
import os
import select
import signal
import socket
import sys
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Final, final

from zerostate._base.pidfd import pidfd_open
from zerostate.execution._wasmtime.warm_up import prepare
from zerostate.execution.confinement import die_with_parent
from zerostate.execution.priority import lower_session_priority
from zerostate.execution.worker import work
from zerostate.units import NS_PER_S

MAX_REQUEST_BYTES: Final = 64

STREAMS: Final = 3

_MAX_DESCRIPTORS: Final = 1 << 20
"""Upper bound on file descriptor numbers under the default Linux limit."""


def main() -> None:
    """Preload the engine, then fork workers until the request socket is closed."""
    die_with_parent(int(sys.argv[1]))
    artefact = prepare()
    if nice := int(sys.argv[2]):
        lower_session_priority(nice)
    # Garbage collection would touch shared pages and defeat copy-on-write.
    gc.freeze()
    server_pid = os.getpid()
    role = _ForkLoop(socket.socket(fileno=0)).next_role()
    if nice:
        os.setpgid(0, 0)  # a new session would have an autogroup of normal priority
    else:
        os.setsid()
    work(role, parent_pid=server_pid, artefact=artefact)


@final
class _ForkLoop:
    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._callbacks: dict[int, Callable[[], None]] = {}
        # Unlike epoll, poll has no descriptor that workers would inherit.
        self._poller = select.poll()
        self._poller.register(requests, select.POLLIN)

    def next_role(self) -> str:
        """Serve fork requests. Returns the worker's role, only in a forked child."""
        while True:
            for fd, _ in self._poller.poll():
                if callback := self._callbacks.pop(fd, None):
                    self._poller.unregister(fd)
                    callback()
                elif role := self._fork():
                    return role

    def _when_readable(self, fd: int, callback: Callable[[], None]) -> None:
        self._callbacks[fd] = callback
        self._poller.register(fd, select.POLLIN)

    def _fork(self) -> str | None:
        request, fds, _, _ = socket.recv_fds(
            self._requests, MAX_REQUEST_BYTES, STREAMS + 1
        )
        if not request:
            # The kernel kills the workers when this process exits.
            sys.exit()
        *streams, control_fd = fds
        try:
            pid = os.fork()
        except OSError:
            # The client sees EOF on the control socket.
            os.close(control_fd)
        else:
            if not pid:
                self._requests.detach()
                for number, stream in enumerate(streams):
                    os.dup2(stream, number)
                os.closerange(STREAMS, _MAX_DESCRIPTORS)
                return request.decode()
            self._when_readable(control_fd, partial(self._kill, pid, control_fd))
            _report(control_fd, pid)
        for stream in streams:
            os.close(stream)
        return None

    def _kill(self, pid: int, control_fd: int) -> None:
        for kill in (os.killpg, os.kill):
            # The worker may not have created its process group yet; it has no children
            # then.
            with suppress(ProcessLookupError):
                kill(pid, signal.SIGKILL)
        pidfd = pidfd_open(pid)
        self._when_readable(pidfd, partial(self._reap, pid, pidfd, control_fd))

    def _reap(self, pid: int, pidfd: int, control_fd: int) -> None:
        os.close(pidfd)
        _, status, rusage = os.wait4(pid, 0)
        cpu_s = rusage.ru_utime + rusage.ru_stime
        _report(control_fd, os.waitstatus_to_exitcode(status), round(cpu_s * NS_PER_S))
        os.close(control_fd)


def _report(control_fd: int, *numbers: int) -> None:
    # The client may have disconnected.
    with suppress(ConnectionError):
        os.write(control_fd, " ".join(map(str, numbers)).encode())


if __name__ == "__main__":
    main()
