"""The node's client for one worker process."""

import os
import select
import signal
import tempfile
import time
from base64 import b64decode
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, suppress
from dataclasses import dataclass, fields
from typing import IO, Any, Final, Self, final

import trio

from zerostate import errors
from zerostate._base.pidfd import pidfd_open
from zerostate.errors import WorkerLostError
from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.execution.awake_clock import TICK_S, AwakeClock
from zerostate.execution.fork_server import ForkServer
from zerostate.execution.frames import (
    PREFIX_BYTES,
    RUNNING,
    FrameError,
    decode_header,
    decode_prefix,
    encode_frame,
)
from zerostate.units import NS_PER_S

REAP_TIMEOUT_S: Final = 5.0
"""Timeout for reaping a killed process, whose memory the kernel must free."""

MAX_ERROR_TEXT_CHARS: Final = 300
"""Maximum length of the standard error tail in a lost worker's error message."""

MAX_LOADED_KNOWN: Final = 8
"""Number of loaded modules tracked per worker; equal to the worker's capacity."""

MAX_MESSAGE_CHARS: Final = 500

_MAX_NUMBER: Final = 2**63 - 1
_CHUNK_BYTES: Final = 256 << 10
_MAX_CONTROL_BYTES: Final = 64
_FAILURES: Final = {
    failure.code: failure
    for failure in (
        errors.ModuleError,
        errors.TrapError,
        errors.ExitCodeError,
        errors.OutOfFuelError,
        errors.MemoryLimitError,
        errors.DeadlineError,
        errors.OutputLimitError,
    )
}
"""The module failures that a worker may report, by error code."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reply:
    """A worker's reply. Fields that do not apply to the command are empty or 0."""

    body: bytes
    """The module's output, or its standard output so far if it failed."""

    outcome: str
    """``ok`` or an error code."""

    message: str = ""
    traceparent: str = ""
    """The command's ``traceparent``, echoed back."""

    trap: str = ""
    stderr: bytes = b""
    """The tail of the module's standard error; base64 on the wire."""

    engine_version: str = ""
    exit_code: int = 0
    fuel_used: int = 0
    fuel_is_exact: bool = False
    memory_peak_bytes: int = 0
    output_bytes: int = 0
    omitted_marks: int = 0
    is_loaded: bool = False
    busy_ns: int = 0
    """Duration of the command, measured in the worker."""

    cpu_ns: int = 0

    @classmethod
    def parse(cls, header: dict[str, Any], body: bytes) -> Self:
        """Validate and decode a reply from an untrusted worker.

        Raises:
            FrameError: A field is unknown, missing, of the wrong type or out of range.
        """
        for name, value in header.items():
            if name not in _REPLY_TYPES or type(value) is not _REPLY_TYPES[name]:
                raise FrameError(
                    f"reply field {name[:40]!r} is unknown or has the wrong type"
                )
            if isinstance(value, int) and not -_MAX_NUMBER <= value <= _MAX_NUMBER:
                raise FrameError(f"reply field {name!r} is out of range")
        if "outcome" not in header:
            raise FrameError("reply field 'outcome' is missing")
        try:
            stderr = b64decode(header.get("stderr", ""), validate=True)
        except ValueError as exc:
            raise FrameError("reply field 'stderr' is not Base64") from exc
        return cls(body=body, **{**header, "stderr": stderr})


_REPLY_TYPES: Final = {
    field.name: field.type for field in fields(Reply) if field.name != "body"
} | {"stderr": str}


@final
class WorkerProcess:
    """A worker process that handles one task at a time.

    It runs in its own process group, outside the node's session, with an empty
    environment and a deleted working directory. It dies with the fork server and with
    this process.
    """

    def __init__(
        self,
        pid: int,
        control: trio.SocketStream,
        *,
        to_worker: int,
        from_worker: int,
        stderr: IO[bytes],
    ) -> None:
        self.pid: Final = pid
        self._control = control
        self._pidfd = pidfd_open(pid)
        self._to_worker = trio.lowlevel.FdStream(to_worker)
        self._from_worker = trio.lowlevel.FdStream(from_worker)
        self._stderr = stderr
        self._awaits_reply = True
        self._is_ready = False
        self._is_closed = False
        self._reaped = trio.Event()
        self._exit_code: int | None = None
        self._cpu_time_ns = 0
        self._error_text = ""
        self._loaded: deque[str] = deque(maxlen=MAX_LOADED_KNOWN)
        self.unfiltered: str = ""
        """Why the seccomp filter is inactive; empty if it is active or the worker is not ready."""

    @classmethod
    async def start(cls, fork_server: ForkServer, role: str) -> Self:
        """Fork a worker and return as soon as it exists; see `wait_ready`.

        Args:
            role: ``run`` or ``compile``; see `zerostate.execution.worker`.

        Raises:
            OSError: The process cannot be created.
        """
        with ExitStack() as cleanup:
            stderr = cleanup.enter_context(tempfile.TemporaryFile(buffering=0))
            worker_in, to_worker = os.pipe()
            cleanup.callback(os.close, to_worker)
            from_worker, worker_out = os.pipe()
            cleanup.callback(os.close, from_worker)
            try:
                socket = fork_server.fork(
                    role, (worker_in, worker_out, stderr.fileno())
                )
            finally:
                os.close(worker_in)
                os.close(worker_out)
            control = trio.SocketStream(trio.socket.from_stdlib_socket(socket))
            cleanup.callback(control.socket.close)
            message = await control.receive_some(_MAX_CONTROL_BYTES)
            if not message:
                raise ProcessLookupError("cannot fork a worker process")
            worker = cls(
                int(message),
                control,
                to_worker=to_worker,
                from_worker=from_worker,
                stderr=stderr,
            )
            cleanup.pop_all()
            return worker

    @property
    def is_idle(self) -> bool:
        """Whether the process is alive and has no command in flight."""
        return self.is_running and not self._awaits_reply

    @property
    def is_running(self) -> bool:
        if self._is_closed:
            return False
        poller = select.poll()
        poller.register(self._pidfd, select.POLLIN)
        return not poller.poll(0)

    @property
    def cpu_time_ns(self) -> int:
        """CPU time of the process up to its last reply, or up to its exit if it was lost."""
        return self._cpu_time_ns

    def read_cpu_s(self) -> float:
        """Return the CPU time of the process, including a command in flight."""
        if not self._is_closed:
            # The result of clock_getcpuclockid(3), which Python lacks.
            clock_id = (~self.pid << 3) | 2
            with suppress(OSError):
                return time.clock_gettime(clock_id)
        return self._cpu_time_ns / NS_PER_S

    def mark_loaded(self, key: str) -> None:
        if key in self._loaded:
            self._loaded.remove(key)
        self._loaded.append(key)

    def has_loaded(self, key: str) -> bool:
        """Return whether the worker loaded the module `key` recently; it may have been evicted."""
        return key in self._loaded

    async def wait_ready(self, timeout_s: float) -> None:
        """Wait until the worker accepts commands.

        Raises:
            WorkerLostError: The worker exited or timed out, and has been killed.
        """
        if self._is_ready:
            return
        try:
            ready = await reply_within(timeout_s, self._receive)
        except trio.TooSlowError as exc:
            raise await self.lost(f"not ready within {timeout_s:g} s") from exc
        self.unfiltered = ready.message
        self._is_ready = True

    async def request(
        self,
        header: dict[str, Any],
        body: bytes = b"",
        on_running: Callable[[Reply], None] | None = None,
    ) -> Reply:
        """Send one command and return the reply.

        `on_running` receives the `RUNNING` frames that precede the reply.
        After cancellation the worker is still busy (`is_idle` is false) and must be killed.

        Raises:
            WorkerLostError: The worker exited or sent an invalid reply, and has been
                killed.
        """
        self._awaits_reply = True
        frame = encode_frame(header, body)
        try:
            for part in frame:
                await self._to_worker.send_all(part)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as exc:
            raise await self.lost("cannot send the command") from exc
        reply = await self._receive()
        while reply.outcome == RUNNING:
            self._awaits_reply = True
            if on_running is not None:
                on_running(reply)
            reply = await self._receive()
        if reply.traceparent != header.get("traceparent", ""):
            raise await self.lost("the reply does not match the command")
        return reply

    async def kill(self) -> None:
        """Kill the process group and release its resources.

        Shielded from cancellation for at most `REAP_TIMEOUT_S`. Idempotent; a
        concurrent call waits for the first to finish.
        """
        if self._is_closed:
            with trio.CancelScope(shield=True):
                await self._reaped.wait()
            return
        self._is_closed = True
        try:
            await self._terminate()
        finally:
            self._reaped.set()

    async def _terminate(self) -> None:
        deadline = trio.current_time() + REAP_TIMEOUT_S
        with (
            trio.CancelScope(deadline=deadline, shield=True),
            suppress(trio.BrokenResourceError),
        ):
            # EOF makes the fork server kill the worker and report its exit status.
            await self._control.send_eof()
            if message := await self._control.receive_some(_MAX_CONTROL_BYTES):
                self._exit_code, self._cpu_time_ns = map(int, message.split())
        with trio.CancelScope(shield=True):
            await trio.aclose_forcefully(self._to_worker)
            await trio.aclose_forcefully(self._from_worker)
            await trio.aclose_forcefully(self._control)
        os.close(self._pidfd)
        self._error_text = self._read_error_text()
        self._stderr.close()

    async def lost(self, reason: str) -> WorkerLostError:
        """Kill the worker and return a `WorkerLostError` for the caller to raise."""
        await self.kill()
        status = _describe_exit(self._exit_code)
        text = f"worker process {self.pid} exited with {status} ({reason})"
        if self._error_text:
            text = f"{text}: {self._error_text}"
        return WorkerLostError(text)

    async def _receive(self) -> Reply:
        try:
            prefix = await self._read_exactly(PREFIX_BYTES)
            header_bytes, body_bytes = decode_prefix(prefix)
            header = decode_header(await self._read_exactly(header_bytes))
            reply = Reply.parse(header, await self._read_exactly(body_bytes))
            self._cpu_time_ns = max(self._cpu_time_ns, reply.cpu_ns)
        except (
            FrameError,
            EOFError,
            trio.BrokenResourceError,
            trio.ClosedResourceError,  # killed by another task
        ) as exc:
            raise await self.lost(str(exc)) from exc
        self._awaits_reply = False
        return reply

    async def _read_exactly(self, count: int) -> bytes:
        chunks: list[bytes] = []
        while count:
            chunk = await self._from_worker.receive_some(min(count, _CHUNK_BYTES))
            if not chunk:
                raise EOFError("pipe closed")
            chunks.append(chunk)
            count -= len(chunk)
        return b"".join(chunks)

    def _read_error_text(self) -> str:
        size = self._stderr.seek(0, os.SEEK_END)
        self._stderr.seek(max(0, size - 4 * MAX_ERROR_TEXT_CHARS))
        text = self._stderr.read().decode("utf-8", "replace")
        return " ".join(text.split())[-MAX_ERROR_TEXT_CHARS:]


async def sleep_awake(duration_s: float, clock: AwakeClock) -> None:
    """Sleep for `duration_s`, not counting the time that this process is suspended."""
    until_s = clock.now_s() + duration_s
    while (remaining_s := until_s - clock.now_s()) > 0:  # noqa: ASYNC110  # reads the clock
        await trio.sleep(min(remaining_s, TICK_S))


async def reply_within(
    timeout_s: float,
    receive: Callable[[], Awaitable[Reply]],
    clock: AwakeClock | None = None,
    *,
    meanwhile: Callable[[], Awaitable[None]] | None = None,
) -> Reply:
    """Call `receive`; raise `trio.TooSlowError` after `timeout_s` by an `AwakeClock`.

    `meanwhile` runs concurrently, and is cancelled on return.
    """
    failure: Exception = trio.TooSlowError()
    async with trio.open_nursery() as nursery:

        async def expire() -> None:
            await sleep_awake(timeout_s, clock or AwakeClock(trio.current_time))
            nursery.cancel_scope.cancel()

        nursery.start_soon(expire)
        if meanwhile is not None:
            nursery.start_soon(meanwhile)
        try:
            return await receive()
        except WorkerLostError as exc:  # the nursery would wrap it in a group
            failure = exc
        finally:
            nursery.cancel_scope.cancel()
    raise failure


def _describe_exit(exit_code: int | None) -> str:
    if exit_code is None:
        return "an unknown status"
    if exit_code < 0:
        return signal.Signals(-exit_code).name
    return f"exit code {exit_code}"


def failure_of(reply: Reply) -> errors.ExecutionError | None:
    """Return the error in `reply`, or None. An unknown outcome counts as a lost worker."""
    if reply.outcome == OUTCOME_OK:
        return None
    failure = _FAILURES.get(reply.outcome, errors.WorkerLostError)
    return failure(reply.message[:MAX_MESSAGE_CHARS] or reply.outcome[:80])
