"""What a node reports of a task that was submitted to it; kept through a restart."""

import json
from collections import OrderedDict
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from typing import Final, Self, final

import trio

from zerostate.errors import StoreCorruptError, StoreError, TaskNotFoundError
from zerostate.ids import TaskId
from zerostate.node.storage.archive import RECORD_NAME, TaskArchive
from zerostate.node.storage.disk import load_json

MAX_STAGES: Final = 100
"""Stages of one task that are remembered; there are about ten."""

CANCELLED: Final = "cancelled"
"""State of a task that its requester has cancelled, and code of its error."""

MAX_REMEMBERED: Final = 1_000
"""Tasks that are reported from memory, a few KB each; the oldest that has ended goes first,
and is reported from the archive."""

_VERSION: Final = 1


@final
@dataclass(frozen=True, slots=True)
class Stage:
    """One thing that has happened to a task."""

    stage: str
    text: str
    data: Mapping[str, object] | None
    at_unix_ns: int


@final
@dataclass(slots=True)
class TaskRecord:
    """A task that is under way, or has ended, and what is known of it."""

    stages: list[Stage] = field(default_factory=list)
    result: Mapping[str, object] | None = None
    """The whole report, once it has ended; without the output."""
    error: tuple[str, str] | None = None
    """Code and message, once it has failed."""
    hint: str | None = field(default=None, kw_only=True)
    """The hint of that error."""
    changed: trio.Event = field(default_factory=trio.Event)
    """Set, and replaced, when anything changes."""

    @property
    def state(self) -> str:
        """``running``, ``done``, ``failed`` or ``cancelled``."""
        if self.result is None:
            return "running"
        if self.error is None:
            return "done"
        return CANCELLED if self.error[0] == CANCELLED else "failed"

    def wake(self) -> None:
        """Notify those that wait for `changed`."""
        self.changed.set()
        self.changed = trio.Event()

    def reach(self, stage: Stage) -> None:
        """Note a stage, unless there are `MAX_STAGES` already."""
        if len(self.stages) < MAX_STAGES:
            self.stages.append(stage)
            self.wake()

    def end(self, result: Mapping[str, object], error: tuple[str, str] | None) -> None:
        """Note the end, well or badly."""
        self.result, self.error = result, error
        self.wake()

    async def wait_stage(self, *, after: int = 0) -> None:
        """Wait until there are more than `after` stages, or the end."""
        while len(self.stages) <= after and self.result is None:
            await self.changed.wait()

    async def wait_ended(self) -> None:
        """Wait for the end."""
        while self.result is None:
            await self.changed.wait()

    def as_bytes(
        self, result: Mapping[str, object], error: tuple[str, str] | None
    ) -> bytes:
        """Return the record as it will be with that end, as JSON."""
        document = {
            "version": _VERSION,
            "stages": [asdict(stage) for stage in self.stages],
            "result": result,
            "error": error,
            "hint": self.hint,
        }
        # A stage may contain anything; that must not cost the record.
        return json.dumps(document, default=str).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Return the record of a task that had ended.

        Raises:
            StoreCorruptError: `as_bytes` has not written that.
        """
        match load_json(data, "a task's record"):
            case {
                "version": 1,
                "stages": list(stages),
                "result": dict(result),
                "error": None | [str(), str()] as error,
                **optional,
            }:
                known = [_stage(stage) for stage in stages[:MAX_STAGES]]
                hint = optional.get("hint")
                return cls(
                    known,
                    result,
                    None if error is None else tuple(error),
                    hint=hint if isinstance(hint, str) else None,
                )
        raise StoreCorruptError("not a task's record, or not of version 1")


@final
class TaskRecords:
    """The records of one node's tasks: those under way, and in the archive all others.

    Args:
        archive: Keeps the record of each task that has ended.
        max_remembered: Most that are in memory, too, of tasks that have ended.
    """

    def __init__(self, archive: TaskArchive, max_remembered: int) -> None:
        self._archive = archive
        self._max_remembered = max_remembered
        self._tasks: OrderedDict[TaskId, TaskRecord] = OrderedDict()

    def under_way(self) -> int:
        """Return how many tasks have not ended."""
        return sum(task.result is None for task in self._tasks.values())

    def begin(self, task_id: TaskId) -> TaskRecord:
        """Return the new record of a task."""
        task = self._tasks[task_id] = TaskRecord()
        ended = [one for one, each in self._tasks.items() if each.result is not None]
        for one in ended[: max(0, len(self._tasks) - self._max_remembered)]:
            del self._tasks[one]
        return task

    def forget(self, task_id: TaskId) -> None:
        """Forget a task that was never begun."""
        del self._tasks[task_id]

    def __getitem__(self, task_id: TaskId) -> TaskRecord:
        """Return the record of a task that has not ended, or only just."""
        return self._tasks[task_id]

    def get(self, task_id: TaskId) -> TaskRecord | None:
        """Return a task's record, if it is in memory."""
        return self._tasks.get(task_id)

    async def find(self, task_id: TaskId) -> TaskRecord | None:
        """Return a task's record from memory or the archive; None if there is none.

        Raises:
            TaskNotFoundError: What was kept cannot be read.
        """
        if task_id in self._tasks:
            return self._tasks[task_id]
        try:
            data = await self._archive.read(task_id, RECORD_NAME)
            return None if data is None else TaskRecord.from_bytes(data)
        except StoreError as exc:
            raise TaskNotFoundError(f"what was kept of {task_id}: {exc}") from exc

    async def all(self) -> dict[TaskId, TaskRecord]:
        """Return all records that can be read."""
        records = dict(self._tasks)
        for task_id in await self._archive.having(RECORD_NAME):
            if task_id not in records:
                with suppress(TaskNotFoundError):
                    records[task_id] = await self.find(task_id) or TaskRecord()
        return records

    async def end(
        self,
        task_id: TaskId,
        task: TaskRecord,
        result: Mapping[str, object],
        error: tuple[str, str] | None,
    ) -> bool:
        """Note a task's end, well or badly; return whether that is durable."""
        # First to the disk: what was reported once is reported again after a restart.
        data = task.as_bytes(result, error)
        is_kept = bool(task.stages) and await self._archive.add(
            task_id, RECORD_NAME, data
        )
        task.end(result, error)
        return is_kept


def _stage(document: object) -> Stage:
    match document:
        case {
            "stage": str(stage),
            "text": str(text),
            "data": None | dict() as data,
            "at_unix_ns": int(at_unix_ns),
        }:
            return Stage(stage, text, data, at_unix_ns)
    raise StoreCorruptError("not a stage in a task's record")
