"""Fork server that imports modules once and forks the demo's processes.

Importing a peer or the stack takes over a second of CPU time. Forked children skip that
cost and share the imported modules' memory.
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
"""Maximum size of a child's serialised command line."""

_PR_SET_PDEATHSIG: Final = 1
"""``prctl`` option that sets the parent-death signal (linux/prctl.h)."""

MAX_READY_LINE_BYTES: Final = 64 << 10


@final
class ForkServer:
    """Client handle of a fork server; see `run_fork_server`."""

    def __init__(self, requests: socket.socket, programs: Sequence[str]) -> None:
        self.programs: Final = frozenset(programs)
        self._requests = requests

    def fork(
        self, program: str, arguments: Sequence[str], *, stdout: int, stderr: int
    ) -> socket.socket:
        """Fork a child that runs one of `programs` in a new process group.

        The descriptors `stdout` and `stderr` may be closed after the call.

        Returns:
            A status socket that delivers two lines: the pid, and later the exit code
            (negative for a signal). Closing the socket kills the child's process group.
            The pid is not reused until then.

        Raises:
            OSError: The fork server has exited.
        """
        status, server_end = socket.socketpair()
        request = json.dumps([program, *arguments]).encode()
        fds = [stdout, stderr, server_end.fileno()]
        try:
            socket.send_fds(self._requests, [request], fds)
        except OSError:
            status.close()
            raise
        finally:
            server_end.close()
        return status


@contextmanager
def run_fork_server(
    programs: Sequence[str],
    environ: Mapping[str, str],
    lazy_imports: Iterable[str] = (),
) -> Iterator[ForkServer]:
    """Run a fork server that preloads `programs` and `lazy_imports` during the block.

    Call this before starting any thread or event loop. Remaining children are killed
    when the block exits or this process dies. Each program is ``module:function``, or
    ``module`` as shorthand for ``module:main``, and returns an exit code.
    """
    ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    parent_pid = os.getpid()
    sys.stdout.flush()
    pid = os.fork()
    if not pid:
        ours.close()
        modules = [*(_module_of(program) for program in programs), *lazy_imports]
        _run_and_exit(partial(_server_main, parent_pid, theirs, modules, environ))
    theirs.close()
    try:
        yield ForkServer(ours, programs)
    finally:
        ours.close()
        # The server may still be importing and would not notice the closed socket.
        os.kill(pid, signal.SIGTERM)
        os.waitpid(pid, 0)


@final
class ForkedProcess:
    """Handle of a forked child process; see `start`."""

    def __init__(
        self,
        pid: int,
        stdout: asyncio.StreamReader,
        stderr: asyncio.StreamReader,
        status_reader: asyncio.StreamReader,
        status_writer: asyncio.StreamWriter,
    ) -> None:
        self.pid: Final = pid
        self.stdout: Final = stdout
        self.stderr: Final = stderr
        self.returncode: int | None = None
        """Exit code (negative for a signal), or None while running."""
        self._exit_task: Final = asyncio.create_task(
            self._read_exit_code(status_reader, status_writer)
        )

    @classmethod
    async def start(
        cls, server: ForkServer, program: str, arguments: Sequence[str]
    ) -> Self:
        """Fork a child and wait for its pid.

        On cancellation the child is killed, even if it has not been forked yet.

        Raises:
            ProcessError: The fork server has exited.
            OSError: File descriptors are exhausted.
        """
        stdout, stdout_end = await _pipe()
        stderr, stderr_end = await _pipe()
        try:
            status_socket = server.fork(
                program, arguments, stdout=stdout_end, stderr=stderr_end
            )
        finally:
            os.close(stdout_end)
            os.close(stderr_end)
        status_reader, status_writer = await asyncio.open_connection(sock=status_socket)
        try:
            pid = await status_reader.readline()
        except asyncio.CancelledError:
            status_writer.close()
            raise
        if not pid:
            status_writer.close()
            raise ProcessError("the fork server exited unexpectedly")
        return cls(int(pid), stdout, stderr, status_reader, status_writer)

    async def wait(self) -> int:
        return await asyncio.shield(self._exit_task)

    async def _read_exit_code(
        self, status_reader: asyncio.StreamReader, status_writer: asyncio.StreamWriter
    ) -> int:
        # EOF means that the fork server was killed, and its children with it.
        code = int(await status_reader.readline() or -signal.SIGKILL)
        self.returncode = code
        status_writer.close()
        return code


def _run_and_exit(main: Callable[[], int | None]) -> NoReturn:
    code: object = 1
    try:
        code = main()
    except SystemExit as exc:
        code = exc.code
    except BaseException:  # noqa: BLE001  # top-level handler
        traceback.print_exc()
    finally:
        if isinstance(code, str):
            print(code, file=sys.stderr)
            code = 1
        with suppress(OSError):
            sys.stdout.flush()
            sys.stderr.flush()
        # The program has already released its resources. Interpreter finalisation would
        # cost each peer another 0.3 s of CPU time (measured on 2 cores).
        os._exit(code if isinstance(code, int) else 0)


def _server_main(
    parent_pid: int,
    requests: socket.socket,
    modules: Sequence[str],
    environ: Mapping[str, str],
) -> NoReturn:
    _bind_to_parent(parent_pid)
    with Path(os.devnull).open("r+b", buffering=0) as devnull:
        os.dup2(devnull.fileno(), 0)
        os.dup2(devnull.fileno(), 1)
    os.environ.clear()
    os.environ.update(environ)
    # Do not import from the user's working directory.
    if not sys.flags.safe_path and sys.path[0] in {"", str(Path.cwd())}:
        del sys.path[0]
    gc.set_threshold(GC_THRESHOLD)
    for module in modules:
        # The child that runs the program reports any import error.
        with suppress(Exception):
            importlib.import_module(module)
    gc.freeze()
    # From here on, exit only on EOF of the request socket, after killing all children.
    signal.signal(signal.SIGTERM, signal.SIG_IGN)
    _ServerLoop(requests).serve()


def _bind_to_parent(parent_pid: int) -> None:
    """Leave the terminal's process group, and request SIGKILL when the parent dies.

    This also covers ``kill -9`` of the parent. A program may change the signal later:
    peers use SIGTERM so that they can shut down their worker and connections.
    """
    os.setpgid(0, 0)
    ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    if os.getppid() != parent_pid:
        # The parent died before prctl took effect.
        os.kill(os.getpid(), signal.SIGKILL)


@final
class _ServerLoop:
    """Server loop that forks children on request and reports their exit codes."""

    def __init__(self, requests: socket.socket) -> None:
        self._requests = requests
        self._pids: set[int] = set()
        self._selector = selectors.DefaultSelector()
        self._watch(requests, self._fork)

    def serve(self) -> NoReturn:
        while True:
            # Handle one event per poll, because a handler may close another ready file.
            # Handle fork requests last, so that a child is killed before its
            # replacement starts.
            ready = [key for key, _ in self._selector.select()]
            min(ready, key=lambda key: key.fileobj is self._requests).data()

    def _watch(self, file: socket.socket | int, callback: Callable[[], None]) -> None:
        self._selector.register(file, selectors.EVENT_READ, callback)

    def _fork(self) -> None:
        request, fds, _, _ = socket.recv_fds(self._requests, MAX_REQUEST_BYTES, 3)
        if not request:
            for pid in list(self._pids):
                self._kill(pid)
            sys.exit()
        stdout, stderr, status_fd = fds
        status = socket.socket(fileno=status_fd)
        own_pid = os.getpid()
        pid = os.fork()
        if not pid:
            status.close()
            self._close_inherited()
            _run_and_exit(partial(_run, own_pid, json.loads(request), stdout, stderr))
        self._pids.add(pid)
        os.close(stdout)
        os.close(stderr)
        with suppress(OSError):
            # The child does this too, but the group must exist before the caller gets
            # the pid.
            os.setpgid(pid, pid)
        pidfd = pidfd_open(pid)
        self._watch(pidfd, partial(self._report_exit, pid, pidfd, status))
        self._watch(status, partial(self._reap, pid, pidfd, status))
        _send(status, pid)

    def _close_inherited(self) -> None:
        for key in list(self._selector.get_map().values()):
            os.close(key.fd)
        self._selector.close()

    def _report_exit(self, pid: int, pidfd: int, status: socket.socket) -> None:
        self._selector.unregister(pidfd)
        info = os.waitid(os.P_PID, pid, os.WEXITED | os.WNOWAIT)
        if info is not None:
            exited = info.si_code == os.CLD_EXITED
            _send(status, info.si_status if exited else -info.si_status)

    def _reap(self, pid: int, pidfd: int, status: socket.socket) -> None:
        self._selector.unregister(status)
        status.close()
        self._kill(pid)
        with suppress(KeyError):
            self._selector.unregister(pidfd)
        os.close(pidfd)

    def _kill(self, pid: int) -> None:
        self._pids.remove(pid)
        with suppress(ProcessLookupError):
            os.killpg(pid, signal.SIGKILL)
        os.waitpid(pid, 0)


def _send(status: socket.socket, number: int) -> None:
    # The client may have disconnected.
    with suppress(ConnectionError):
        status.sendall(b"%d\n" % number)


def _run(
    parent_pid: int, command: Sequence[str], stdout: int, stderr: int
) -> int | None:
    _bind_to_parent(parent_pid)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    for file, number in ((stdout, 1), (stderr, 2)):
        os.dup2(file, number)
        os.close(file)
    # Recreate the standard streams as a fresh interpreter would.
    sys.stdout = open(1, "w", closefd=False)  # noqa: SIM115  # open until exit
    sys.stderr = open(  # noqa: SIM115  # open until exit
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
    """Create a pipe and return its reader and its write descriptor."""
    ours, theirs = os.pipe()
    reader = asyncio.StreamReader(MAX_READY_LINE_BYTES)
    await asyncio.get_running_loop().connect_read_pipe(
        lambda: asyncio.StreamReaderProtocol(reader), os.fdopen(ours, "rb", 0)
    )
    return reader, theirs
