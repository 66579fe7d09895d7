"""Real child processes: started together, watched, and ended in every case."""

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

from zerostate.cli.demo.fork_server import Child, Nursery
from zerostate.cli.failures import ReportedError, one_line
from zerostate.errors import ProcessError

START_TIMEOUT_S: Final = 60.0
"""Longest wait for a process's ready line, in seconds. Loading our code takes 5 s
of a core; a machine with other work may give it a quarter of one. A process
that ends before it is ready is noticed immediately."""

CLIENT_GRACE_S: Final = 5.0
"""How long a process may drain after SIGTERM, in seconds, before it is killed."""

SERVER_GRACE_S: Final = 3.0
"""The same for a process that serves the others and is stopped after them."""

KILL_WAIT_S: Final = 2.0
"""How long to wait for the kernel to end a killed process, in seconds."""

MAX_LOG_BYTES: Final = 8 << 20
"""Largest log file of a process, in bytes; what comes later is counted, not kept.

A demo may run for days; this is some hundred thousand lines.
"""

TAIL_LINES: Final = 12
"""How many of the last lines are kept at hand, to be shown when a process fails."""

MAX_LINE_BYTES: Final = 4096
"""A longer line is shown in pieces of this many bytes."""

_PASSPHRASE_VARIABLE: Final = "ZEROSTATE_PAYMENT_PASSPHRASE"  # noqa: S105  # its name; `zerostate.payment.keys.keystore` takes too long to load
_READ_BYTES: Final = 64 << 10
_PUMP_END_S: Final = 1.0

T = TypeVar("T")


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessSpec:
    """A process to start."""

    name: str
    """What people call it: ``executor``."""

    program: str
    """What it runs: a program that one of the supervisor's nurseries has loaded."""

    arguments: tuple[str, ...] = ()
    """Its command line."""

    log_path: Path
    """Where its standard error goes."""

    serves_others: bool = False
    """True: stopped last, for the others talk to it until their end."""


@final
class ProcessLog:
    """Takes the bytes of one process's standard error."""

    def __init__(
        self, name: str, path: Path, *, echo: Callable[[str], None] | None = None
    ) -> None:
        """Write to `path` what `feed` is given.

        Args:
            name: The process, for the prefix of echoed lines.
            path: Log file; created or emptied.
            echo: Called with each line, prefixed, as it comes (``-v``).
        """
        self._name = name
        self._echo = echo
        self._file = path.open("wb")
        self._written_bytes = 0
        self._rest = b""
        self._tail: deque[str] = deque(maxlen=TAIL_LINES)
        self.dropped_bytes = 0

    def feed(self, chunk: bytes) -> None:
        """Keep `chunk`; never raises for what is in it."""
        kept = chunk[: max(0, MAX_LOG_BYTES - self._written_bytes)]
        self._file.write(kept)
        self._file.flush()
        self._written_bytes += len(kept)
        self.dropped_bytes += len(chunk) - len(kept)
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        for line in lines:
            self._show(line)
        while len(self._rest) > MAX_LINE_BYTES:
            self._show(self._rest[:MAX_LINE_BYTES])
            self._rest = self._rest[MAX_LINE_BYTES:]

    def tail(self) -> list[str]:
        """Return the last lines, safe for a terminal."""
        unfinished = one_line(self._rest.decode("utf-8", "replace"))
        lines = [*self._tail, unfinished] if unfinished else list(self._tail)
        return lines[-TAIL_LINES:]

    def close(self) -> None:
        """Close the file; `tail` still answers."""
        self._file.close()

    def _show(self, line: bytes) -> None:
        text = one_line(line.decode("utf-8", "replace"))
        self._tail.append(text)
        if self._echo is not None:
            self._echo(f"[{self._name}] {text}")


@final
class ManagedProcess:
    """A child process that has said it is ready."""

    def __init__(self, spec: ProcessSpec, child: Child, log: ProcessLog) -> None:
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
        """Its exit code (negative: the signal that ended it); None while it runs."""
        return self._child.returncode

    def log_tail(self) -> list[str]:
        """Return the last lines of its log."""
        return self._log.tail()

    def signal_group(self, number: signal.Signals) -> None:
        """Send a signal to the process and to what it started in its own group.

        Does nothing once the process has been reaped: its id may be another's by then.
        """
        if self._child.returncode is None:
            try:
                os.killpg(self.pid, number)
            except ProcessLookupError:
                return

    async def wait_ended(self) -> int:
        """Return the exit code, once there is one."""
        return await self._child.wait()

    async def read_ready_line(self, timeout_s: float) -> None:
        """Wait for the ready line and keep it in `ready`.

        Raises:
            ReportedError: The process says why it cannot start.
            ProcessError: It ended, said something else, or took too long; the message
                ends with the last line of its log. It is left to the supervisor.
        """
        name, stdout = self.spec.name, self._child.stdout
        try:
            async with asyncio.timeout(timeout_s):
                line = await stdout.readline()
        except TimeoutError:
            problem = f"{name} was not ready within {timeout_s:g} s"
            raise ProcessError(self._with_reason(problem)) from None
        except ValueError as exc:
            raise ProcessError(f"{name} wrote an endless ready line") from exc
        if not line:
            await self._wait_briefly()
            code = self.exit_code
            problem = f"{name} ended with exit code {code} before it was ready"
            raise ProcessError(self._with_reason(problem))
        self.ready = _parse_ready(name, line)
        self._pumps += (asyncio.create_task(_discard(stdout)),)

    async def finish(self) -> None:
        """Let go of pipes and log file, after the process has ended."""
        _, pending = await asyncio.wait(self._pumps, timeout=_PUMP_END_S)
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
            async with asyncio.timeout(_PUMP_END_S):
                await ending
        except TimeoutError:
            return

    def _with_reason(self, problem: str) -> str:
        said = [line for line in self.log_tail() if line.strip()]
        return f"{problem}; it said: {said[-1]}" if said else problem


@final
class Supervisor:
    """Starts processes and answers for all of them.

    The caller that makes one calls `stop` in a ``finally``.
    """

    def __init__(
        self, *nurseries: Nursery, echo: Callable[[str], None] | None = None
    ) -> None:
        """Start nothing yet.

        Args:
            nurseries: What forks the processes; each lasts longer than they do.
            echo: Called with each line that a process writes to its log (``-v``).
        """
        self._nurseries = {name: each for each in nurseries for name in each.programs}
        self._echo = echo
        self._processes: list[ManagedProcess] = []
        self._stopping: list[ManagedProcess] = []
        self._killed = False

    async def start(
        self, spec: ProcessSpec, *, timeout_s: float = START_TIMEOUT_S
    ) -> ManagedProcess:
        """Start a process and return once it is ready.

        It gets a process group of its own, so that Ctrl-C in the terminal reaches only
        us, and dies with us whatever happens. On an error or on cancellation it may
        still run: `stop` ends it.

        Raises:
            ReportedError: It says why it cannot start.
            ProcessError: It could not be started, ended, or was not ready in time.
        """
        process = await self._spawn(spec)
        await process.read_ready_line(timeout_s)
        return process

    def failed(self) -> list[ManagedProcess]:
        """Return the processes that never were ready, or ended before they should."""
        return [
            each
            for each in self._processes
            if not each.ready or each.exit_code is not None
        ]

    async def stop_clients(self) -> None:
        """End every process that serves no other, as `stop` does; the rest run on.

        Takes at most `CLIENT_GRACE_S` and some seconds.
        """
        clients = [each for each in self._processes if not each.spec.serves_others]
        await self._end(clients, CLIENT_GRACE_S)

    async def stop(self) -> None:
        """End every process: SIGTERM, a bounded wait, SIGKILL. May be called again.

        Those that serve the others end last. Takes at most
        `CLIENT_GRACE_S` + `SERVER_GRACE_S` and some seconds; must not be cancelled.
        """
        processes, self._processes = self._processes, []
        servers = [each for each in processes if each.spec.serves_others]
        clients = [each for each in processes if not each.spec.serves_others]
        self._stopping = processes
        await self._end(clients, CLIENT_GRACE_S)
        await self._end(servers, SERVER_GRACE_S)
        for each in processes:
            await each.finish()

    def kill_now(self) -> None:
        """Kill every process immediately, also in the middle of `stop`."""
        self._killed = True
        for each in (*self._processes, *self._stopping):
            each.signal_group(signal.SIGKILL)

    async def _spawn(self, spec: ProcessSpec) -> ManagedProcess:
        nursery = self._nurseries[spec.program]
        log = ProcessLog(spec.name, spec.log_path, echo=self._echo)
        try:
            async with asyncio.timeout(START_TIMEOUT_S):
                child = await Child.start(nursery, spec.program, spec.arguments)
        except BaseException as exc:
            log.close()
            if not isinstance(exc, OSError):
                raise
            raise ProcessError(f"{spec.name} could not be started: {exc}") from exc
        process = ManagedProcess(spec, child, log)
        self._processes.append(process)
        if self._killed:
            process.signal_group(signal.SIGKILL)
        return process

    async def _end(self, processes: list[ManagedProcess], grace_s: float) -> None:
        for each in processes:
            each.signal_group(signal.SIGKILL if self._killed else signal.SIGTERM)
        await _wait_all(processes, grace_s)
        for each in processes:
            each.signal_group(signal.SIGKILL)
        await _wait_all(processes, KILL_WAIT_S)


@asynccontextmanager
async def all_or_first_error() -> AsyncIterator[asyncio.TaskGroup]:
    """Give a task group that raises one exception, not a group of them.

    When a task fails the others are cancelled and awaited, and its exception is raised
    as it is: for the person who waits, the first failure is the reason.
    """
    try:
        async with asyncio.TaskGroup() as group:
            yield group
    except BaseExceptionGroup as failures:
        raise _first(failures) from failures


async def concurrently(work: Iterable[Coroutine[object, object, T]]) -> list[T]:
    """Await all of `work` concurrently, as `all_or_first_error`; results are in order."""
    async with all_or_first_error() as group:
        tasks = [group.create_task(each) for each in work]
    return [task.result() for task in tasks]


def child_environment(environ: Mapping[str, str]) -> dict[str, str]:
    """Return the environment that our processes get.

    The user's, without what would lead their spans elsewhere: ``OTEL_*`` is meant for
    the user's own services, and a proxy does not know our loopback. Nor do they get the
    passphrase of the user's own keys: theirs are of this run, and of play money.
    """
    kept = {
        key: value
        for key, value in environ.items()
        if not key.startswith("OTEL_") and key != _PASSPHRASE_VARIABLE
    }
    loopback = {"no_proxy": "127.0.0.1,localhost", "NO_PROXY": "127.0.0.1,localhost"}
    return kept | loopback


def _parse_ready(name: str, line: bytes) -> Mapping[str, object]:
    try:
        said = json.loads(line)
    except ValueError:
        said = None
    match said:
        case {"event": "ready"}:
            return dict(said)
        case {
            "event": "failed",
            "error": {"code": str(code), "message": str(message), **rest},
        }:
            raise ReportedError(code, f"{name}: {message}", rest.get("hint"))
        case _:
            shown = line[:200].decode("utf-8", "replace").strip()
            raise ProcessError(f"{name} said {shown!r} in place of a ready line")


async def _discard(stream: asyncio.StreamReader) -> None:
    while await stream.read(_READ_BYTES):
        pass


async def _wait_all(processes: Iterable[ManagedProcess], timeout_s: float) -> None:
    ends = [
        asyncio.create_task(each.wait_ended())
        for each in processes
        if each.exit_code is None
    ]
    if not ends:
        return
    _, pending = await asyncio.wait(ends, timeout=timeout_s)
    for end in pending:
        end.cancel()
    await asyncio.gather(*ends, return_exceptions=True)


def _first(failures: BaseExceptionGroup[BaseException]) -> BaseException:
    first = failures.exceptions[0]
    return _first(first) if isinstance(first, BaseExceptionGroup) else first
