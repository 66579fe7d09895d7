"""The tasks of one requester that wait until an executor is free for them.

Tasks that need the same capabilities stand in one line, the oldest first.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import islice
from typing import Final, final

import trio

from zerostate.errors import (
    ExecutorBusyError,
    GuildNotFormedError,
    NoExecutorError,
    OverloadedError,
    RemoteError,
    UnpaidTasksError,
    ZeroStateError,
)
from zerostate.ids import TaskId
from zerostate.node.progress import Progress
from zerostate.node.task.report import is_silence

MAX_LOOKING: Final = 4
"""Tasks of one line that look for an executor concurrently. Each forms a guild to do so."""

SHORTEST_PAUSE_S: Final = 0.1
"""Shortest pause between two attempts of one task, in seconds."""

FIRST_PAUSE_S: Final = 0.25
"""Pause of the first in line after nobody was free, in seconds; the next one is twice as
long. It is cut short when a task of ours ends, or an executor has room."""

LONGEST_PAUSE_S: Final = 10.0
"""Longest such pause, in seconds."""

MAX_HELD_BYTES: Final = 1 << 30
"""Most bytes that modules and inputs of all tasks have together that have not ended."""


@final
class _Line:
    """Tasks that need the same."""

    def __init__(self) -> None:
        self.places: dict[Place, None] = {}
        self.width = MAX_LOOKING
        """How many may look for an executor: the first only once nobody is free, and one
        more after each that finds somebody."""

    def looking(self) -> Iterator["Place"]:
        """Return those that may look for an executor."""
        return islice(self.places, self.width)

    def call(self) -> None:
        for place in self.looking():
            place.called.set()


@final
class Place:
    """One task's place in its line."""

    def __init__(
        self,
        line: _Line,
        deadline_s: float,
        progress: Progress,
        may_hope: Callable[[], bool],
    ) -> None:
        self._line = line
        self._deadline_s = deadline_s
        self._progress = progress
        self._may_hope = may_hope
        self._pause_s = FIRST_PAUSE_S
        self._declined: ZeroStateError | None = None
        self.called = trio.Event()
        """Set when the task may look for an executor, or look again."""
        self.has_waited: bool = False
        """Whether there was no executor for it immediately."""

    @property
    def ahead(self) -> int:
        """How many tasks are ahead of this one."""
        return next(n for n, place in enumerate(self._line.places) if place is self)

    def call_line(self) -> None:
        """Have the first in the line ask again."""
        self._line.call()

    async def turn(self) -> None:
        """Wait until the task may look for an executor.

        Raises:
            ZeroStateError: Its time is over: why it was declined last, if it was.
        """
        while self not in self._line.looking():
            self.called = trio.Event()
            await self._report_queued("others come first")
            await self._wait_called(self._deadline_s)
        # What is called out while it looks counts, too: it may have been refused before.
        self.called = trio.Event()

    def can_outwait(self, why: ZeroStateError) -> bool:
        """Whether an executor may take the task later, although none does for `why`."""
        return _can_pass(why, may_hope=self._may_hope())

    async def decline(self, why: ZeroStateError) -> None:
        """Wait a moment after nobody took the task.

        Raises:
            ZeroStateError: `why`, if it does not pass by waiting, or the time is over.
        """
        if not self.can_outwait(why):
            raise why
        self._declined = why
        self._line.width = 1
        await self._report_queued(str(why))
        # However often others say that they have room.
        await trio.sleep(SHORTEST_PAUSE_S)
        await self._wait_called(trio.current_time() + self._pause_s)
        self._pause_s = min(2 * self._pause_s, LONGEST_PAUSE_S)

    async def _report_queued(self, why: str) -> None:
        if not self.has_waited:
            self.has_waited = True
            text = f"{place_in_words(self.ahead)}: {why}"
            await self._progress("task.queued", text)

    async def _wait_called(self, until_s: float) -> None:
        with trio.move_on_at(min(until_s, self._deadline_s)):
            await self.called.wait()
        if trio.current_time() >= self._deadline_s:
            raise self._declined or ExecutorBusyError(
                "the tasks ahead of it in the queue have taken too long"
            )


@final
class TaskQueue:
    """All lines of one requester.

    Args:
        is_at_work: Whether an executor is at work for the requester now.
    """

    def __init__(self, is_at_work: Callable[[], bool]) -> None:
        self._is_at_work = is_at_work
        self._lines: dict[tuple[str, ...], _Line] = {}
        self._places: dict[TaskId, Place] = {}
        self._held_bytes = 0

    @contextmanager
    def holding(self, size_bytes: int) -> Iterator[None]:
        """Hold a task's module and input in memory inside the block.

        Raises:
            NoExecutorError: No room.
        """
        if self._held_bytes + size_bytes > MAX_HELD_BYTES:
            raise NoExecutorError(
                f"the tasks under way have {self._held_bytes >> 20} MiB together, and the"
                f" limit is {MAX_HELD_BYTES >> 20} MiB; wait until some have ended"
            )
        self._held_bytes += size_bytes
        try:
            yield
        finally:
            self._held_bytes -= size_bytes

    @contextmanager
    def place(
        self,
        task_id: TaskId,
        needs: tuple[str, ...],
        *,
        longest_s: float,
        progress: Progress,
        is_first: bool = False,
        patience_s: float = 0.0,
    ) -> Iterator[Place]:
        """Stand in line inside the block; leave it when an executor has the task.

        Args:
            task_id: The task.
            needs: Its capabilities.
            longest_s: How long it may wait, in seconds.
            progress: Notified if it has to wait.
            is_first: Whether it goes before all others.
            patience_s: How long it also waits for executors that are not there.
        """
        hopes_until_s = trio.current_time() + patience_s

        def may_hope() -> bool:
            return self._is_at_work() or trio.current_time() < hopes_until_s

        line = self._lines.setdefault(needs, _Line())
        deadline_s = trio.current_time() + longest_s
        place = Place(line, deadline_s, progress, may_hope)
        line.places = (
            {place: None, **line.places} if is_first else {**line.places, place: None}
        )
        self._places[task_id] = place
        try:
            yield place
            line.width = min(line.width + 1, MAX_LOOKING)
        finally:
            del self._places[task_id], line.places[place]
            if not line.places:
                del self._lines[needs]
            line.call()

    def ahead_of(self, task_id: TaskId) -> int | None:
        """Return how many tasks are ahead of one that waits; None if it does not."""
        place = self._places.get(task_id)
        return place.ahead if place is not None and place.has_waited else None

    def call_for(self, task_id: TaskId) -> None:
        """Have the first in the line of a task ask again, if the task waits."""
        place = self._places.get(task_id)
        if place is not None:
            place.call_line()

    def call(self) -> None:
        """Have the first in each line ask again: an executor may be free now."""
        for line in self._lines.values():
            line.call()


def _can_pass(why: ZeroStateError, *, may_hope: bool) -> bool:
    """Whether an executor may take the task later, although none does now.

    One that works for us may be too busy to answer, and is not paid yet. One that is away
    may come back.
    """
    code = why.remote_code if isinstance(why, RemoteError) else why.code
    if code in {ExecutorBusyError.code, OverloadedError.code}:
        return True
    return may_hope and (
        code in {UnpaidTasksError.code, GuildNotFormedError.code} or is_silence(why)
    )


def place_in_words(ahead: int) -> str:
    """Return a place in the queue in words, for its requester."""
    return f"queued behind {ahead} of your tasks" if ahead else "next in the queue"
