"""Crash-safe store of the submitted tasks that have not finished yet."""

import base64
import json
import logging
import shutil
from collections import OrderedDict
from collections.abc import Container, Mapping
from contextlib import suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final, Self, final, get_args

import trio

from zerostate._base.files import replace_atomically, write_new
from zerostate.errors import (
    BundleError,
    ConfigError,
    ManifestError,
    StoreCorruptError,
    StoreUnavailableError,
)
from zerostate.execution.bundle import pack, unpack
from zerostate.execution.contents import HashedBytes, find_module, intern_module
from zerostate.execution.manifest import load_manifest
from zerostate.ids import GuildId, PeerId, TaskId, parse_task_id
from zerostate.node.storage.disk import (
    DIRECTORY_MODE,
    DRAFT_SUFFIX,
    FILES_NAME,
    INPUT_NAME,
    MIN_FREE_BYTES,
    MODULE_NAME,
    SharedFileStore,
    fields_of,
    load_json,
    require_free_space,
)
from zerostate.node.submission import JobPart, SpotCheckBy, TaskFiles, TaskSubmission

MAX_PENDING: Final = 1_000
"""Maximum number of pending tasks, a few KB each; the oldest is evicted first."""

SUBMISSIONS_NAME: Final = "orders"
"""Subdirectory that stores the submissions of unfinished tasks."""

_VERSION: Final = 1
_SUBMISSION_NAME: Final = "order"
_SHARED_NAME: Final = "shared"
_SPOT_CHECK_BY: Final = {name: name for name in get_args(SpotCheckBy)}

_logger: Final = logging.getLogger("zerostate.node")


@dataclass(frozen=True, slots=True)
class ExpectedTask:
    """The values that a receipt must match, computed by the requester from its own data."""

    task_id: TaskId
    trace_id: str
    guild_id: GuildId
    requester: PeerId
    executor: PeerId
    manifest: bytes
    """The sealed manifest, as sent to the executor."""
    input_sha256: str
    """Hex SHA-256 of the input."""
    input_bytes: int | None = None
    """Input size; None for tasks started by an older version."""


@final
@dataclass(frozen=True, slots=True)
class PendingTask:
    """Persistent state of a task that has no result yet."""

    since_unix_ns: int
    trace_id: str
    traceparent: str
    """Context of the task's root span; empty if there is none."""

    expected: ExpectedTask | None = None
    """Expected values of the receipt; None until an executor has accepted the task."""

    is_checked: bool = False
    """Whether the result must pass a spot check."""

    @property
    def is_recorded(self) -> bool:
        # The last bit of `traceparent` (W3C Trace Context section 3.2.2.5.1).
        return self.traceparent.endswith(("1", "3", "5", "7", "9", "b", "d", "f"))

    def as_bytes(self) -> bytes:
        expected = None
        if self.expected is not None:
            manifest = base64.b64encode(self.expected.manifest).decode()
            expected = fields_of(self.expected) | {"manifest": manifest}
        document = {
            "version": _VERSION,
            "since_unix_ns": self.since_unix_ns,
            "trace_id": self.trace_id,
            "traceparent": self.traceparent,
            "asked": expected,
            **({"checked": True} if self.is_checked else {}),
        }
        return json.dumps(document).encode()

    @classmethod
    def from_bytes(cls, data: bytes) -> Self:
        match load_json(data, "pending task"):
            case {
                "version": 1,
                "since_unix_ns": int(since_unix_ns),
                "trace_id": str(trace_id),
                "traceparent": str(traceparent),
                "asked": None | dict() as expected,
                **optional,
            }:
                return cls(
                    since_unix_ns,
                    trace_id,
                    traceparent,
                    _parse_expected(expected),
                    is_checked=optional.get("checked") is True,
                )
        raise StoreCorruptError("corrupt pending task: expected a version 1 document")


@final
class PendingTaskStore:
    """A node's pending tasks, stored as one private file each.

    Raises:
        ConfigError: `directory`, created with mode 0700 if missing, is not accessible.
    """

    def __init__(
        self, directory: Path, *, min_free_bytes: int = MIN_FREE_BYTES
    ) -> None:
        self._directory: Final = directory
        self.shared_directory: Final = directory / SUBMISSIONS_NAME / _SHARED_NAME
        self._min_free_bytes: Final = min_free_bytes
        self._io_limiter: Final = trio.CapacityLimiter(1)
        try:
            directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            self._tasks: Final = _load_all(directory)
            self._submissions: Final = Submissions(
                directory / SUBMISSIONS_NAME, self._tasks
            )
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc

    def __len__(self) -> int:
        return len(self._tasks)

    def get(self, task_id: TaskId) -> PendingTask | None:
        return self._tasks.get(task_id)

    def all(self) -> Mapping[TaskId, PendingTask]:
        return dict(self._tasks)

    async def save(
        self,
        task_id: TaskId,
        pending: PendingTask,
        submitted: tuple[TaskSubmission, TaskFiles] | None = None,
    ) -> None:
        """Persist the current state of a task.

        `submitted` is stored for `submission`, space permitting, until `end` or
        `drop_submission`.

        Raises:
            StoreUnavailableError: The write failed; the previous state is unchanged.
        """
        await trio.to_thread.run_sync(
            self._persist, task_id, pending, submitted, limiter=self._io_limiter
        )
        self._tasks[task_id] = pending
        while len(self._tasks) > MAX_PENDING:
            await self.end(next(iter(self._tasks)))

    def add_unsaved(self, task_id: TaskId, pending: PendingTask) -> None:
        """Track a task in memory only, until `save` persists its assignment.

        Raises:
            StoreUnavailableError: The disk is too full to start a task.
        """
        require_free_space(self._directory, min_free_bytes=self._min_free_bytes)
        self._tasks[task_id] = pending

    async def submission(
        self, task_id: TaskId
    ) -> tuple[TaskSubmission, TaskFiles] | None:
        """Return a task's stored submission and files, or None.

        Raises:
            StoreError: The submission is unreadable.
        """
        return await trio.to_thread.run_sync(
            self._submissions.read, task_id, limiter=self._io_limiter
        )

    def has_submission(self, task_id: TaskId) -> bool:
        return (self._directory / SUBMISSIONS_NAME / task_id).exists()

    async def drop_submission(self, task_id: TaskId) -> None:
        await trio.to_thread.run_sync(
            self._submissions.drop, task_id, limiter=self._io_limiter
        )

    def cancel(self, task_id: TaskId) -> None:
        """Clear a task's executor assignment, in memory only."""
        pending = self._tasks.get(task_id)
        if pending is not None:
            self._tasks[task_id] = replace(pending, expected=None)

    async def end(self, task_id: TaskId) -> None:
        """Remove a task whose outcome has been persisted elsewhere."""
        self._tasks.pop(task_id, None)
        await trio.to_thread.run_sync(self._remove, task_id, limiter=self._io_limiter)

    def _persist(
        self,
        task_id: TaskId,
        pending: PendingTask,
        submitted: tuple[TaskSubmission, TaskFiles] | None,
    ) -> None:
        if task_id not in self._tasks:
            require_free_space(self._directory, min_free_bytes=self._min_free_bytes)
        if submitted is not None:
            self._submissions.save(task_id, *submitted)
        try:
            replace_atomically(self._directory / task_id, pending.as_bytes())
        except OSError as exc:
            if submitted is not None:
                self._submissions.drop(task_id)
            raise StoreUnavailableError(
                f"{self._directory}: {exc.strerror}; cannot start tasks"
            ) from exc

    def _remove(self, task_id: TaskId) -> None:
        self._submissions.drop(task_id)
        try:
            (self._directory / task_id).unlink(missing_ok=True)
        except OSError as exc:
            _logger.warning(
                "failed to remove pending task %s; a restart will recover it again: %s",
                task_id,
                exc,
            )


def _parse_expected(document: Mapping[str, object] | None) -> ExpectedTask | None:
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
    raise StoreCorruptError("corrupt pending task: invalid field 'asked'")


def _length(value: object) -> int | None:
    return value if isinstance(value, int) else None


def _load_all(directory: Path) -> OrderedDict[TaskId, PendingTask]:
    tasks = []
    for path in directory.iterdir():
        # Ignore temporary and unrelated files.
        with suppress(ValueError):
            task_id = parse_task_id(path.name)
            try:
                tasks.append((task_id, PendingTask.from_bytes(path.read_bytes())))
            except StoreCorruptError as exc:
                _logger.warning("skipping pending task %s: %s", path, exc)
    tasks.sort(key=lambda item: item[1].since_unix_ns)
    return OrderedDict(tasks)


@final
class Submissions:
    """Stored submissions, one directory per task, with deduplicated modules and inputs.

    Not thread-safe.

    Args:
        directory: Created with mode 0700 if missing.
        known: Ids of the pending tasks; all other submissions are deleted.

    Raises:
        OSError: `directory` is not accessible.
    """

    def __init__(self, directory: Path, known: Container[str]) -> None:
        self._directory: Final = directory
        self._shared: Final = SharedFileStore(directory / _SHARED_NAME)
        directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
        task_dirs = [path for path in directory.iterdir() if path.name != _SHARED_NAME]
        for task_dir in task_dirs:
            if task_dir.name not in known:
                shutil.rmtree(task_dir, ignore_errors=True)
        self._shared.restore(path for path in task_dirs if path.name in known)

    def save(
        self, task_id: TaskId, submission: TaskSubmission, files: TaskFiles
    ) -> None:
        """Store a submission. On failure, log a warning: the task runs but is not recoverable."""
        draft = self._directory / (task_id + DRAFT_SUFFIX)
        task_dir = self._directory / task_id
        try:
            needed_bytes = MIN_FREE_BYTES + files.size_bytes
            require_free_space(self._directory, min_free_bytes=needed_bytes)
            draft.mkdir(mode=DIRECTORY_MODE)
            parts = split_files(files, INPUT_NAME)
            version = 2 if FILES_NAME in parts else 1
            document = _submission_document(submission, files, version)
            write_new(draft / _SUBMISSION_NAME, document)
            self._shared.link(draft, parts)
            draft.rename(task_dir)
            self._shared.adopt(task_dir)
        except (OSError, StoreUnavailableError) as exc:
            _logger.warning(
                "failed to store %s; it will not survive a restart: %s", task_id, exc
            )
            shutil.rmtree(draft, ignore_errors=True)
            self._shared.drop_unused()

    def read(self, task_id: TaskId) -> tuple[TaskSubmission, TaskFiles] | None:
        """Return a stored submission and its files, or None.

        Raises:
            StoreCorruptError: The stored submission is invalid.
            StoreUnavailableError: An I/O error occurred.
        """
        task_dir = self._directory / task_id
        try:
            document = (task_dir / _SUBMISSION_NAME).read_bytes()
            module = self._read_module(task_dir / MODULE_NAME)
            task_input = self._shared.read(task_dir / INPUT_NAME)
            if (task_dir / FILES_NAME).exists():
                named = unpack((task_dir / FILES_NAME).read_bytes()).files
                task_input = HashedBytes(pack(task_input, named))
            return _parse_submission(document, module, task_input)
        except FileNotFoundError:
            return None
        except OSError as exc:
            raise StoreUnavailableError(f"{task_dir}: {exc.strerror}") from exc
        except (BundleError, ManifestError, ValueError, RecursionError) as exc:
            raise StoreCorruptError(f"{task_dir}: {exc}") from exc

    def _read_module(self, path: Path) -> bytes:
        module = find_module(self._shared.sha256_of(path))
        return module or intern_module(path.read_bytes())

    def drop(self, task_id: TaskId) -> None:
        task_dir = self._directory / task_id
        if task_dir.exists():
            self._shared.release(task_dir)
            shutil.rmtree(task_dir, ignore_errors=True)


def split_files(files: TaskFiles, stdin_name: str) -> dict[str, bytes]:
    """Return the contents to store by file name; tasks can then share their named files."""
    if files.manifest.files and (bundle := unpack(files.input)).files:
        stdin, named = HashedBytes(bundle.stream), HashedBytes(pack(b"", bundle.files))
        return {MODULE_NAME: files.module, stdin_name: stdin, FILES_NAME: named}
    return {MODULE_NAME: files.module, INPUT_NAME: files.input}


def _submission_document(
    submission: TaskSubmission, files: TaskFiles, version: int
) -> bytes:
    paths = (submission.output_path, submission.output_dir)
    output_path, output_dir = (None if path is None else str(path) for path in paths)
    document = {
        "version": version,
        "manifest": files.manifest.model_dump(mode="json"),
        "members": submission.members,
        "deadline_s": submission.deadline_s,
        "queue_s": submission.queue_s,
        "output_path": output_path,
        "output_dir": output_dir,
        "job": None if submission.job is None else asdict(submission.job),
        "spot_check_by": submission.spot_check_by,
        "spot_check_ratio": submission.spot_check_ratio,
    }
    return json.dumps(document).encode()


def _parse_submission(
    document: bytes, module: bytes, task_input: bytes
) -> tuple[TaskSubmission, TaskFiles]:
    match json.loads(document):
        case {
            "version": 1 | 2,
            "manifest": dict(manifest),
            "members": int(members),
            "deadline_s": int() | float() as deadline_s,
            "queue_s": int() | float() as queue_s,
            "output_path": None | str() as output_path,
            "output_dir": None | str() as output_dir,
            **optional,
        }:
            ratio = optional.get("spot_check_ratio")
            submission = TaskSubmission(
                module_path=Path(MODULE_NAME),
                input_path=None,
                manifest={},
                members=members,
                deadline_s=deadline_s,
                queue_s=queue_s,
                output_path=None if output_path is None else Path(output_path),
                output_dir=None if output_dir is None else Path(output_dir),
                job=_parse_job(optional.get("job")),
                spot_check_ratio=ratio if isinstance(ratio, float) else None,
                spot_check_by=_SPOT_CHECK_BY.get(str(optional.get("spot_check_by"))),
            )
            parsed = load_manifest(json.dumps(manifest).encode())
            return submission, TaskFiles(module, task_input, parsed)
    raise ValueError("corrupt submission: expected a version 1 or 2 document")


def _parse_job(document: object) -> JobPart | None:
    match document:
        case {
            "job_id": str(job_id),
            "label": str(label),
            "attempt": int(attempt),
            **rest,
        }:
            is_limited = rest.get("is_budget_limited") is True
            return JobPart(job_id, label, attempt, is_limited)
    return None
