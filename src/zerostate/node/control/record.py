"""Status records of submitted tasks, persisted across restarts."""

import json
from collections import OrderedDict
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final, Self, final

import trio

from zerostate.errors import StoreCorruptError, StoreError, TaskNotFoundError
from zerostate.ids import TaskId
from zerostate.node.control.server import CommandError
from zerostate.node.storage.archive import RECORD_NAME, TaskArchive
from zerostate.node.storage.disk import fields_of, load_json

MAX_STAGES: Final = 100
"""Maximum number of stages recorded per task; a typical task has about ten."""

CANCELLED: Final = "cancelled"
"""State and error code of a task that its requester cancelled."""

RETRIED_STAGE: Final = "task.retried"

MAX_CACHED_RECORDS: Final = 1_000
"""Maximum number of records cached in memory, a few KB each.

The oldest finished task is evicted first, and is then read from the archive.
"""

MAX_OVERTAKEN: Final = 1_000
"""Additional records that a listing reads, because the archive orders tasks by their last
change and not by their start. That many tasks can be in progress at once."""

ROUTINE_STAGES: Final = {
    "task.started",
    "task.queued",
    "task.checking",
    "task.checked",
    "receipt.verified",
}
"""Stages that a job, which may have thousands of tasks, logs only at debug level."""

_VERSION: Final = 1


@final
@dataclass(frozen=True, slots=True)
class Stage:
    stage: str
    text: str
    data: Mapping[str, object] | None
    at_unix_ns: int


@final
@dataclass(slots=True)
class TaskRecord:
    """The stages and outcome of a running or finished task."""

    stages: list[Stage] = field(default_factory=list)
    result: Mapping[str, object] | None = None
    """The final report, without the output; None while the task is running."""
    error: tuple[str, str] | None = None
    """Error code and message, if the task failed."""
    hint: str | None = field(default=None, kw_only=True)
    """Suggested remedy for `error`."""
    changed: trio.Event = field(default_factory=trio.Event)
    """Event that is set, then replaced, whenever the record changes."""

    @property
    def state(self) -> str:
        """The task state: ``running``, ``done``, ``failed`` or ``cancelled``."""
        if self.result is None:
            return "running"
        if self.error is None:
            return "done"
        return CANCELLED if self.error[0] == CANCELLED else "failed"

    @property
    def is_retried(self) -> bool:
        """Whether the task has failed, and its client has submitted another attempt."""
        is_replaced = any(stage.stage == RETRIED_STAGE for stage in self.stages)
        return is_replaced and self.state == "failed"

    def summary(self) -> dict[str, object]:
        """Return the fields of `TaskReport.summary` for a finished task."""
        result = self.result or {}
        return {
            "program": _field(result, "task", "program"),
            "executor": _field(result, "task", "executor"),
            "price": _field(result, "receipt", "price"),
        }

    @property
    def unchecked_executor(self) -> object:
        """The executor whose result was accepted without a confirming spot check, if any."""
        result = self.result or {}
        is_confirmed = _field(result, "spot_check", "verdict") == "confirmed"
        return None if is_confirmed else _field(result, "receipt", "executor")

    def wake(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def add_stage(self, stage: Stage) -> None:
        if len(self.stages) < MAX_STAGES:
            self.stages.append(stage)
            self.wake()

    def end(self, result: Mapping[str, object], error: tuple[str, str] | None) -> None:
        self.result, self.error = result, error
        self.wake()

    async def wait_stage(self, *, after: int = 0) -> None:
        """Wait until there are more than `after` stages or the task has finished."""
        while len(self.stages) <= after and self.result is None:
            await self.changed.wait()

    async def wait_ended(self) -> None:
        while self.result is None:
            await self.changed.wait()

    def as_bytes(
        self, result: Mapping[str, object], error: tuple[str, str] | None
    ) -> bytes:
        """Serialise the record to JSON, with `result` and `error` as its outcome."""
        document = {
            "version": _VERSION,
            "stages": [fields_of(stage) for stage in self.stages],
            "result": result,
            "error": error,
            "hint": self.hint,
        }
        # Stage data is arbitrary; an unserialisable value must not lose the record.
        return json.dumps(document, default=str).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Deserialise the record of a finished task.

        Raises:
            StoreCorruptError: `data` is not a valid record.
        """
        match load_json(data, "task record"):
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
        raise StoreCorruptError("corrupt task record: expected a version 1 document")


@final
class TaskRecords:
    """Task records, cached in memory and persisted in the archive when a task finishes.

    `max_cached` limits the cache size. Records of running tasks are never evicted.
    """

    def __init__(self, archive: TaskArchive, max_cached: int) -> None:
        self._archive = archive
        self._max_cached = max_cached
        self._tasks: OrderedDict[TaskId, TaskRecord] = OrderedDict()

    def count_in_progress(self) -> int:
        return sum(task.result is None for task in self._tasks.values())

    def start(self, task_id: TaskId) -> TaskRecord:
        task = self._tasks[task_id] = TaskRecord()
        ended = [
            other_id
            for other_id, record in self._tasks.items()
            if record.result is not None
        ]
        for other_id in ended[: max(0, len(self._tasks) - self._max_cached)]:
            del self._tasks[other_id]
        return task

    def forget(self, task_id: TaskId) -> None:
        """Remove a record from memory."""
        self._tasks.pop(task_id, None)

    def __getitem__(self, task_id: TaskId) -> TaskRecord:
        """Return the record of a running or just finished task."""
        return self._tasks[task_id]

    def get(self, task_id: TaskId) -> TaskRecord | None:
        return self._tasks.get(task_id)

    async def find(self, task_id: TaskId) -> TaskRecord | None:
        """Return a task's record from memory or the archive; None if there is none.

        Raises:
            TaskNotFoundError: The archived record is unreadable.
        """
        if task_id in self._tasks:
            return self._tasks[task_id]
        try:
            data = await self._archive.read(task_id, RECORD_NAME)
            return None if data is None else TaskRecord.from_bytes(data)
        except StoreError as exc:
            raise TaskNotFoundError(
                f"cannot read the record of {task_id}: {exc}"
            ) from exc

    async def newest(
        self, limit: int, suspects: Collection[str] | None = None
    ) -> list[tuple[TaskId, TaskRecord]]:
        """Return the records of the last started tasks, newest first.

        `suspects` selects the unchecked results of these executors.
        """

        def is_selected(record: TaskRecord) -> bool:
            is_match = suspects is None or record.unchecked_executor in suspects
            return is_match and bool(record.stages)

        records = {key: each for key, each in self._tasks.items() if is_selected(each)}
        remaining = limit + MAX_OVERTAKEN
        wanted = remaining if suspects is None else None
        for task_id in await self._archive.newest(wanted, suspects):
            with suppress(TaskNotFoundError):
                if (record := await self.find(task_id)) and is_selected(record):
                    records[task_id] = record
                    remaining -= 1
            if not remaining:
                break
        return sorted(
            records.items(), key=lambda item: item[1].stages[0].at_unix_ns, reverse=True
        )[:limit]

    async def end(
        self,
        task_id: TaskId,
        task: TaskRecord,
        result: Mapping[str, object],
        error: tuple[str, str] | None,
    ) -> bool:
        """Record a task's outcome; return whether it was persisted."""
        # Persist first, so that an outcome that a client has seen survives a restart.
        data = task.as_bytes(result, error)
        is_persisted = bool(task.stages) and await self._archive.add(
            task_id, RECORD_NAME, data
        )
        task.end(result, error)
        return is_persisted


def _stage(document: object) -> Stage:
    match document:
        case {
            "stage": str(stage),
            "text": str(text),
            "data": None | dict() as data,
            "at_unix_ns": int(at_unix_ns),
        }:
            return Stage(stage, text, data, at_unix_ns)
    raise StoreCorruptError("corrupt task record: invalid stage")


def _field(result: Mapping[str, object], part: str, name: str) -> object:
    section = result.get(part)
    return section.get(name) if isinstance(section, dict) else None


def result_or_raise(task: TaskRecord) -> Mapping[str, object]:
    """Return the report of a finished task, or raise `CommandError` if it failed."""
    result = task.result or {}
    if task.error is not None:
        raise CommandError(*task.error, result, task.hint)
    return result
