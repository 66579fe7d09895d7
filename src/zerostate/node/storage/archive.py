"""On-disk archive of the evidence and outcomes of submitted tasks."""

import logging
import os
import shutil
from collections import OrderedDict
from collections.abc import Iterator, Mapping
from contextlib import suppress
from errno import EEXIST
from pathlib import Path
from typing import Final, final

import trio

from zerostate._base.files import replace_atomically, write_new
from zerostate.errors import ConfigError, StoreCorruptError, StoreUnavailableError
from zerostate.ids import TaskId, parse_task_id
from zerostate.node.storage.disk import (
    DIRECTORY_MODE,
    DRAFT_SUFFIX,
    MIN_FREE_BYTES,
    SPARE_NAMES,
    SharedFileStore,
)

MAX_TASKS: Final = 1_000
"""Maximum number of archived tasks. The oldest task without a debt is evicted first."""

MAX_BYTES: Final = 1 << 30
"""Maximum total size of the archive. A single output can be up to 64 MiB."""

MAX_SPARE_BYTES: Final = 256 << 20
"""The share of `MAX_BYTES` available for modules and inputs.

A task has up to 64 MiB of them, so at least the last four tasks can be replayed. They
are evicted oldest first, and before any evidence.
"""

RESERVED_BYTES: Final = MIN_FREE_BYTES + (128 << 20)
"""Disk space that modules and inputs leave free: enough to start another task, and to
store the largest input and output."""

RECEIPT_NAME: Final = "receipt"
"""File with the executor's sealed receipt, as received."""

MANIFEST_NAME: Final = "manifest"
"""File with the sealed manifest, as sent to the executor."""

OUTPUT_NAME: Final = "output"
"""File with the output, as received."""

STDERR_NAME: Final = "stderr"
"""File with the tail of the module's standard error, if any."""

STDOUT_NAME: Final = "stdout"
"""File with the partial standard output of a failed module, if any."""

WITNESS_NAME: Final = "witness"
"""File with a witness's signed statement about the receipt, as received."""

SPOT_CHECK_NAME: Final = "spot-check"
"""File with the verdict of the result's spot check, if it had one."""

DEBT_NAME: Final = "debt"
"""File that marks a task as unpaid.

Unpaid tasks are evicted last, because they cannot be paid without their evidence.
"""

SHARED_NAME: Final = "shared"
"""Directory of deduplicated modules and inputs, next to the task directories."""

RECORD_NAME: Final = "record"
"""File with the task's serialised `TaskRecord`."""

MAX_FILE_BYTES: Final = 1 << 20
"""Default read limit. A record with 100 stages is about 20 KB; evidence is no larger.
"""

_BACKUP_SUFFIX: Final = ".old"

_logger: Final = logging.getLogger("zerostate.node")


@final
class TaskArchive:
    """A size-limited archive with one private directory per task.

    Must be created in a trio task. Task directories are created atomically, so a crash
    never leaves a partial one. `max_spare_bytes` limits modules and inputs, after
    deduplication.

    Raises:
        ConfigError: `directory`, created with mode 0700 if missing, is not accessible.
    """

    def __init__(
        self,
        directory: Path,
        *,
        max_tasks: int = MAX_TASKS,
        max_bytes: int = MAX_BYTES,
        max_spare_bytes: int = MAX_SPARE_BYTES,
    ) -> None:
        self._directory = directory.absolute()
        self._max_tasks = max_tasks
        self._max_bytes = max_bytes
        self._max_spare_bytes = max_spare_bytes
        self._spare = SharedFileStore(self._directory / SHARED_NAME)
        self._io_limiter = trio.CapacityLimiter(1)
        try:
            self._directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            _remove_drafts(self._directory)
            self._sizes = OrderedDict(_scan(self._directory))
            self._spare.restore(self._directory / task_id for task_id in self._sizes)
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc
        self._evict_to_fit(0)

    def link_from(self, directory: Path) -> None:
        """Reuse the files of another `SharedFileStore` instead of writing copies."""
        self._spare.source = directory

    async def save(
        self,
        task_id: TaskId,
        files: Mapping[str, bytes],
        spare: Mapping[str, bytes] | None = None,
    ) -> Path | None:
        """Archive a task's evidence; return its directory, or None after logging a failure.

        `spare` holds the files needed for a replay, keyed by `SPARE_NAMES`. They are
        skipped if space is short, and evicted before any evidence.
        """
        return await trio.to_thread.run_sync(
            self._store, task_id, files, spare or {}, limiter=self._io_limiter
        )

    async def add(self, task_id: TaskId, name: str, data: bytes) -> bool:
        """Add or replace one file of a task; return False after logging a failure."""
        return await trio.to_thread.run_sync(
            self._add, task_id, name, data, limiter=self._io_limiter
        )

    async def reclaim_space(self) -> None:
        """Evict modules and inputs until `RESERVED_BYTES` are free. Evidence is retained."""
        if self._unreserved_bytes() < 0:
            await trio.to_thread.run_sync(
                self._evict_spare, 0, {}, limiter=self._io_limiter
            )

    def directory_of(self, task_id: TaskId) -> Path:
        return self._directory / task_id

    async def read(
        self, task_id: TaskId, name: str, *, max_bytes: int = MAX_FILE_BYTES
    ) -> bytes | None:
        """Return the contents of a task's file, or None if it does not exist.

        Raises:
            StoreUnavailableError: The file cannot be read.
            StoreCorruptError: The file is larger than `max_bytes`.
        """
        path = self._directory / task_id / name
        return await trio.to_thread.run_sync(
            _read, path, max_bytes, limiter=self._io_limiter
        )

    async def remove(self, task_id: TaskId, name: str) -> None:
        """Delete a task's file if it exists. A failure is logged, not raised."""
        await trio.to_thread.run_sync(
            self._remove, task_id, name, limiter=self._io_limiter
        )

    async def tasks_with_file(self, name: str) -> tuple[TaskId, ...]:
        """Return the ids of the tasks that have a file called `name`, oldest first."""
        return await trio.to_thread.run_sync(
            self._tasks_with_file, name, limiter=self._io_limiter
        )

    def _tasks_with_file(self, name: str) -> tuple[TaskId, ...]:
        return tuple(task_id for task_id in self._sizes if self._has(task_id, name))

    def _remove(self, task_id: TaskId, name: str) -> None:
        path = self._directory / task_id / name
        size = _size(path)
        try:
            path.unlink(missing_ok=True)
        except OSError as exc:
            _logger.warning(
                "failed to delete the %s file of %s: %s", name, task_id, exc
            )
        else:
            if task_id in self._sizes:
                self._sizes[task_id] -= size

    def _add(self, task_id: TaskId, name: str, data: bytes) -> bool:
        if task_id not in self._sizes:
            return self._store(task_id, {name: data}, {}) is not None
        task_dir = self._directory / task_id
        # Remove the task from the index, so that it cannot evict itself.
        old_size = self._sizes.pop(task_id)
        size = old_size - _size(task_dir / name) + len(data)
        self._evict_to_fit(size)
        try:
            replace_atomically(task_dir / name, data)
        except OSError as exc:
            _logger.warning(
                "failed to archive the %s file of %s: %s", name, task_id, exc
            )
            self._sizes[task_id] = old_size
            return False
        self._sizes[task_id] = size
        return True

    def _store(
        self, task_id: TaskId, files: Mapping[str, bytes], spare: Mapping[str, bytes]
    ) -> Path | None:
        size = sum(map(len, files.values()))
        task_dir = self._directory / task_id
        draft = self._directory / (task_id + DRAFT_SUFFIX)
        backup = self._directory / (task_id + _BACKUP_SUFFIX)
        has_room = self._evict_to_fit(size, spare)
        try:
            draft.mkdir(mode=DIRECTORY_MODE)
            for name, data in files.items():
                write_new(draft / name, data)
            if has_room:
                self._link(draft, spare, task_id)
            if is_replacement := task_dir.exists():
                # A failure was archived earlier, and a late result has now arrived.
                _check_new(files, task_dir)
                self._spare.release(task_dir)
                size += _link_others(task_dir, draft)
                task_dir.rename(backup)
            draft.rename(task_dir)
        except OSError as exc:
            _logger.warning("failed to archive the evidence of %s: %s", task_id, exc)
            shutil.rmtree(draft, ignore_errors=True)
            if backup.exists():
                backup.rename(task_dir)
            return None
        else:
            if is_replacement:
                shutil.rmtree(backup, ignore_errors=True)
            self._sizes.pop(task_id, None)
            self._sizes[task_id] = size
            self._spare.adopt(task_dir)
            return task_dir
        finally:
            self._spare.drop_unused()

    def _link(self, draft: Path, spare: Mapping[str, bytes], task_id: TaskId) -> None:
        """Store the replay files. A failure is only logged, so the evidence is still archived."""
        try:
            self._spare.link(draft, spare)
        except OSError as exc:
            _logger.warning(
                "failed to archive the module and input of %s: %s", task_id, exc
            )

    def _evict_to_fit(
        self, size: int, spare: Mapping[str, bytes] | None = None
    ) -> bool:
        """Evict tasks to free `size` bytes; return whether there is also room for `spare`."""
        while self._sizes and (
            len(self._sizes) >= self._max_tasks
            or sum(self._sizes.values()) + size > self._max_bytes
        ):
            self._evict_one()
        return self._evict_spare(size, spare or {})

    def _evict_spare(self, size: int, spare: Mapping[str, bytes]) -> bool:
        limit_bytes = min(
            self._max_spare_bytes,
            self._max_bytes - sum(self._sizes.values()) - size,
            self._spare.total_bytes + self._unreserved_bytes() - size,
        )
        return self._spare.evict_to_fit(spare, limit_bytes)

    def _unreserved_bytes(self) -> int:
        try:
            return shutil.disk_usage(self._directory).free - RESERVED_BYTES
        except OSError:
            return 0  # the next write reports the failure

    def _evict_one(self) -> None:
        paid = (
            candidate
            for candidate in self._sizes
            if not self._has(candidate, DEBT_NAME)
        )
        task_id = next(paid, None)
        if task_id is None:
            task_id = next(iter(self._sizes))
            _logger.warning("archive is full; evicting unpaid task %s", task_id)
        del self._sizes[task_id]
        self._spare.release(self._directory / task_id)
        shutil.rmtree(self._directory / task_id, ignore_errors=True)

    def _has(self, task_id: TaskId, name: str) -> bool:
        return (self._directory / task_id / name).exists()


def _size(path: Path) -> int:
    try:
        return path.stat().st_size
    except OSError:
        return 0


def _read(path: Path, max_bytes: int) -> bytes | None:
    try:
        with path.open("rb") as file:
            data = file.read(max_bytes + 1)
    except FileNotFoundError:
        return None
    except OSError as exc:
        raise StoreUnavailableError(f"{path}: {exc.strerror}") from exc
    if len(data) > max_bytes:
        raise StoreCorruptError(f"{path}: larger than {max_bytes} bytes")
    return data


def _check_new(files: Mapping[str, bytes], task_dir: Path) -> None:
    """Raise `FileExistsError` if any of `files` exists: evidence is never overwritten."""
    for name in files:
        if (task_dir / name).exists():
            raise FileExistsError(EEXIST, os.strerror(EEXIST), str(task_dir / name))


def _link_others(task_dir: Path, draft: Path) -> int:
    """Hard-link a task's existing files into `draft`; return their total size."""
    size = 0
    for file in task_dir.iterdir():
        (draft / file.name).hardlink_to(file)
        size += _size(file)
    return size


def _remove_drafts(directory: Path) -> None:
    for backup in directory.glob(f"*{_BACKUP_SUFFIX}"):
        # Recover from a crash between moving the old directory aside and renaming the
        # new one.
        if not backup.with_suffix("").exists():
            backup.rename(backup.with_suffix(""))
        shutil.rmtree(backup, ignore_errors=True)
    for draft in directory.glob(f"*{DRAFT_SUFFIX}"):
        shutil.rmtree(draft, ignore_errors=True)


def _scan(directory: Path) -> Iterator[tuple[TaskId, int]]:
    """Yield the id and size of each archived task, oldest first."""
    entries = []
    for task_dir in directory.iterdir():
        # Ignore unrelated entries.
        with suppress(ValueError, OSError):
            task_id = parse_task_id(task_dir.name)
            size = sum(
                file.stat().st_size
                for file in task_dir.iterdir()
                if file.name not in SPARE_NAMES
            )
            entries.append((task_dir.stat().st_mtime_ns, task_id, size))
    for _, task_id, size in sorted(entries):
        yield task_id, size
