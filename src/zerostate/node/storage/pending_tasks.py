"""Tasks that this peer has begun, and that have not ended for it: also after a crash."""

import base64
import json
import logging
import shutil
from collections import OrderedDict
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final, Self, final

import trio

from zerostate._base.files import write_new, write_over
from zerostate.errors import (
    ConfigError,
    ManifestError,
    StoreCorruptError,
    StoreUnavailableError,
)
from zerostate.execution.manifest import load_manifest
from zerostate.ids import GuildId, PeerId, TaskId, parse_task_id
from zerostate.node.storage.disk import (
    DIRECTORY_MODE,
    DRAFT_SUFFIX,
    INPUT_NAME,
    MIN_FREE_BYTES,
    MODULE_NAME,
    SpareFiles,
    load_json,
    require_room,
)
from zerostate.node.submission import TaskFiles, TaskSubmission

MAX_BEGUN: Final = 1_000
"""Tasks that are kept, some KB each, almost all of them manifest. The oldest goes first:
its executor has not sent a result for as long as a thousand later ones took."""

SUBMISSIONS_NAME: Final = "orders"
"""Directory beside them: what those consist of that no executor has."""

_VERSION: Final = 1
_SUBMISSION_VERSION: Final = 1
_SUBMISSION_NAME: Final = "order"
_SHARED_NAME: Final = "shared"

_logger: Final = logging.getLogger("zerostate.node")


@dataclass(frozen=True, slots=True)
class ExpectedTask:
    """What the requester knows of its own task, from its own bytes."""

    task_id: TaskId
    trace_id: str
    guild_id: GuildId
    requester: PeerId
    executor: PeerId
    manifest: bytes
    """Sealed, as the executor was sent it."""
    input_sha256: str
    """In hex."""
    input_bytes: int | None = None
    """Its length; None for tasks that were begun by an older version."""


@final
@dataclass(frozen=True, slots=True)
class Begun:
    """What is known of a task before its result is there."""

    since_unix_ns: int
    trace_id: str
    traceparent: str
    """Of the task's root span; empty if it has none."""

    asked: ExpectedTask | None = None
    """What its result has to prove; None as long as nobody was asked to run it."""

    @property
    def is_recorded(self) -> bool:
        """Whether its trace is, and can be looked at."""
        # The last bit of `traceparent` (W3C Trace Context section 3.2.2.5.1).
        return self.traceparent.endswith(("1", "3", "5", "7", "9", "b", "d", "f"))

    def as_bytes(self) -> bytes:
        """Return it as JSON."""
        asked = None
        if self.asked is not None:
            manifest = base64.b64encode(self.asked.manifest).decode()
            asked = asdict(self.asked) | {"manifest": manifest}
        document = {"version": _VERSION, **asdict(self), "asked": asked}
        return json.dumps(document).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        """Return what `as_bytes` has written.

        Raises:
            StoreCorruptError: It has not written that.
        """
        match load_json(data, "a begun task"):
            case {
                "version": 1,
                "since_unix_ns": int(since_unix_ns),
                "trace_id": str(trace_id),
                "traceparent": str(traceparent),
                "asked": None | dict() as asked,
            }:
                return cls(since_unix_ns, trace_id, traceparent, _asked(asked))
        raise StoreCorruptError("not a begun task, or not of version 1")


@final
class BegunTasks:
    """A file for each task, of this user alone. Made once for a node.

    Args:
        directory: Made if missing, mode 0700.
        min_free_bytes: Room on the disk without which no task is begun.

    Raises:
        ConfigError: `directory` cannot be used.
    """

    def __init__(
        self, directory: Path, *, min_free_bytes: int = MIN_FREE_BYTES
    ) -> None:
        self._directory: Final = directory
        self._min_free_bytes: Final = min_free_bytes
        self._one_at_a_time: Final = trio.CapacityLimiter(1)
        try:
            directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            self._tasks: Final = _found(directory)
            self._submissions: Final = Submissions(
                directory / SUBMISSIONS_NAME, self._tasks
            )
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc

    def __len__(self) -> int:
        """Return how many there are."""
        return len(self._tasks)

    def get(self, task_id: TaskId) -> Begun | None:
        """Return what is known of a task that has not ended."""
        return self._tasks.get(task_id)

    def all(self) -> Mapping[TaskId, Begun]:
        """Return those that have not ended, the oldest first."""
        return dict(self._tasks)

    async def keep(
        self,
        task_id: TaskId,
        begun: Begun,
        submitted: tuple[TaskSubmission, TaskFiles] | None = None,
    ) -> None:
        """Make durable what is known of a task now.

        Args:
            task_id: The task.
            begun: What is known.
            submitted: What it consists of, for `submission`: kept if there is room, until
                somebody has been asked to run it.

        Raises:
            StoreUnavailableError: The disk refused; what was known before stays.
        """
        await trio.to_thread.run_sync(
            self._keep, task_id, begun, submitted, limiter=self._one_at_a_time
        )
        self._tasks[task_id] = begun
        while len(self._tasks) > MAX_BEGUN:
            await self.end(next(iter(self._tasks)))

    async def submission(
        self, task_id: TaskId
    ) -> tuple[TaskSubmission, TaskFiles] | None:
        """Return what a task consists of; None if it is not kept.

        Raises:
            StoreError: It cannot be read.
        """
        return await trio.to_thread.run_sync(
            self._submissions.read, task_id, limiter=self._one_at_a_time
        )

    def cancel(self, task_id: TaskId) -> None:
        """Forget, until a restart, which executor was asked to run a task."""
        begun = self._tasks.get(task_id)
        if begun is not None:
            self._tasks[task_id] = replace(begun, asked=None)

    async def end(self, task_id: TaskId) -> None:
        """Forget a task: what came of it is kept elsewhere."""
        self._tasks.pop(task_id, None)
        await trio.to_thread.run_sync(
            self._remove, task_id, limiter=self._one_at_a_time
        )

    def _keep(
        self,
        task_id: TaskId,
        begun: Begun,
        submitted: tuple[TaskSubmission, TaskFiles] | None,
    ) -> None:
        if task_id not in self._tasks:
            require_room(self._directory, min_free_bytes=self._min_free_bytes)
        if submitted is not None:
            self._submissions.keep(task_id, *submitted)
        try:
            write_over(self._directory / task_id, begun.as_bytes())
        except OSError as exc:
            if submitted is not None:
                self._submissions.drop(task_id)
            raise StoreUnavailableError(
                f"{self._directory}: {exc.strerror}; no task can be begun"
            ) from exc
        if begun.asked is not None:
            self._submissions.drop(task_id)

    def _remove(self, task_id: TaskId) -> None:
        self._submissions.drop(task_id)
        try:
            (self._directory / task_id).unlink(missing_ok=True)
        except OSError as exc:
            _logger.warning("%s is looked for again after a restart: %s", task_id, exc)


def _asked(document: Mapping[str, object] | None) -> ExpectedTask | None:
    match document:
        case None:
            return None
        case {
            "task_id": str(task_id),
            "trace_id": str(trace_id),
            "guild_id": str(guild_id),
            "requester": str(requester),
            "executor": str(executor),
            "manifest": str(manifest),
            "input_sha256": str(input_sha256),
        }:
            return ExpectedTask(
                task_id=TaskId(task_id),
                trace_id=trace_id,
                guild_id=GuildId(guild_id),
                requester=PeerId(requester),
                executor=PeerId(executor),
                manifest=base64.b64decode(manifest),
                input_sha256=input_sha256,
                input_bytes=_length(document.get("input_bytes")),
            )
    raise StoreCorruptError("not what an executor was asked")


def _length(value: object) -> int | None:
    return value if isinstance(value, int) else None


def _found(directory: Path) -> OrderedDict[TaskId, Begun]:
    tasks = []
    for path in directory.iterdir():
        # Drafts, and whatever else somebody has put there, are left alone.
        with suppress(ValueError):
            task_id = parse_task_id(path.name)
            try:
                tasks.append((task_id, Begun.from_bytes(path.read_bytes())))
            except StoreCorruptError as exc:
                _logger.warning("%s is given up: %s", path, exc)
    tasks.sort(key=lambda each: each[1].since_unix_ns)
    return OrderedDict(tasks)


@final
class Submissions:
    """A directory for each task; modules and inputs that several have, once.

    Not for several threads.

    Args:
        directory: Made if missing, mode 0700.
        known: The tasks that there are; what is kept of others is deleted.

    Raises:
        OSError: `directory` cannot be used.
    """

    def __init__(self, directory: Path, known: Container[str]) -> None:
        self._directory: Final = directory
        self._shared: Final = SpareFiles(directory / _SHARED_NAME)
        directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
        places = [one for one in directory.iterdir() if one.name != _SHARED_NAME]
        for place in places:
            if place.name not in known:
                shutil.rmtree(place, ignore_errors=True)
        self._shared.restore(one for one in places if one.name in known)

    def keep(
        self, task_id: TaskId, submission: TaskSubmission, files: TaskFiles
    ) -> None:
        """Keep a task, if there is room.

        Without it, the task can be run all the same, and the log says why it is not kept.
        """
        draft = self._directory / (task_id + DRAFT_SUFFIX)
        place = self._directory / task_id
        try:
            needed_bytes = MIN_FREE_BYTES + files.size_bytes
            require_room(self._directory, min_free_bytes=needed_bytes)
            draft.mkdir(mode=DIRECTORY_MODE)
            write_new(draft / _SUBMISSION_NAME, _submission_document(submission, files))
            parts = {MODULE_NAME: files.module, INPUT_NAME: files.input}
            self._shared.link(draft, parts)
            draft.rename(place)
            self._shared.adopt(place)
        except (OSError, StoreUnavailableError) as exc:
            _logger.warning("a restart would end %s: %s", task_id, exc)
            shutil.rmtree(draft, ignore_errors=True)
            self._shared.drop_unused()

    def read(self, task_id: TaskId) -> tuple[TaskSubmission, TaskFiles] | None:
        """Return a task as it was submitted; None if it is not kept.

        Raises:
            StoreCorruptError: It is not what `keep` has written.
            StoreUnavailableError: It cannot be read.
        """
        place = self._directory / task_id
        try:
            document = (place / _SUBMISSION_NAME).read_bytes()
            module = (place / MODULE_NAME).read_bytes()
            task_input = (place / INPUT_NAME).read_bytes()
        except FileNotFoundError:
            return None
        except OSError as exc:
            raise StoreUnavailableError(f"{place}: {exc.strerror}") from exc
        try:
            return _parse_submission(document, module, task_input)
        except (ManifestError, ValueError, RecursionError) as exc:
            raise StoreCorruptError(f"{place}: {exc}") from exc

    def drop(self, task_id: TaskId) -> None:
        """Forget a task; does nothing if it is not kept."""
        place = self._directory / task_id
        if place.exists():
            self._shared.release(place)
            shutil.rmtree(place, ignore_errors=True)


def _submission_document(submission: TaskSubmission, files: TaskFiles) -> bytes:
    paths = (submission.output_path, submission.output_dir)
    output_path, output_dir = (None if one is None else str(one) for one in paths)
    document = {
        "version": _SUBMISSION_VERSION,
        "manifest": files.manifest.model_dump(mode="json"),
        "members": submission.members,
        "deadline_s": submission.deadline_s,
        "queue_s": submission.queue_s,
        "output_path": output_path,
        "output_dir": output_dir,
    }
    return json.dumps(document).encode()


def _parse_submission(
    document: bytes, module: bytes, task_input: bytes
) -> tuple[TaskSubmission, TaskFiles]:
    match json.loads(document):
        case {
            "version": 1,
            "manifest": dict(manifest),
            "members": int(members),
            "deadline_s": int() | float() as deadline_s,
            "queue_s": int() | float() as queue_s,
            "output_path": None | str() as output_path,
            "output_dir": None | str() as output_dir,
        }:
            submission = TaskSubmission(
                module_path=Path(MODULE_NAME),
                input_path=None,
                manifest={},
                members=members,
                deadline_s=deadline_s,
                queue_s=queue_s,
                output_path=None if output_path is None else Path(output_path),
                output_dir=None if output_dir is None else Path(output_dir),
            )
            parsed = load_manifest(json.dumps(manifest).encode())
            return submission, TaskFiles(module, task_input, parsed)
    raise ValueError("not a submission, or not of version 1")
