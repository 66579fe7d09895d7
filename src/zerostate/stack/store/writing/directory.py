"""Creation and locking of the data directory."""

import errno
import os
import sys
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, final

from zerostate._base.platform.files import (
    PRIVATE_MODE,
    lock,
    make_private_directory,
    open_file,
)
from zerostate.errors import StoreLockedError, StoreUnavailableError

DISK_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})

_CATALOG_NAME: Final = "catalog.db"
_LOCK_NAME: Final = "LOCK"
_NO_DIRECTORY_LOCKS: Final = frozenset(
    {errno.EBADF, errno.ENOLCK, errno.ENOTSUP, errno.EOPNOTSUPP}
)
"""The errors of network file systems that cannot lock a directory."""


def lock_holder_pid(path: Path) -> str:
    """Return the pid of the process that has locked a data directory, or ""."""
    try:
        descriptor = open_file(path / _LOCK_NAME, os.O_RDONLY)
    except OSError:
        return ""
    try:
        lock(descriptor, shared=True)
    except BlockingIOError:
        return os.read(descriptor, 32).decode("ascii", "replace").strip()
    finally:
        os.close(descriptor)
    return ""


def _remedy(path: Path, error: OSError) -> str:
    if error.errno == errno.EROFS:
        return "use --read-only, or "
    if error.errno == errno.EACCES and sys.platform != "win32":
        denied = Path(error.filename or path)
        existing = next(filter(os.path.exists, (denied, *denied.parents)))
        if (owner := existing.stat().st_uid) != (user := os.geteuid()):
            return (
                f"{existing} belongs to user {owner}, but the stack runs as user {user}; "
                f"give the data directory to user {user} with `chown -R`, or "
            )
    return ""


@final
class DataDirectory:
    """An exclusive lock on a data directory, held until `close`.

    The directory is readable only by its owner, because traces contain personal data.
    """

    def __init__(self, path: Path, *, read_only: bool = False) -> None:
        """Create the directory if necessary, and lock it.

        With `read_only`, nothing is created and the lock is shared with other readers.

        Raises:
            StoreLockedError: Another process holds the lock.
            StoreUnavailableError: The directory cannot be created or written to.
        """
        self.path = path
        try:
            with ExitStack() as opened:
                self._lock(opened, read_only=read_only)
                self._opened = opened.pop_all()
        except BlockingIOError as error:
            holder = lock_holder_pid(path)
            user = f"process {holder}" if holder else "another process"
            raise StoreLockedError(
                f"data directory {path} is in use by {user}; "
                "stop that process, or choose another directory with --data"
            ) from error
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot open data directory {path}: {error.strerror}; "
                f"{_remedy(path, error)}choose another with --data"
            ) from error

    def _lock(self, opened: ExitStack, *, read_only: bool) -> None:
        def hold(path: Path, flags: int, holder: ExitStack = opened) -> int:
            # Unlike `open_file`, this keeps others from deleting the file on Windows.
            descriptor = os.open(path, flags, PRIVATE_MODE)
            holder.callback(os.close, descriptor)
            lock(descriptor, shared=read_only)
            return descriptor

        if not read_only:
            make_private_directory(self.path)
        if sys.platform != "win32":
            try:
                # A reader cannot create the lock file, so the directory is locked too.
                hold(self.path, os.O_RDONLY | os.O_DIRECTORY)
            except OSError as error:
                if error.errno not in _NO_DIRECTORY_LOCKS:
                    raise
        with ExitStack() as briefly:
            if sys.platform == "win32":
                # Windows cannot lock a directory, so a reader locks the catalog instead.
                # A writer releases it, because a repair replaces the file.
                with suppress(FileNotFoundError):
                    holder = opened if read_only else briefly
                    hold(self.path / _CATALOG_NAME, os.O_RDONLY, holder)
            if read_only:
                with suppress(FileNotFoundError):
                    hold(self.path / _LOCK_NAME, os.O_RDONLY)
                return
            descriptor = hold(self.path / _LOCK_NAME, os.O_RDWR | os.O_CREAT)
        # The pid is only used in error messages, and must not prevent startup on a full
        # disk.
        with suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.write(descriptor, f"{os.getpid()}\n".encode())

    def close(self) -> None:
        self._opened.close()
