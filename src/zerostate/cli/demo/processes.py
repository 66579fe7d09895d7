"""Supervision of the demo's child processes: startup, logging and shutdown."""

import asyncio
import json
import os
import signal
from collections import deque
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final, TypeVar, final

from zerostate._base.failures import ReportedError
from zerostate.cli.demo.fork_server import ForkedProcess, ForkServer
from zerostate.cli.failures import one_line
from zerostate.errors import ProcessError

START_TIMEOUT_S: Final = 60.0
"""Timeout for a process's ready line; an early exit is detected immediately.

Imports take up to 5 s of CPU time, and a loaded machine may provide only a quarter of a
core.
"""

OVERLOAD_RATIO: Final = 4
"""Runnable processes per core from which `START_TIMEOUT_S` may be too short."""

CLIENT_GRACE_S: Final = 5.0
"""Grace period between SIGTERM and SIGKILL for peers."""

SERVER_GRACE_S: Final = 3.0
"""Grace period for servers, which are stopped after the peers."""

KILL_WAIT_S: Final = 2.0
"""Time to wait for a process to exit after SIGKILL."""

MAX_LOG_BYTES: Final = 8 << 20
"""Maximum size of a log file, since a demo may run for days. Further output is only counted."""

TAIL_LINES: Final = 12
"""Number of recent log lines to show when a process fails."""

MAX_LINE_BYTES: Final = 4096
"""Maximum length of a log line. Longer lines are split."""

_PASSPHRASE_VARIABLE: Final = "ZEROSTATE_PAYMENT_PASSPHRASE"  # noqa: S105  # a variable name; importing it from keystore is slow
_READ_BYTES: Final = 64 << 10
_DRAIN_TIMEOUT_S: Final = 1.0

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSpec:
    name: str
    """Display name, such as ``executor``."""

    program: str
    """Entry point, which one of the supervisor's fork servers has preloaded."""

    arguments: tuple[str, ...] = ()

    log_path: Path

    is_server: bool = False
    """Whether other processes depend on this process, which is therefore stopped last."""


@final
class ProcessLog:
    """Size-limited log of one process's stderr."""

    def __init__(
        self, name: str, path: Path, *, echo: Callable[[str], None] | None = None
    ) -> None:
        """Create or truncate `path`. `echo` receives each line, prefixed with `name`."""
        self._name = name
        self._echo = echo
        self._file = path.open("wb")
        self._written_bytes = 0
        self._partial_line = b""
        self._tail: deque[str] = deque(maxlen=TAIL_LINES)
        self.dropped_bytes = 0

    def feed(self, chunk: bytes) -> None:
        """Append `chunk`, which may contain arbitrary bytes."""
        accepted = chunk[: max(0, MAX_LOG_BYTES - self._written_bytes)]
        self._file.write(accepted)
        self._file.flush()
        self._written_bytes += len(accepted)
        self.dropped_bytes += len(chunk) - len(accepted)
        *lines, self._partial_line = (self._partial_line + chunk).split(b"\n")
        for line in lines:
            self._record_line(line)
        while len(self._partial_line) > MAX_LINE_BYTES:
            self._record_line(self._partial_line[:MAX_LINE_BYTES])
            self._partial_line = self._partial_line[MAX_LINE_BYTES:]

    def tail(self) -> list[str]:
        """Return the last lines, with control characters escaped."""
        unfinished = one_line(self._partial_line.decode("utf-8", "replace"))
        lines = [*self._tail, unfinished] if unfinished else list(self._tail)
        return lines[-TAIL_LINES:]

    def close(self) -> None:
        """Close the file; `tail` remains usable."""
        self._file.close()

    def _record_line(self, line: bytes) -> None:
        text = one_line(line.decode("utf-8", "replace"))
        self._tail.append(text)
        if self._echo is not None:
            self._echo(f"[{self._name}] {text}")


@final
class ManagedProcess:
    def __init__(
        self, spec: ProcessSpec, child: ForkedProcess, log: ProcessLog
    ) -> None:
        self.spec: Final = spec
        self.pid: Final = child.pid
        self.ready: Mapping[str, object] = {}
        self._child = child
        self._log = log
        self._pumps: tuple[asyncio.Task[None], ...] = (
            asyncio.create_task(self._pump_log()),
        )

    @property
    def exit_code(self) -> int | None:
        """Exit code (negative for a signal), or None while running."""
        return self._child.returncode

    def log_tail(self) -> list[str]:
        return self._log.tail()

    def signal_group(self, number: signal.Signals) -> None:
        """Send a signal to the process group, unless the pid may already have been reused."""
        if self._child.returncode is None:
            try:
                os.killpg(self.pid, number)
            except ProcessLookupError:
                return

    async def wait(self) -> int:
        return await self._child.wait()

    async def read_ready_line(self, timeout_s: float) -> None:
        """Wait for the ready line and store it in `ready`.

        Raises:
            ReportedError: The process reported a startup error.
            ProcessError: It exited, timed out or wrote an invalid line. The message
                includes its last log line. Stopping it is left to the supervisor.
        """
        name, stdout = self.spec.name, self._child.stdout
        try:
            async with asyncio.timeout(timeout_s):
                line = await stdout.readline()
        except TimeoutError:
            problem = f"{name} was not ready within {timeout_s:g} s{_overload()}"
            raise ProcessError(self._with_last_log_line(problem)) from None
        except ValueError as exc:
            raise ProcessError(f"{name} wrote an oversized ready line") from exc
        if not line:
            await self._wait_briefly()
            code = self.exit_code
            problem = f"{name} {_describe_exit(code)} before it was ready"
            raise ProcessError(self._with_last_log_line(problem))
        self.ready = _parse_ready(name, line)
        self._pumps += (asyncio.create_task(_discard(stdout)),)

    async def finish(self) -> None:
        """Drain the pipes and close the log after the process has exited."""
        _, pending = await asyncio.wait(self._pumps, timeout=_DRAIN_TIMEOUT_S)
        for pump in pending:
            pump.cancel()
        await asyncio.gather(*self._pumps, return_exceptions=True)
        self._log.close()

    async def _pump_log(self) -> None:
        while chunk := await self._child.stderr.read(_READ_BYTES):
            self._log.feed(chunk)

    async def _wait_briefly(self) -> None:
        ending = asyncio.gather(self._child.wait(), asyncio.wait(self._pumps))
        try:
            async with asyncio.timeout(_DRAIN_TIMEOUT_S):
                await ending
        except TimeoutError:
            return

    def _with_last_log_line(self, problem: str) -> str:
        lines = [line for line in self.log_tail() if line.strip()]
        return f"{problem}; last log line: {lines[-1]}" if lines else problem


@final
class Supervisor:
    """Owner of the child processes. Callers must call `stop` in a ``finally`` block."""

    def __init__(
        self, *fork_servers: ForkServer, echo: Callable[[str], None] | None = None
    ) -> None:
        """Supervise children of fork servers that outlive them, sending log lines to `echo`."""
        self._servers = {
            name: server for server in fork_servers for name in server.programs
        }
        self._echo = echo
        self._processes: list[ManagedProcess] = []
        self._stopping: list[ManagedProcess] = []
        self._killed = False

    async def start(
        self, spec: ProcessSpec, *, timeout_s: float = START_TIMEOUT_S
    ) -> ManagedProcess:
        """Start a process and wait until it is ready.

        It runs in a separate process group, so the terminal's Ctrl-C does not reach it,
        and is killed if this process dies. After an error or cancellation it may still
        be running until `stop` is called.

        Raises:
            ReportedError: The process reported a startup error.
            ProcessError: It failed to start, exited or timed out.
        """
        process = await self._spawn(spec)
        await process.read_ready_line(timeout_s)
        return process

    def failed(self) -> list[ManagedProcess]:
        """Return the processes that never became ready or exited prematurely."""
        return [
            process
            for process in self._processes
            if not process.ready or process.exit_code is not None
        ]

    async def stop_clients(self) -> None:
        """Stop all processes except servers, within `CLIENT_GRACE_S` plus a few seconds."""
        clients = [process for process in self._processes if not process.spec.is_server]
        await self._terminate(clients, CLIENT_GRACE_S)

    async def stop(self) -> None:
        """Stop all processes, servers last: SIGTERM, then SIGKILL after the grace period.

        Idempotent, and must not be cancelled. Takes at most `CLIENT_GRACE_S` +
        `SERVER_GRACE_S` plus a few seconds.
        """
        processes, self._processes = self._processes, []
        servers = [process for process in processes if process.spec.is_server]
        clients = [process for process in processes if not process.spec.is_server]
        self._stopping = processes
        await self._terminate(clients, CLIENT_GRACE_S)
        await self._terminate(servers, SERVER_GRACE_S)
        for process in processes:
            await process.finish()

    def kill_now(self) -> None:
        """Kill all processes immediately, even while `stop` is in progress."""
        self._killed = True
        for process in (*self._processes, *self._stopping):
            process.signal_group(signal.SIGKILL)

    async def _spawn(self, spec: ProcessSpec) -> ManagedProcess:
        server = self._servers[spec.program]
        log = ProcessLog(spec.name, spec.log_path, echo=self._echo)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                child = await ForkedProcess.start(server, spec.program, spec.arguments)
        except BaseException as exc:
            log.close()
            if not isinstance(exc, OSError):
                raise
            raise ProcessError(f"cannot start {spec.name}: {exc}") from exc
        process = ManagedProcess(spec, child, log)
        self._processes.append(process)
        if self._killed:
            process.signal_group(signal.SIGKILL)
        return process

    async def _terminate(self, processes: list[ManagedProcess], grace_s: float) -> None:
        for process in processes:
            process.signal_group(signal.SIGKILL if self._killed else signal.SIGTERM)
        await _wait_all(processes, grace_s)
        for process in processes:
            process.signal_group(signal.SIGKILL)
        await _wait_all(processes, KILL_WAIT_S)


@asynccontextmanager
async def all_or_first_error() -> AsyncIterator[asyncio.TaskGroup]:
    """Open a task group that raises its first exception instead of an exception group."""
    try:
        async with asyncio.TaskGroup() as group:
            yield group
    except BaseExceptionGroup as failures:
        raise _first(failures) from failures


async def concurrently(coroutines: Iterable[Coroutine[object, object, T]]) -> list[T]:
    """Run coroutines in `all_or_first_error` and return their results in order."""
    async with all_or_first_error() as group:
        tasks = [group.create_task(coroutine) for coroutine in coroutines]
    return [task.result() for task in tasks]


def child_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for child processes.

    ``OTEL_*`` variables are removed and proxies are bypassed for loopback, so that
    spans reach the demo's stack. The user's key passphrase is removed too: the demo's
    keys are throwaway keys.
    """
    inherited = {
        key: value
        for key, value in environ.items()
        if not key.startswith("OTEL_") and key != _PASSPHRASE_VARIABLE
    }
    loopback = {"no_proxy": "127.0.0.1,localhost", "NO_PROXY": "127.0.0.1,localhost"}
    return inherited | loopback


def _describe_exit(code: int | None) -> str:
    if code is None:
        return "closed its output"
    if code >= 0:
        return f"exited with code {code}"
    cause = ", perhaps for lack of memory," if code == -signal.SIGKILL else ""
    return f"was ended by signal {-code} ({signal.strsignal(-code)}){cause}"


def _overload() -> str:
    """Describe the machine's load if it can explain a slow start."""
    load, cores = os.getloadavg()[0], len(os.sched_getaffinity(0))
    if load < OVERLOAD_RATIO * cores:
        return ""
    return f"; the machine is overloaded (load average {load:.0f} on {cores} cores)"


def _parse_ready(name: str, line: bytes) -> Mapping[str, object]:
    try:
        event = json.loads(line)
    except ValueError:
        event = None
    match event:
        case {"event": "ready"}:
            return dict(event)
        case {
            "event": "failed",
            "error": {"code": str(code), "message": str(message), **rest},
        }:
            raise ReportedError(code, f"{name}: {message}", rest.get("hint"))
        case _:
            excerpt = line[:200].decode("utf-8", "replace").strip()
            raise ProcessError(f"{name}: expected a ready line, got {excerpt!r}")


async def _discard(stream: asyncio.StreamReader) -> None:
    while await stream.read(_READ_BYTES):
        pass


async def _wait_all(processes: Iterable[ManagedProcess], timeout_s: float) -> None:
    waiters = [
        asyncio.create_task(process.wait())
        for process in processes
        if process.exit_code is None
    ]
    if not waiters:
        return
    _, pending = await asyncio.wait(waiters, timeout=timeout_s)
    for waiter in pending:
        waiter.cancel()
    await asyncio.gather(*waiters, return_exceptions=True)


def _first(failures: BaseExceptionGroup[BaseException]) -> BaseException:
    first = failures.exceptions[0]
    return _first(first) if isinstance(first, BaseExceptionGroup) else first
