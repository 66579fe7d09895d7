"""Shared storage helpers: free-space checks, atomic writes and file deduplication."""

import json
import os
import shutil
from collections import Counter, OrderedDict
from collections.abc import Iterable, Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final, final

from zerostate._base.files import replace_atomically, write_new
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.execution.contents import HashedBytes, sha256_of

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

MODULE_NAME: Final = "module"

INPUT_NAME: Final = "input"

FILES_NAME: Final = "files"
"""Bundle of a task's named files, if they are stored apart from its standard input."""

STDIN_NAME: Final = "stdin"
"""Standard input of an archived task that has `FILES_NAME` instead of `INPUT_NAME`."""

SPARE_NAMES: Final = (MODULE_NAME, INPUT_NAME, STDIN_NAME, FILES_NAME)
"""Files that are needed to replay a task, but not to verify its evidence."""

MIN_FREE_BYTES: Final = 64 << 20
"""Free disk space required to start a task.

This is far more than evidence and payment need, because other processes also write.
"""

DRAFT_SUFFIX: Final = ".new"
"""Suffix of a temporary file or directory that is still being written."""

DIRECTORY_MODE: Final = 0o700
"""Node state is accessible only to its owner."""

# Read-only, because the file is hard-linked into several task directories.
_SHARED_MODE: Final = 0o400


def require_free_space(
    directory: Path, *, min_free_bytes: int = MIN_FREE_BYTES
) -> None:
    """Raise `StoreUnavailableError` if the disk is too full to store and pay for a task."""
    try:
        free_bytes = shutil.disk_usage(directory).free
    except OSError as exc:
        raise StoreUnavailableError(f"{directory}: {exc.strerror}") from exc
    if free_bytes < min_free_bytes:
        raise StoreUnavailableError(
            f"{directory}: only {free_bytes >> 20} MiB of disk space is free; accepting or"
            f" submitting tasks requires {min_free_bytes >> 20} MiB"
        )


def replace_file(path: Path, data: bytes) -> None:
    """Atomically replace the contents of `path` with `data`.

    Raises:
        StoreUnavailableError: The write failed; the file is unchanged.
    """
    try:
        replace_atomically(path, data)
    except OSError as exc:
        raise StoreUnavailableError(f"{path}: {exc.strerror}") from exc


def fields_of(instance: "DataclassInstance") -> dict[str, object]:
    """Like `dataclasses.asdict`, without its deep copy, which would slow every task."""
    return {name: getattr(instance, name) for name in instance.__dataclass_fields__}


def load_json(data: bytes, kind: str) -> object:
    """Parse a stored JSON file, or raise a `StoreCorruptError` that names its `kind`."""
    try:
        document: object = json.loads(data)
    except (ValueError, RecursionError) as exc:
        raise StoreCorruptError(f"corrupt {kind}: {exc}") from exc
    return document


@final
class SharedFileStore:
    """Content-addressed store for task modules and inputs. Not thread-safe.

    Task directories hard-link to the shared files, so a crash leaves at most an
    unreferenced file. If copying the directory has broken the links, each copy is
    counted separately. `directory` is created on first use, with mode 0700.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.source: Path | None = None
        """The directory of another store, whose files are linked instead of written again."""
        self.total_bytes = 0
        self._inodes: dict[str, int] = {}
        self._names: dict[int, str] = {}
        # The inodes that may have no task: checking all would slow every operation.
        self._doubtful: set[int] = set()
        self._sizes: dict[int, int] = {}
        self._refcounts: Counter[int] = Counter()
        self._tasks: OrderedDict[Path, list[tuple[str, int]]] = OrderedDict()

    def sha256_of(self, path: Path) -> str | None:
        """Return the hex digest of a linked file, without reading it; None if unknown."""
        return self._names.get(path.stat().st_ino)

    def restore(self, task_dirs: Iterable[Path]) -> None:
        """Index existing task directories, given oldest first, and delete unreferenced files.

        Raises:
            OSError: The directory is not accessible.
        """
        for task_dir in task_dirs:
            self.adopt(task_dir)
        if not self._directory.exists():
            return
        for path in self._directory.iterdir():
            self._register(path.name, path.stat().st_ino)
        self.drop_unused()

    def _register(self, name: str, inode: int) -> None:
        if name in self._inodes:  # the file may have been replaced
            self._names.pop(self._inodes[name], None)
        self._inodes[name], self._names[inode] = inode, name
        self._doubtful.add(inode)

    def drop_unused(self) -> None:
        while self._doubtful:
            inode = self._doubtful.pop()
            if inode not in self._refcounts and (name := self._names.pop(inode, None)):
                del self._inodes[name]
                _unlink(self._directory / name)

    def evict_to_fit(self, files: Mapping[str, bytes], limit_bytes: int) -> bool:
        """Evict the oldest tasks' files until `files` fit in `limit_bytes`; return True on success.

        Nothing is evicted on behalf of `files` if they alone exceed the limit.
        """
        sizes = {_sha256(data): len(data) for data in files.values()}
        is_oversized = sum(sizes.values()) > limit_bytes
        if is_oversized:
            sizes = {}

        def needed_bytes() -> int:
            added = (size for name, size in sizes.items() if name not in self._inodes)
            return self.total_bytes + sum(added)

        while self._tasks and needed_bytes() > limit_bytes:
            self.release(next(iter(self._tasks)))
        return not is_oversized and needed_bytes() <= limit_bytes

    def link(self, task_dir: Path, files: Mapping[str, bytes]) -> None:
        """Link `files` into a task directory. Call `adopt` afterwards to account for them.

        Raises:
            OSError: Linking failed. The caller must then call `drop_unused`, as it must
                after discarding the task directory.
        """
        for name, data in files.items():
            shared = self._directory / _sha256(data)
            try:
                status = shared.stat()
            except FileNotFoundError:
                self._create(shared, data)
                status = shared.stat()
            self._register(shared.name, status.st_ino)
            (task_dir / name).hardlink_to(shared)

    def _create(self, shared: Path, data: bytes) -> None:
        with suppress(FileExistsError):
            self._directory.mkdir(mode=DIRECTORY_MODE)
        if self.source is not None:
            with suppress(OSError):
                shared.hardlink_to(self.source / shared.name)
                return
        draft = shared.with_suffix(DRAFT_SUFFIX)
        draft.unlink(missing_ok=True)
        write_new(draft, data, mode=_SHARED_MODE)
        draft.replace(shared)

    def read(self, path: Path) -> HashedBytes:
        """Read a linked file, whose digest is that of the data that was stored."""
        data = HashedBytes(path.read_bytes())
        if (digest := self.sha256_of(path)) is not None:
            data.sha256 = bytes.fromhex(digest)
        return data

    def adopt(self, task_dir: Path) -> None:
        """Register the files in `task_dir` as the newest entry."""
        for name in SPARE_NAMES:
            try:
                status = os.stat(f"{task_dir}/{name}")  # noqa: PTH116  # a Path costs more than the call
            except FileNotFoundError:
                continue
            self._tasks.setdefault(task_dir, []).append((name, status.st_ino))
            if status.st_ino not in self._sizes:
                self._sizes[status.st_ino] = status.st_size
                self.total_bytes += status.st_size
            self._refcounts[status.st_ino] += 1

    def release(self, task_dir: Path) -> None:
        """Unlink a task's files, and delete those that no other task references."""
        for name, inode in self._tasks.pop(task_dir, ()):
            _unlink(task_dir / name)
            self._refcounts[inode] -= 1
            if self._refcounts[inode]:
                continue
            del self._refcounts[inode]
            self.total_bytes -= self._sizes.pop(inode)
            self._doubtful.add(inode)
        self.drop_unused()


def _unlink(path: Path) -> None:
    # A leftover file is indexed or deleted at the next startup.
    with suppress(OSError):
        path.unlink(missing_ok=True)


def _sha256(data: bytes) -> str:
    return sha256_of(data).hex()
