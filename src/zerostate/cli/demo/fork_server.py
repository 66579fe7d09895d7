"""A process that loads our code once, and forks those that are to run it.

Loading it takes a peer or the stack more than a second of a core. What is forked has it
immediately, and shares the memory that it takes.
"""

import asyncio
import ctypes
import gc
import importlib
import json
import os
import selectors
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NoReturn, Self, final

from zerostate._base.pidfd import pidfd_open
from zerostate.cli import GC_THRESHOLD
from zerostate.errors import ProcessError

MAX_REQUEST_BYTES: Final = 64 << 10
"""Longest command line of a process, in bytes."""

_PR_SET_PDEATHSIG: Final = 1
"""``prctl`` option: the signal to get when the parent dies (linux/prctl.h)."""

MAX_READY_LINE_BYTES: Final = 64 << 10
"""Longest ready line, in bytes."""


@final
class Nursery:
    """Forks processes; made by `nursery`."""

    def __init__(self, requests: socket.socket, programs: Sequence[str]) -> None:
        self.programs: Final = frozenset(programs)
        """What the processes can run."""
        self._requests = requests

    def fork(
        self, program: str, arguments: Sequence[str], *, stdout: int, stderr: int
    ) -> socket.socket:
        """Have a process forked that runs a program, in a process group of its own.

        Args:
            program: One of `programs`.
            arguments: Its command line.
            stdout: File descriptor of its standard output; may be closed afterwards.
            stderr: The same for its errors.

        Returns:
            A socket that sends a line with its id, once it is there, and one with its exit
            code (negative: the signal that ended it), once it has ended. Closing it kills the
            process and whatever is in its group; until then its id is nobody else's.

        Raises:
            OSError: The nursery has ended.
        """
        line, its_line = socket.socketpair()
        request = json.dumps([program, *arguments]).encode()
        files = [stdout, stderr, its_line.fileno()]
        try:
            socket.send_fds(self._requests, [request], files)
        except OSError:
            line.close()
            raise
        finally:
            its_line.close()
        return line


@contextmanager
def nursery(
    programs: Sequence[str],
    environ: Mapping[str, str],
    loaded_later: Iterable[str] = (),
) -> Iterator[Nursery]:
    """Give a process that loads `programs`, and forks others until the block is left.

    This process must have neither threads nor an event loop yet. What still runs at the
    end of the block is killed, and so it is when this process dies, whatever kills it.

    Args:
        programs: Each is ``module:function``, or a module with a function ``main``. It
            returns an exit code.
        environ: The environment of all processes.
        loaded_later: Modules that the programs need, but do not load when they are loaded.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    parent_pid = os.getpid()
    sys.stdout.flush()
    pid = os.fork()
    if not pid:
        ours.close()
        needed = [*(_module_of(one) for one in programs), *loaded_later]
        _end_after(partial(_live, parent_pid, theirs, needed, environ))
    theirs.close()
    try:
        yield Nursery(ours, programs)
    finally:
        ours.close()
        # It may not listen yet, but be busy loading.
        os.kill(pid, signal.SIGTERM)
        os.waitpid(pid, 0)


@final
class Child:
    """A running process; made by `start`."""

    def __init__(
        self,
        pid: int,
        stdout: asyncio.StreamReader,
        stderr: asyncio.StreamReader,
        lines: asyncio.StreamReader,
        line: asyncio.StreamWriter,
    ) -> None:
        self.pid: Final = pid
        self.stdout: Final = stdout
        self.stderr: Final = stderr
        self.returncode: int | None = None
        """Its exit code (negative: the signal that ended it); None while it runs."""
        self._ending: Final = asyncio.create_task(self._end(lines, line))

    @classmethod
    async def start(
        cls, nursery: Nursery, program: str, arguments: Sequence[str]
    ) -> Self:
        """Have a process forked, and return once it is there.

        On cancellation it is killed, even if it is not there yet.

        Raises:
            ProcessError: The nursery has ended.
            OSError: This process has no file descriptors left.
        """
        stdout, stdout_end = await _pipe()
        stderr, stderr_end = await _pipe()
        try:
            line_socket = nursery.fork(
                program, arguments, stdout=stdout_end, stderr=stderr_end
            )
        finally:
            os.close(stdout_end)
            os.close(stderr_end)
        lines, line = await asyncio.open_connection(sock=line_socket)
        try:
            pid = await lines.readline()
        except asyncio.CancelledError:
            line.close()
            raise
        if not pid:
            line.close()
            raise ProcessError("the process that starts the others has ended")
        return cls(int(pid), stdout, stderr, lines, line)

    async def wait(self) -> int:
        """Return the exit code, once there is one."""
        return await asyncio.shield(self._ending)

    async def _end(
        self, lines: asyncio.StreamReader, line: asyncio.StreamWriter
    ) -> int:
        # Without a word the nursery was killed, and its processes with it.
        code = int(await lines.readline() or -signal.SIGKILL)
        self.returncode = code
        line.close()
        return code


def _end_after(main: Callable[[], int | None]) -> NoReturn:
    """Run `main`, and end the process with its exit code."""
    code: object = 1
    try:
        code = main()
    except SystemExit as exc:
        code = exc.code
    except BaseException:  # noqa: BLE001  # the top of the process, which says it and ends
        traceback.print_exc()
    finally:
        if isinstance(code, str):
            print(code, file=sys.stderr)
            code = 1
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
        # What ran has closed what it opened. Taking the interpreter down piece by piece
        # would take each peer another 0.3 s of a core (measured on a 2-core machine).
        os._exit(code if isinstance(code, int) else 0)


def _live(
    parent_pid: int,
    requests: socket.socket,
    modules: Sequence[str],
    environ: Mapping[str, str],
) -> NoReturn:
    _begin(parent_pid)
    with Path(os.devnull).open("r+b", buffering=0) as nothing:
        os.dup2(nothing.fileno(), 0)
        os.dup2(nothing.fileno(), 1)
    os.environ.clear()
    os.environ.update(environ)
    # Whatever lies in the user's directory is not to be imported.
    if not sys.flags.safe_path and sys.path[0] in {"", str(Path.cwd())}:
        del sys.path[0]
    gc.set_threshold(GC_THRESHOLD)
    for module in modules:
        # The process that is to run it will report why it cannot.
        with suppress(Exception):
            importlib.import_module(module)
    gc.freeze()
    # From now on the end of the requests ends it, and it leaves no process behind.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _Forking(requests).serve()


def _begin(parent_pid: int) -> None:
    """Stay out of the terminal's Ctrl-C, and die with the parent.

    Also after ``kill -9`` of the parent, which leaves it no chance to clean up. A program
    may then ask for another signal: a peer takes SIGTERM instead, to end its worker and
    its connections within a deadline of its own.
    """
    os.setpgid(0, 0)
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent_pid:
        # It died before the request above was in force.
        os.kill(os.getpid(), signal.SIGKILL)


@final
class _Forking:
    """The nursery's work: forks what is requested, and reports how it ends."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._pids: set[int] = set()
        self._selector = selectors.DefaultSelector()
        self._watch(requests, self._fork)

    def serve(self) -> NoReturn:
        while True:
            # One at a time: it may close what the next one is about. Requests come last, or
            # what nobody needs any more would run beside what takes its place.
            ready = [key for key, _ in self._selector.select()]
            min(ready, key=lambda one: one.fileobj is self._requests).data()

    def _watch(self, file: socket.socket | int, act: Callable[[], None]) -> None:
        self._selector.register(file, selectors.EVENT_READ, act)

    def _fork(self) -> None:
        request, files, _, _ = socket.recv_fds(self._requests, MAX_REQUEST_BYTES, 3)
        if not request:
            for pid in list(self._pids):
                self._kill(pid)
            sys.exit()
        stdout, stderr, line_file = files
        line = socket.socket(fileno=line_file)
        own_pid = os.getpid()
        pid = os.fork()
        if not pid:
            line.close()
            self._forget()
            _end_after(partial(_run, own_pid, json.loads(request), stdout, stderr))
        self._pids.add(pid)
        os.close(stdout)
        os.close(stderr)
        with suppress(OSError):
            # It does the same, but may be late: a caller that knows its id may use the group's.
            os.setpgid(pid, pid)
        ended = pidfd_open(pid)
        self._watch(ended, partial(self._report_end, pid, ended, line))
        self._watch(line, partial(self._reap, pid, ended, line))
        _send(line, pid)

    def _forget(self) -> None:
        for key in list(self._selector.get_map().values()):
            os.close(key.fd)
        self._selector.close()

    def _report_end(self, pid: int, ended: int, line: socket.socket) -> None:
        self._selector.unregister(ended)
        end = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        if end is not None:
            exited = end.si_code == os.CLD_EXITED
            _send(line, end.si_status if exited else -end.si_status)

    def _reap(self, pid: int, ended: int, line: socket.socket) -> None:
        self._selector.unregister(line)
        line.close()
        self._kill(pid)
        with suppress(KeyError):
            self._selector.unregister(ended)
        os.close(ended)

    def _kill(self, pid: int) -> None:
        self._pids.remove(pid)
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def _send(line: socket.socket, number: int) -> None:
    # The caller may have gone.
    with suppress(ConnectionError):
        line.sendall(b"%d\n" % number)


def _run(
    parent_pid: int, command: Sequence[str], stdout: int, stderr: int
) -> int | None:
    _begin(parent_pid)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for file, number in ((stdout, 1), (stderr, 2)):
        os.dup2(file, number)
        os.close(file)
    # As a starting interpreter makes them.
    sys.stdout = open(1, "w", closefd=False)  # noqa: SIM115  # to the end
    sys.stderr = open(  # noqa: SIM115  # to the end
        2, "w", buffering=1, errors="backslashreplace", closefd=False
    )
    sys.argv = list(command)
    program = command[0]
    function = program.partition(":")[2] or "main"
    code: int | None = getattr(importlib.import_module(_module_of(program)), function)()
    return code


def _module_of(program: str) -> str:
    return program.partition(":")[0]


async def _pipe() -> tuple[asyncio.StreamReader, int]:
    """Return what reads a new pipe, and the file descriptor that writes into it."""
    ours, theirs = os.pipe()
    reader = asyncio.StreamReader(MAX_READY_LINE_BYTES)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(ours, "rb", 0)
    )
    return reader, theirs
