"""Creation and locking of the data directory."""

import errno
import fcntl
import os
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreLockedError, StoreUnavailableError

DISK_FULL: Final = frozenset({errno.ENOSPC, errno.EDQUOT})

_LOCK_NAME: Final = "LOCK"
_PRIVATE_DIRECTORY: Final = 0o700
_PRIVATE_FILE: Final = 0o600


def lock_holder_pid(path: Path) -> str:
    """Return the pid of the process that has locked a data directory, or ""."""
    try:
        lock = os.open(path / _LOCK_NAME, os.O_RDONLY | os.O_CLOEXEC)
    except OSError:
        return ""
    try:
        fcntl.flock(lock, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return _holder(lock)
    finally:
        os.close(lock)
    return ""


def _holder(lock: int) -> str:
    return os.pread(lock, 32, 0).decode("ascii", "replace").strip()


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
            remedy = "use --read-only, or " if error.errno == errno.EROFS else ""
            raise StoreUnavailableError(
                f"cannot open data directory {path}: {error.strerror}; "
                f"{remedy}choose another with --data"
            ) from error

    def _lock(self, opened: ExitStack, *, read_only: bool) -> None:
        def lock(path: Path, flags: int) -> int:
            descriptor = os.open(path, flags | os.O_CLOEXEC, _PRIVATE_FILE)
            opened.callback(os.close, descriptor)
            mode = fcntl.LOCK_SH if read_only else fcntl.LOCK_EX
            fcntl.flock(descriptor, mode | fcntl.LOCK_NB)
            return descriptor

        if not read_only:
            self.path.mkdir(mode=_PRIVATE_DIRECTORY, parents=True, exist_ok=True)
        try:
            # A reader cannot create the lock file, so the directory is locked too.
            lock(self.path, os.O_RDONLY | os.O_DIRECTORY)
        except OSError as error:
            # NFS cannot lock a directory.
            if error.errno not in {errno.EBADF, errno.ENOLCK, errno.EOPNOTSUPP}:
                raise
        if read_only:
            with suppress(FileNotFoundError):
                lock(self.path / _LOCK_NAME, os.O_RDONLY)
            return
        descriptor = lock(self.path / _LOCK_NAME, os.O_RDWR | os.O_CREAT)
        # The pid is only used in error messages, and must not prevent startup on a full
        # disk.
        with suppress(OSError):
            os.ftruncate(descriptor, 0)
            os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)

    def close(self) -> None:
        self._opened.close()
