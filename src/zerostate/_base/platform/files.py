"""Opening, locking, syncing, replacing and deleting files, and keeping them private."""

# ruff: noqa: RET505  # mypy understands platform checks only with both branches

import errno
import os
import stat
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, TypeVar

if sys.platform == "win32":
    from zerostate._base.platform import windows
else:
    import fcntl

PRIVATE_MODE: Final = 0o600

NONBLOCK: Final[int] = getattr(os, "O_NONBLOCK", 0)
"""The flag with which opening a FIFO does not wait. Windows has no FIFOs."""

NOFOLLOW: Final[int] = getattr(os, "O_NOFOLLOW", 0)
"""The flag that rejects a symlink. On Windows, creating one needs a privilege."""

APPEND: Final = os.O_APPEND | (os.O_RDWR if os.name == "nt" else os.O_WRONLY)
"""The flags for a single writer that appends, and truncates the file after an error."""

IN_USE_DELAYS_S: Final = (0.001, 0.005, 0.02, 0.05, 0.1, 0.2, 0.4, 0.8)
"""The backoff for a file that is in use. Virus scanners and indexers open new files briefly."""

_IN_USE: Final = frozenset({5, 32})
"""ERROR_ACCESS_DENIED and ERROR_SHARING_VIOLATION."""

_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO

_T = TypeVar("_T")


def open_file(path: Path | str, flags: int, mode: int = PRIVATE_MODE) -> int:
    """Like `os.open`, but binary on every system, and a new file is private by default.

    It can be the ``opener`` of `open`. Child programs do not inherit the descriptor. On
    Windows, a file that is opened with ``O_WRONLY | O_APPEND`` cannot be truncated; see
    `APPEND`.
    """
    if sys.platform == "win32":
        return windows.open_file(Path(path), flags, private=not mode & stat.S_IRWXO)
    else:
        return os.open(path, flags, mode)


def read_file(path: Path) -> bytes:
    """Like `Path.read_bytes`, but it tolerates and allows a concurrent deletion."""
    with open(when_unused(lambda: open_file(path, os.O_RDONLY)), "rb", 0) as file:  # noqa: PTH123  # a descriptor
        return file.read()


def lock(descriptor: int, *, shared: bool = False, wait: bool = False) -> None:
    """Lock a file until the descriptor is closed. The content remains accessible.

    Raises:
        BlockingIOError: Another descriptor, even of this process, holds a conflicting lock.
    """
    if sys.platform == "win32":
        windows.lock(descriptor, shared=shared, wait=wait)
    else:
        kind = fcntl.LOCK_SH if shared else fcntl.LOCK_EX
        fcntl.flock(descriptor, kind if wait else kind | fcntl.LOCK_NB)


def sync_file(descriptor: int, *, data_only: bool = False) -> None:
    """Make a file durable; with `data_only`, its timestamps need not be.

    Windows requires a descriptor that is open for writing.
    """
    if sys.platform == "darwin":
        try:
            # Apple's fsync leaves the data in the cache of the drive.
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
        except OSError as error:
            # Network and FUSE file systems may lack it. Other errors mean lost data.
            if error.errno not in {
                errno.ENOTSUP,
                errno.EOPNOTSUPP,
                errno.ENOTTY,
                errno.EINVAL,
            }:
                raise
        else:
            return
    (getattr(os, "fdatasync", os.fsync) if data_only else os.fsync)(descriptor)


def sync_path(path: Path) -> None:
    """Make the content of a closed file durable."""
    descriptor = open_file(path, os.O_RDWR if os.name == "nt" else os.O_RDONLY)
    try:
        sync_file(descriptor)
    finally:
        os.close(descriptor)


def sync_directory(path: Path) -> None:
    """Make the creation, renaming and removal of the files in `path` durable."""
    if sys.platform == "win32":
        # Flushing needs write access, which a user may lack for a parent directory.
        with suppress(PermissionError):
            windows.flush_directory(path)
    else:
        sync_path(path)


def replace(source: Path, target: Path) -> None:
    """Rename `source` atomically, replacing `target`; see `when_unused`."""
    when_unused(lambda: source.replace(target))


def remove(path: Path) -> None:
    """Delete a file if it exists; see `when_unused`."""
    when_unused(lambda: path.unlink(missing_ok=True))


def is_in_use(error: OSError) -> bool:
    """Return whether Windows may have refused an operation because the file is open."""
    return getattr(error, "winerror", None) in _IN_USE


def when_unused(operation: Callable[[], _T]) -> _T:
    """Run a file operation, and repeat it while Windows reports that the file is in use.

    Windows cannot delete, rename or replace an open file, or rename its directory. This
    waits for brief uses only: close your own descriptors first.

    Raises:
        PermissionError: The file is still in use after `IN_USE_DELAYS_S`.
    """
    for delay_s in IN_USE_DELAYS_S:
        try:
            return operation()
        except PermissionError as error:
            if not is_in_use(error):
                raise
        time.sleep(delay_s)
    return operation()


def make_private_directory(path: Path) -> None:
    """Create a private directory, and ordinary parents, unless it exists."""
    if sys.platform == "win32":
        if not path.is_dir():
            path.parent.mkdir(parents=True, exist_ok=True)
            with suppress(FileExistsError):
                windows.create_private_directory(path)
            path.mkdir(exist_ok=True)  # raises if a file is in the way
    else:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)


def is_private(path: Path) -> bool:
    """Return whether only the owner and the administrators have access to `path`."""
    if sys.platform == "win32":
        return windows.is_private(path)
    else:
        return not path.stat().st_mode & _OTHERS


def make_private(path: Path) -> None:
    """Remove the access of other users to a regular file."""
    if sys.platform == "win32":
        windows.make_private(path)
    else:
        path.chmod(PRIVATE_MODE)
