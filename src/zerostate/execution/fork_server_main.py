"""The process that loads what workers need, once, and forks them.

``python -I -m zerostate.execution.fork_server_main PARENT_PID``, with a socket as standard
input. Each request is the role of a worker; with it come the worker's standard streams and
a line, on which this process writes the worker's id. When the other end of the line is shut
down, the worker is killed, and the line says how it ended: exit code and CPU time in ns.

No stranger's code ever runs here, and nothing of a task arrives: a worker finds nothing of
others in the memory that it begins with.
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

from zerostate.execution._wasmtime.warm_up import prepare
from zerostate.execution.confinement import die_with_parent
from zerostate.execution.worker import work
from zerostate.units import NS_PER_S

MAX_REQUEST_BYTES: Final = 64
"""Longest request, in bytes: the name of a role."""

STREAMS: Final = 3
"""Standard streams of a worker."""

_MAX_DESCRIPTORS: Final = 1 << 20
"""More file descriptors than Linux gives a process, unless an administrator allows it."""


def main() -> None:
    """Load everything, and fork workers until nobody can ask for one any more."""
    die_with_parent(int(sys.argv[1]))
    artefact = prepare()
    # Looking for garbage here would copy what the workers share.
    gc.freeze()
    nursery_pid = os.getpid()
    role = _Forking(socket.socket(fileno=0)).next_role()
    work(role, parent_pid=nursery_pid, artefact=artefact)


@final
class _Forking:
    """Forks workers, ends them, and tells how they ended."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._acts: dict[int, Callable[[], None]] = {}
        # Unlike other ways to wait, this one has no file that workers would inherit.
        self._events = select.poll()
        self._events.register(requests, select.POLLIN)

    def next_role(self) -> str:
        """Serve; return in each worker, with its role."""
        while True:
            for file, _ in self._events.poll():
                if act := self._acts.pop(file, None):
                    self._events.unregister(file)
                    act()
                elif role := self._fork():
                    return role

    def _when_readable(self, file: int, act: Callable[[], None]) -> None:
        self._acts[file] = act
        self._events.register(file, select.POLLIN)

    def _fork(self) -> str | None:
        request, files, _, _ = socket.recv_fds(
            self._requests, MAX_REQUEST_BYTES, STREAMS + 1
        )
        if not request:
            # The kernel ends the workers with this process.
            sys.exit()
        *streams, line = files
        try:
            pid = os.fork()
        except OSError:
            # Whoever asked learns it from the end of the line.
            os.close(line)
        else:
            if not pid:
                self._requests.detach()
                for number, stream in enumerate(streams):
                    os.dup2(stream, number)
                os.closerange(STREAMS, _MAX_DESCRIPTORS)
                return request.decode()
            self._when_readable(line, partial(self._kill, pid, line))
            _tell(line, pid)
        for stream in streams:
            os.close(stream)
        return None

    def _kill(self, pid: int, line: int) -> None:
        for kill in (os.killpg, os.kill):
            # It may not have a group of its own yet, in which nobody else can be then.
            with suppress(ProcessLookupError):
                kill(pid, signal.SIGKILL)
        ended = os.pidfd_open(pid)
        self._when_readable(ended, partial(self._reap, pid, ended, line))

    def _reap(self, pid: int, ended: int, line: int) -> None:
        os.close(ended)
        _, status, used = os.wait4(pid, 0)
        cpu_s = used.ru_utime + used.ru_stime
        _tell(line, os.waitstatus_to_exitcode(status), round(cpu_s * NS_PER_S))
        os.close(line)


def _tell(line: int, *numbers: int) -> None:
    # Nobody may want to know any more.
    with suppress(ConnectionError):
        os.write(line, " ".join(map(str, numbers)).encode())


if __name__ == "__main__":
    main()
