"""On-disk archive of the evidence and outcomes of submitted tasks."""

import logging
import os
import shutil
from collections import OrderedDict
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress
from errno import EEXIST
from itertools import islice
from pathlib import Path
from typing import Final, final

import trio

from zerostate._base.files import replace_atomically, write_new
from zerostate.clock import Clock, SystemClock
from zerostate.errors import (
    ConfigError,
    StoreCorruptError,
    StoreError,
    StoreUnavailableError,
)
from zerostate.ids import TaskId, parse_task_id
from zerostate.node.storage.archive_index import ArchiveIndex, Entry
from zerostate.node.storage.disk import (
    DIRECTORY_MODE,
    DRAFT_SUFFIX,
    MIN_FREE_BYTES,
    SPARE_NAMES,
    SharedFileStore,
    load_json,
)
from zerostate.units import NS_PER_S

MAX_AGE_S: Final = 365 * 86_400
"""Default retention period: about the longest lifetime of a payment channel."""

MAX_BYTES: Final = 4 << 30
"""Default limit of the evidence's disk space. A single output can be up to 64 MiB."""

MIN_BYTES: Final = 256 << 20
"""Evidence that is retained on a full disk, so that another program cannot displace it all."""

BLOCK_BYTES: Final = 4096
"""Unit of disk space on common file systems. Most files of a task are much smaller."""

RECENT_TASKS: Final = 5_000
"""Number of paid tasks that retain their module and input, and are read at startup.

Older ones are in the index. ext4 allows 65,000 links to a shared module.
"""

BATCH_TASKS: Final = 64
"""Number of tasks that enter or leave the index in one transaction."""

EXPIRY_INTERVAL_S: Final = 3600.0

MAX_SPARE_BYTES: Final = 256 << 20
"""Limit of the modules and inputs, in addition to that of the evidence.

A task has up to 64 MiB of them, so at least the last four tasks can be replayed. They
are evicted oldest first.
"""

RESERVED_BYTES: Final = MIN_FREE_BYTES + (128 << 20)
"""Disk space that the archive leaves free: enough to start another task, and to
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

Unpaid tasks do not expire and are evicted last, because paying them needs their evidence.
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
    """An archive with one private directory per task, limited by age and size.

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
        max_age_s: float = MAX_AGE_S,
        max_bytes: int = MAX_BYTES,
        max_spare_bytes: int = MAX_SPARE_BYTES,
        clock: Clock | None = None,
    ) -> None:
        self._directory = directory.absolute()
        self._max_age_ns = round(max_age_s * NS_PER_S)
        self._clock = clock or SystemClock()
        self._max_bytes = max_bytes
        self._max_spare_bytes = max_spare_bytes
        self._spare = SharedFileStore(self._directory / SHARED_NAME)
        self._io_limiter = trio.CapacityLimiter(1)
        self._index = ArchiveIndex(self._directory)
        # The tasks that are not in the index, oldest first. They include all unpaid ones.
        self._recent = OrderedDict[TaskId, Entry]()
        self._recent_bytes = 0
        self._unpaid = set[TaskId]()
        try:
            self._directory.mkdir(mode=DIRECTORY_MODE, parents=True, exist_ok=True)
            self._restore()
        except OSError as exc:
            raise ConfigError(f"data_dir: {directory}: {exc.strerror}") from exc

    def _restore(self) -> None:
        names = _remove_drafts(self._directory)
        entries = []
        for name in self._index.restore(names):
            # Ignore unrelated entries.
            with suppress(ValueError, OSError):
                entries.append(self._scan(parse_task_id(name)))
        for entry in sorted(entries, key=lambda entry: entry.modified_ns):
            self._track(entry)
        self._spare.restore(self._directory / task_id for task_id in self._recent)
        self._index_older()
        self._evict_spare(0, {})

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
        skipped if space is short, and evicted before any evidence is.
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
        """Free `RESERVED_BYTES`: evict modules and inputs, then evidence beyond `MIN_BYTES`."""
        if self._unreserved_bytes() < 0:
            await self.expire()

    async def expire(self) -> None:
        """Evict the tasks beyond the limits, in batches that do not hold up other calls."""
        while await trio.to_thread.run_sync(self._expire, limiter=self._io_limiter):
            pass

    async def run(self) -> None:
        """Apply the limits now and then periodically, until cancelled."""
        while True:
            await self.expire()
            await trio.sleep(EXPIRY_INTERVAL_S)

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

    async def newest(
        self, limit: int | None, executors: Collection[str] | None = None
    ) -> list[TaskId]:
        """Return the ids of the last modified tasks, newest first.

        `executors` selects the tasks whose record has a receipt from one of them.
        """
        return await trio.to_thread.run_sync(
            self._newest, limit, executors, limiter=self._io_limiter
        )

    def _newest(
        self, limit: int | None, executors: Collection[str] | None
    ) -> list[TaskId]:
        task_ids = [
            task_id
            for task_id in reversed(self._recent)
            if executors is None or self._executor_of(task_id) in executors
        ]
        try:
            task_ids += self._index.newest(limit, executors)
        except OSError as exc:
            raise StoreUnavailableError(str(exc.strerror)) from exc
        return task_ids[:limit]

    def _tasks_with_file(self, name: str) -> tuple[TaskId, ...]:
        if name == DEBT_NAME:
            return tuple(filter(self._unpaid.__contains__, self._recent))
        oldest = reversed(self._newest(None, None))
        return tuple(
            each for each in oldest if (self._directory / each / name).exists()
        )

    def _remove(self, task_id: TaskId, name: str) -> None:
        path = self._directory / task_id / name
        try:
            if path.exists():
                self._reopen(task_id)
                path.unlink()
                self._track(self._scan(task_id))
        except OSError as exc:
            _logger.warning(
                "failed to delete the %s file of %s: %s", name, task_id, exc
            )

    def _add(self, task_id: TaskId, name: str, data: bytes) -> bool:
        task_dir = self._directory / task_id
        if not task_dir.exists():
            return self._store(task_id, {name: data}, {}) is not None
        try:
            self._reopen(task_id)
            growth_bytes = _disk_bytes(len(data)) - _disk_bytes(_size(task_dir / name))
            self._evict_to_fit(task_id, growth_bytes, {})
            replace_atomically(task_dir / name, data)
        except OSError as exc:
            _logger.warning(
                "failed to archive the %s file of %s: %s", name, task_id, exc
            )
            return False
        self._on_write(task_id)
        return True

    def _store(
        self, task_id: TaskId, files: Mapping[str, bytes], spare: Mapping[str, bytes]
    ) -> Path | None:
        size = BLOCK_BYTES + sum(_disk_bytes(len(data)) for data in files.values())
        task_dir = self._directory / task_id
        draft = self._directory / (task_id + DRAFT_SUFFIX)
        backup = self._directory / (task_id + _BACKUP_SUFFIX)
        try:
            if is_replacement := task_dir.exists():
                self._reopen(task_id)
            has_room = self._evict_to_fit(task_id, size, spare)
            draft.mkdir(mode=DIRECTORY_MODE)
            for name, data in files.items():
                write_new(draft / name, data)
            if has_room:
                self._link(draft, spare, task_id)
            if is_replacement:
                # A failure was archived earlier, and a late result has now arrived.
                _check_new(files, task_dir)
                self._spare.release(task_dir)
                _link_others(task_dir, draft)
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
            self._spare.adopt(task_dir)
            self._on_write(task_id)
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

    def _scan(self, task_id: TaskId) -> Entry:
        """Read a task's entry from its directory, and note whether the task is unpaid."""
        with os.scandir(f"{self._directory}/{task_id}") as found:
            files = {f.name: f.stat() for f in found if f.name not in SPARE_NAMES}
        if DEBT_NAME in files:
            self._unpaid.add(task_id)
        else:
            self._unpaid.discard(task_id)
        # The directory's own time also changes when its module and input are evicted.
        modified_ns = max((each.st_mtime_ns for each in files.values()), default=0)
        size = BLOCK_BYTES + sum(_disk_bytes(each.st_size) for each in files.values())
        return Entry(task_id, modified_ns, size)

    def _track(self, entry: Entry) -> None:
        if earlier := self._recent.get(entry.task_id):
            self._recent_bytes -= earlier.size_bytes
        self._recent[entry.task_id] = entry
        self._recent_bytes += entry.size_bytes

    def _untrack(self, task_id: TaskId) -> None:
        self._recent_bytes -= self._recent.pop(task_id).size_bytes
        self._unpaid.discard(task_id)
        self._spare.release(self._directory / task_id)

    def _reopen(self, task_id: TaskId) -> None:
        """Take a task out of the index before it changes, so that a crash leaves no stale entry."""
        if task_id not in self._recent:
            entry = self._scan(task_id)
            self._index.remove([task_id])
            self._track(entry)

    def _on_write(self, task_id: TaskId) -> None:
        try:
            self._track(self._scan(task_id))
        except OSError as exc:
            _logger.warning("failed to read the directory of %s: %s", task_id, exc)
        else:
            self._recent.move_to_end(task_id)
            self._index_older()

    def _paid(self) -> Iterable[Entry]:
        return (e for e in self._recent.values() if e.task_id not in self._unpaid)

    def _index_older(self) -> None:
        excess = len(self._recent) - len(self._unpaid) - RECENT_TASKS
        if excess < BATCH_TASKS:
            return
        entries = list(islice(self._paid(), excess))
        for entry in entries:
            self._spare.release(self._directory / entry.task_id)
        try:
            self._index.add(
                [e._replace(executor=self._executor_of(e.task_id)) for e in entries]
            )
        except OSError as exc:
            _logger.warning("failed to index archived tasks: %s", exc)
            return
        for entry in entries:
            self._untrack(entry.task_id)

    def _executor_of(self, task_id: TaskId) -> str | None:
        with suppress(StoreError):
            data = _read(self._directory / task_id / RECORD_NAME, MAX_FILE_BYTES)
            match data and load_json(data, "task record"):
                case {"result": {"receipt": {"executor": str(executor)}}}:
                    return executor
        return None

    @property
    def _evidence_bytes(self) -> int:
        return self._index.total_bytes + self._recent_bytes

    def _expire(self) -> bool:
        self._evict_spare(0, {})
        available_bytes = self._evidence_bytes + self._unreserved_bytes()
        limit_bytes = min(self._max_bytes, max(MIN_BYTES, available_bytes))
        before_ns = self._clock.wall_ns() - self._max_age_ns
        return self._evict_paid(limit_bytes, before_ns=before_ns)

    def _evict_to_fit(
        self, task_id: TaskId, size: int, spare: Mapping[str, bytes]
    ) -> bool:
        """Evict other tasks to free `size` bytes; return whether there is also room for `spare`."""
        # An excess over a lowered limit is left to `expire`, which does not block a task.
        limit_bytes = max(self._max_bytes, self._evidence_bytes) - size
        while self._evidence_bytes > limit_bytes:
            if self._evict_paid(limit_bytes, keeps=task_id):
                continue
            unpaid = (each for each in self._recent if each != task_id)
            if self._index.total_bytes or (oldest := next(unpaid, None)) is None:
                break
            _logger.warning("archive is full; evicting unpaid task %s", oldest)
            self._evict(oldest)
        return self._evict_spare(size, spare)

    def _evict_paid(
        self, limit_bytes: int, *, before_ns: int = 0, keeps: TaskId | None = None
    ) -> bool:
        """Evict a batch of paid tasks that exceed a limit; return whether there were any."""
        excess_bytes = self._evidence_bytes - limit_bytes
        try:
            indexed = self._index.oldest(BATCH_TASKS)
            if indexed and excess_bytes > 0:
                # Evict ahead, so that not every new task needs a transaction.
                excess_bytes = max(excess_bytes, BATCH_TASKS * BLOCK_BYTES)
            recent = (entry for entry in self._paid() if entry.task_id != keeps)
            evicted = []
            for entry in indexed or list(islice(recent, BATCH_TASKS)):
                if excess_bytes <= 0 and entry.modified_ns >= before_ns:
                    break
                excess_bytes -= entry.size_bytes
                evicted.append(entry.task_id)
                self._evict(entry.task_id)
            # Last, because the transaction needs disk space.
            self._index.remove(evicted)
        except OSError as exc:
            _logger.warning("failed to evict archived tasks: %s", exc)
            return False
        return bool(evicted)

    def _evict(self, task_id: TaskId) -> None:
        if task_id in self._recent:
            self._untrack(task_id)
        shutil.rmtree(self._directory / task_id, ignore_errors=True)

    def _evict_spare(self, size: int, spare: Mapping[str, bytes]) -> bool:
        limit_bytes = min(
            self._max_spare_bytes,
            self._spare.total_bytes + self._unreserved_bytes() - size,
        )
        return self._spare.evict_to_fit(spare, limit_bytes)

    def _unreserved_bytes(self) -> int:
        try:
            free_bytes = shutil.disk_usage(self._directory).free
            status = os.statvfs(self._directory)
        except OSError:
            return 0  # the next write reports the failure
        if status.f_files:  # small files can use up the inodes before the blocks
            free_bytes = min(free_bytes, status.f_favail * BLOCK_BYTES)
        return free_bytes - RESERVED_BYTES


def _disk_bytes(size_bytes: int) -> int:
    return -(-size_bytes // BLOCK_BYTES) * BLOCK_BYTES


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


def _link_others(task_dir: Path, draft: Path) -> None:
    """Hard-link a task's existing files into `draft`."""
    for file in task_dir.iterdir():
        (draft / file.name).hardlink_to(file)


def _remove_drafts(directory: Path) -> set[str]:
    """Clean up after a crash, and return the names in `directory`."""
    names = set(os.listdir(directory))  # noqa: PTH208  # a Path for each task is slow
    for name in [n for n in names if n.endswith((_BACKUP_SUFFIX, DRAFT_SUFFIX))]:
        path = directory / name
        # Recover from a crash between moving the old directory aside and renaming the
        # new one.
        if path.suffix == _BACKUP_SUFFIX and path.stem not in names:
            path.rename(path.with_suffix(""))
            names.add(path.stem)
        shutil.rmtree(path, ignore_errors=True)
    return names
