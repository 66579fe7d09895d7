"""Requester-side queue of tasks waiting for a free executor.

There is one FIFO line per set of required capabilities.
"""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from itertools import islice
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import (
    ExecutorBusyError,
    GuildEndedError,
    GuildNotFormedError,
    GuildNotFoundError,
    InsufficientBalanceError,
    InsufficientGasError,
    NoExecutorError,
    NotAMemberError,
    OverloadedError,
    RemoteError,
    UnpaidTasksError,
    ZeroStateError,
)
from zerostate.ids import TaskId
from zerostate.node.progress import Progress
from zerostate.node.task.report import is_disk_refusal, is_no_response

MAX_SEARCHING: Final = 4
"""Maximum number of tasks per line that search concurrently. Each search forms a guild."""

MIN_RETRY_DELAY_S: Final = 0.1
"""Minimum delay between two attempts of a task."""

INITIAL_BACKOFF_S: Final = 0.25
"""Initial backoff when no executor is free; it doubles with each attempt.

The wait ends early when one of our tasks finishes or an executor reports a free worker.
"""

MAX_BACKOFF_S: Final = 10.0

MAX_HELD_BYTES: Final = 1 << 30
"""Maximum total size of the modules and inputs that could not be queued on disk."""

OUT_OF_FUNDS: Final = (InsufficientBalanceError, InsufficientGasError)
"""Errors of this node's own account. An executor's claim of one is a `RemoteError`."""

_STALE_GUILD: Final = (GuildEndedError, GuildNotFoundError, NotAMemberError)

RecordReason = Callable[[str], None]

TraceWait = Callable[[int, str], AbstractContextManager[RecordReason | None]]
"""Opens the span of a wait, given the number of tasks ahead and the reason's code."""


@final
class _Line:
    """The queued tasks that require the same capabilities."""

    def __init__(self) -> None:
        self.entries: dict[QueueEntry, None] = {}
        self.width = MAX_SEARCHING
        """Search concurrency; reset to 1 on a busy response and incremented on success."""
        self.reason = ""
        """Why the last search found no executor; empty after a successful one."""
        self.code = ""
        """The error code of `reason`."""

    def active(self) -> Iterator["QueueEntry"]:
        """Yield the entries that are allowed to search for an executor.

        A job's task does not overtake a single task. It needs no new guild, so it would
        win every free worker.
        """
        is_behind_single = False
        for entry in islice(self.entries, self.width):
            if entry.is_pooled and is_behind_single:
                return
            is_behind_single |= not entry.is_pooled
            yield entry

    def explain(self, reason: str) -> None:
        if reason != self.reason:
            self.reason = reason
            for entry in self.entries:
                if entry.record_reason is not None:
                    entry.record_reason(reason)

    def call(self) -> None:
        for entry in self.active():
            entry.woken.set()


@final
class QueueEntry:
    def __init__(
        self,
        line: _Line,
        deadline_s: float,
        progress: Progress,
        expects_executor: Callable[[], bool],
        on_wait: Callable[[int, str], RecordReason | None],
    ) -> None:
        self._on_wait = on_wait
        self.record_reason: RecordReason | None = None
        self.line: Final = line
        self.deadline_s: Final = deadline_s
        self.is_pooled = False
        self.waits_for_absent: Callable[[], bool] = lambda: False
        self._progress = progress
        self._expects_executor = expects_executor
        self._backoff = Backoff(INITIAL_BACKOFF_S, MAX_BACKOFF_S)
        self._last_error: ZeroStateError | None = None
        self.woken = trio.Event()
        self.has_waited: bool = False
        """Whether the task had to wait for an executor."""

    @property
    def ahead(self) -> int:
        return next(n for n, entry in enumerate(self.line.entries) if entry is self)

    async def turn(self) -> None:
        """Wait until the task is allowed to search for an executor.

        Raises:
            ZeroStateError: The queue timeout expired. This is the last rejection, if any.
        """
        while self not in self.line.active():
            self.woken = trio.Event()
            reason = self.line.reason or "waiting for earlier tasks"
            await self._report_first_wait("earlier_tasks", reason)
            await self._wait_woken(self.deadline_s)
        # Reset now, so that a wake-up during a failed attempt is not lost.
        self.woken = trio.Event()

    def is_retryable(self, error: ZeroStateError) -> bool:
        """Return whether `error` is transient, so that the task should stay queued."""
        if self.waits_for_absent() and _is_absence(error):
            return True
        return _is_transient(error, expects_executor=self._expects_executor())

    def is_lease_retryable(self, error: ZeroStateError) -> bool:
        """Like `is_retryable`, for an error of the executor that a job's task leased."""
        is_transient = is_no_response(error) or isinstance(error, _STALE_GUILD)
        is_transient |= self.waits_for_absent() and is_disk_refusal(error)
        is_in_time = trio.current_time() < self.deadline_s
        return is_in_time and (is_transient or self.is_retryable(error))

    async def decline(self, error: ZeroStateError) -> None:
        """Back off after a failed attempt.

        Raises:
            ZeroStateError: `error`, if it is permanent or the queue timeout has expired.
        """
        if not self.is_retryable(error):
            raise error
        await self.back_off(error)

    async def back_off(self, error: ZeroStateError, reason: str = "") -> None:
        """Like `decline`, for an error that the caller knows to be transient.

        `reason` is reported instead of the error's message.
        """
        self._last_error = error
        self.line.width = 1
        await self.report_queued(code_of(error), reason or str(error))
        # Rate-limit retries, however often executors report a free worker.
        await trio.sleep(MIN_RETRY_DELAY_S)
        await self._wait_woken(trio.current_time() + self._backoff.next_s())

    async def report_queued(self, code: str, reason: str) -> None:
        self.line.code = code
        self.line.explain(reason)
        await self._report_first_wait(code, reason)

    async def _report_first_wait(self, code: str, reason: str) -> None:
        if not self.has_waited:
            self.has_waited = True
            self.record_reason = self._on_wait(self.ahead, code)
            if self.record_reason is not None:
                self.record_reason(reason)
            await self._progress("task.queued", format_position(self.ahead, reason))

    async def _wait_woken(self, until_s: float) -> None:
        with trio.move_on_at(min(until_s, self.deadline_s)):
            await self.woken.wait()
        if trio.current_time() >= self.deadline_s:
            cause = f": {self.line.reason}" if self.line.reason else ""
            raise self._last_error or ExecutorBusyError(
                f"timed out in the queue behind earlier tasks{cause}"
            )


@final
class TaskQueue:
    """The queue of one requester.

    `is_at_work` returns whether any executor is currently running one of its tasks.
    """

    def __init__(self, is_at_work: Callable[[], bool]) -> None:
        self._is_at_work = is_at_work
        self._lines: dict[tuple[str, ...], _Line] = {}
        self._entries: dict[TaskId, QueueEntry] = {}
        self._held_bytes = 0

    @contextmanager
    def holding(self, size_bytes: int) -> Iterator[None]:
        """Reserve memory for a task's module and input for the duration of the context.

        Raises:
            NoExecutorError: `MAX_HELD_BYTES` would be exceeded.
        """
        if self._held_bytes + size_bytes > MAX_HELD_BYTES:
            raise NoExecutorError(
                f"unfinished tasks already use {self._held_bytes >> 20} MiB of the"
                f" {MAX_HELD_BYTES >> 20} MiB limit; retry when some have finished"
            )
        self._held_bytes += size_bytes
        try:
            yield
        finally:
            self._held_bytes -= size_bytes

    @contextmanager
    def enqueue(
        self,
        task_id: TaskId,
        needs: tuple[str, ...],
        *,
        timeout_s: float,
        progress: Progress,
        is_first: bool = False,
        is_pooled: bool = False,
        waits_for_absent: Callable[[], bool] = lambda: False,
        grace_s: float = 0.0,
        trace_wait: TraceWait = lambda _ahead, _reason: nullcontext(),
    ) -> Iterator[QueueEntry]:
        """Enqueue a task for the duration of the context, which should end on assignment.

        `needs` are the required capabilities, and `progress` is notified if the task
        has to wait. `is_first` inserts it at the head of its line. While
        `waits_for_absent` returns true, or during `grace_s`, it also waits for absent
        executors. The span of `trace_wait` lasts from the first wait to the end of the
        context. `is_pooled` marks the task of a job.
        """
        grace_until_s = trio.current_time() + grace_s

        def expects_executor() -> bool:
            return self._is_at_work() or trio.current_time() < grace_until_s

        line = self._lines.setdefault(needs, _Line())
        deadline_s = trio.current_time() + timeout_s
        waiting = ExitStack()

        def on_wait(ahead: int, reason: str) -> RecordReason | None:
            return waiting.enter_context(trace_wait(ahead, reason))

        entry = QueueEntry(line, deadline_s, progress, expects_executor, on_wait)
        entry.is_pooled, entry.waits_for_absent = is_pooled, waits_for_absent
        line.entries = (
            {entry: None, **line.entries} if is_first else {**line.entries, entry: None}
        )
        self._entries[task_id] = entry
        try:
            with waiting:
                yield entry
            line.width = min(line.width + 1, MAX_SEARCHING)
            line.reason = line.code = ""
        finally:
            del self._entries[task_id], line.entries[entry]
            if not line.entries:
                del self._lines[needs]
            line.call()

    @property
    def is_empty(self) -> bool:
        return not self._entries

    def queue_position(self, task_id: TaskId) -> int | None:
        """Return the number of tasks ahead of a task, or None if it is not waiting."""
        entry = self._entries.get(task_id)
        return entry.ahead if entry is not None and entry.has_waited else None

    def wait_reason(self, task_id: TaskId) -> str:
        """Return why a task's line has no executor; empty if unknown or not waiting."""
        entry = self._entries.get(task_id)
        return entry.line.reason if entry is not None and entry.has_waited else ""

    def wait_reasons(self) -> list[str]:
        """Return the distinct reasons why lines have no executor."""
        return sorted({line.reason for line in self._lines.values() if line.reason})

    def waits_for_funds(self) -> bool:
        codes = {error.code for error in OUT_OF_FUNDS}
        return any(line.code in codes for line in self._lines.values())

    def call_for(self, task_id: TaskId) -> None:
        """Wake the first entry in the line that contains `task_id`, if any."""
        entry = self._entries.get(task_id)
        if entry is not None:
            entry.line.call()

    def call(self) -> None:
        """Wake the head of every line, because an executor may have become free."""
        for line in self._lines.values():
            line.call()


def _is_transient(error: ZeroStateError, *, expects_executor: bool) -> bool:
    """Return whether an executor may accept the task later despite `error`.

    Timeouts and credit limits are transient only if `expects_executor` is set: an
    executor that is running one of our tasks may be too busy to respond or not yet
    paid, and an absent one may return.
    """
    code = code_of(error)
    if code in {ExecutorBusyError.code, OverloadedError.code}:
        return True
    return expects_executor and (code == UnpaidTasksError.code or _is_absence(error))


def _is_absence(error: ZeroStateError) -> bool:
    return code_of(error) == GuildNotFormedError.code or is_no_response(error)


def code_of(error: ZeroStateError) -> str:
    """Return the code of an error, or of the remote error that it reports."""
    return error.remote_code if isinstance(error, RemoteError) else error.code


def format_position(ahead: int, reason: str = "") -> str:
    position = f"queued behind {ahead} of your tasks" if ahead else "next in the queue"
    return f"{position}: {reason}" if reason else position
