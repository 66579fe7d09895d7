"""The node's end of one worker process, and what its answers mean."""

import os
import select
import signal
import tempfile
from base64 import b64decode
from collections import deque
from contextlib import ExitStack, suppress
from dataclasses import dataclass, fields
from typing import IO, Any, Final, Self, final

import trio

from zerostate import errors
from zerostate.errors import WorkerLostError
from zerostate.evidence.receipt import OUTCOME_OK
from zerostate.execution.fork_server import WorkerNursery
from zerostate.execution.frames import (
    PREFIX_BYTES,
    FrameError,
    decode_header,
    decode_prefix,
    encode_frame,
)

REAP_TIMEOUT_S: Final = 5.0
"""Longest wait for a killed process to be gone: the kernel has memory to free."""

MAX_ERROR_TEXT_CHARS: Final = 300
"""Longest tail of a lost worker's standard error that its error message holds."""

MAX_LOADED_KNOWN: Final = 8
"""Modules of which is known that a worker loaded them: as many as it holds at most."""

MAX_MESSAGE_CHARS: Final = 500
"""Longest message of a worker that is passed on."""

_MAX_NUMBER: Final = 2**63 - 1
_CHUNK_BYTES: Final = 256 << 10
_MAX_TOLD_BYTES: Final = 64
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
"""How a worker may say that a module failed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Reply:
    """A worker's answer; what does not belong to the command is empty or 0."""

    body: bytes
    """What the module put out; if it failed, its standard output until then."""

    outcome: str
    """``ok`` or an error code."""

    message: str = ""
    traceparent: str = ""
    """Of the command that is answered."""

    trap: str = ""
    stderr: bytes = b""
    """The end of the module's standard error; in a frame it is Base64."""

    engine_version: str = ""
    exit_code: int = 0
    fuel_used: int = 0
    fuel_is_exact: bool = False
    memory_peak_bytes: int = 0
    output_bytes: int = 0
    is_loaded: bool = False
    busy_ns: int = 0
    """What the command took in the worker, by its own clock."""

    cpu_ns: int = 0

    @classmethod
    def parse(cls, header: dict[str, Any], body: bytes) -> Self:
        """Return the reply in a frame, trusting its sender with nothing.

        Raises:
            FrameError: A field is unknown, missing, or not of its type and range.
        """
        for name, value in header.items():
            if name not in _REPLY_TYPES or type(value) is not _REPLY_TYPES[name]:
                raise FrameError(f"reply field {name[:40]!r} is not known or not valid")
            if isinstance(value, int) and not -_MAX_NUMBER <= value <= _MAX_NUMBER:
                raise FrameError(f"reply field {name!r} is out of range")
        if "outcome" not in header:
            raise FrameError("a reply without outcome")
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
    """A running worker, for one task at a time.

    In a process group and session of its own, without environment, in a directory that
    is gone. It ends with the process that forked it, and when this process ends.
    """

    def __init__(
        self,
        pid: int,
        line: trio.SocketStream,
        *,
        to_worker: int,
        from_worker: int,
        stderr: IO[bytes],
    ) -> None:
        self.pid: Final = pid
        self._line = line
        self._pidfd = os.pidfd_open(pid)
        self._to_worker = trio.lowlevel.FdStream(to_worker)
        self._from_worker = trio.lowlevel.FdStream(from_worker)
        self._stderr = stderr
        self._awaits_reply = True
        self._is_ready = False
        self._is_closed = False
        self._gone = trio.Event()
        self._exit_code: int | None = None
        self._cpu_time_ns = 0
        self._error_text = ""
        self._loaded: deque[str] = deque(maxlen=MAX_LOADED_KNOWN)
        self.unfiltered: str = ""
        """Why its system calls are not filtered; empty if they are, or until ready."""

    @classmethod
    async def start(cls, nursery: WorkerNursery, role: str) -> Self:
        """Have a worker forked, and return once it is there.

        `wait_ready` tells when it can be used.

        Args:
            nursery: What forks it.
            role: ``run`` or ``compile``; see `zerostate.execution.worker`.

        Raises:
            OSError: The system has no room for a process.
        """
        with ExitStack() as held:
            stderr = held.enter_context(tempfile.TemporaryFile(buffering=0))
            worker_in, to_worker = os.pipe()
            held.callback(os.close, to_worker)
            from_worker, worker_out = os.pipe()
            held.callback(os.close, from_worker)
            try:
                socket = nursery.fork(role, (worker_in, worker_out, stderr.fileno()))
            finally:
                os.close(worker_in)
                os.close(worker_out)
            line = trio.SocketStream(trio.socket.from_stdlib_socket(socket))
            held.callback(line.socket.close)
            told = await line.receive_some(_MAX_TOLD_BYTES)
            if not told:
                raise ProcessLookupError("no worker process could be forked")
            worker = cls(
                int(told),
                line,
                to_worker=to_worker,
                from_worker=from_worker,
                stderr=stderr,
            )
            held.pop_all()
            return worker

    @property
    def is_idle(self) -> bool:
        """Whether it lives and owes no reply."""
        return self.is_running and not self._awaits_reply

    @property
    def is_running(self) -> bool:
        """Whether the process has not ended, as far as the kernel says now."""
        if self._is_closed:
            return False
        end = select.poll()
        end.register(self._pidfd, select.POLLIN)
        return not end.poll(0)

    @property
    def cpu_time_ns(self) -> int:
        """CPU time of the process up to its last reply, or to its end if it is lost."""
        return self._cpu_time_ns

    def note_loaded(self, key: str) -> None:
        """Remember that the worker has loaded the module `key`, the newest one last."""
        if key in self._loaded:
            self._loaded.remove(key)
        self._loaded.append(key)

    def has_loaded(self, key: str) -> bool:
        """Whether `key` is among the last modules that it has loaded.

        It may have dropped it since, for room.
        """
        return key in self._loaded

    async def wait_ready(self, timeout_s: float) -> None:
        """Return once the worker can take a command.

        Raises:
            WorkerLostError: It ended, or was not ready in time; it is killed.
        """
        if self._is_ready:
            return
        try:
            with trio.fail_after(timeout_s):
                ready = await self._receive()
        except trio.TooSlowError as exc:
            raise await self.lost(f"not ready within {timeout_s:g} s") from exc
        self.unfiltered = ready.message
        self._is_ready = True

    async def ask(self, header: dict[str, Any], body: bytes = b"") -> Reply:
        """Send one command and return its reply.

        Cancellation: the worker still works on the command and must be killed;
        `is_idle` is false.

        Raises:
            WorkerLostError: It ended, or sent what is no reply; it is killed.
        """
        self._awaits_reply = True
        frame = encode_frame(header, body)
        try:
            for part in frame:
                await self._to_worker.send_all(part)
        except (trio.BrokenResourceError, trio.ClosedResourceError) as exc:
            raise await self.lost("it takes no commands") from exc
        reply = await self._receive()
        if reply.traceparent != header.get("traceparent", ""):
            raise await self.lost("it answers what was not asked")
        return reply

    async def kill(self) -> None:
        """End the process and everything it started, and free what was held for it.

        Cancellation: waits to the end all the same, for at most `REAP_TIMEOUT_S`. Safe
        to repeat; a call that comes while another one waits ends with it.
        """
        if self._is_closed:
            with trio.CancelScope(shield=True):
                await self._gone.wait()
            return
        self._is_closed = True
        try:
            await self._end()
        finally:
            self._gone.set()

    async def _end(self) -> None:
        until = trio.current_time() + REAP_TIMEOUT_S
        with (
            trio.CancelScope(deadline=until, shield=True),
            suppress(trio.BrokenResourceError),
        ):
            # Who forked it kills it now, and says how it ended.
            await self._line.send_eof()
            if told := await self._line.receive_some(_MAX_TOLD_BYTES):
                self._exit_code, self._cpu_time_ns = map(int, told.split())
        with trio.CancelScope(shield=True):
            await trio.aclose_forcefully(self._to_worker)
            await trio.aclose_forcefully(self._from_worker)
            await trio.aclose_forcefully(self._line)
        os.close(self._pidfd)
        self._error_text = self._read_error_text()
        self._stderr.close()

    async def lost(self, what: str) -> WorkerLostError:
        """Kill the worker and return the error to raise for it."""
        await self.kill()
        ending = _ending(self._exit_code)
        text = f"worker process {self.pid} is gone, {ending} ({what})"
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
                raise EOFError("it closed its pipe")
            chunks.append(chunk)
            count -= len(chunk)
        return b"".join(chunks)

    def _read_error_text(self) -> str:
        size = self._stderr.seek(0, os.SEEK_END)
        self._stderr.seek(max(0, size - 4 * MAX_ERROR_TEXT_CHARS))
        text = self._stderr.read().decode("utf-8", "replace")
        return " ".join(text.split())[-MAX_ERROR_TEXT_CHARS:]


def _ending(exit_code: int | None) -> str:
    if exit_code is None:
        return "an unknown status"
    if exit_code < 0:
        return signal.Signals(-exit_code).name
    return f"exit code {exit_code}"


def failure_of(reply: Reply) -> errors.ExecutionError | None:
    """Return the error that a worker speaks of; None if it speaks of none.

    An outcome that no worker of ours sends makes the worker a lost one.
    """
    if reply.outcome == OUTCOME_OK:
        return None
    failure = _FAILURES.get(reply.outcome, errors.WorkerLostError)
    return failure(reply.message[:MAX_MESSAGE_CHARS] or reply.outcome[:80])
