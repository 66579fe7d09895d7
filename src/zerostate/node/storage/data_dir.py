"""Layout and locking of a node's data directory."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from zerostate._base.files import make_key_directory
from zerostate._base.platform import files
from zerostate.errors import ConfigError, StoreLockedError

SOCKET_NAME: Final = "control.sock"

IDENTITY_NAME: Final = "identity.key"
"""File with the seed of the peer's private key."""

LOCK_NAME: Final = "node.lock"
"""Lock file of the running node. It contains the process id, for error messages only."""

_MAX_PID_BYTES: Final = 32


@contextmanager
def lock_data_dir(data_dir: Path) -> Iterator[None]:
    """Create `data_dir` if necessary, and lock it for the duration of the context.

    The kernel releases the lock when the process exits, even after a crash.

    Raises:
        StoreLockedError: Another node holds the lock.
        ConfigError: The directory cannot be created or written.
    """
    try:
        make_key_directory(data_dir)
        lock = files.open_file(data_dir / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    except OSError as exc:
        raise ConfigError(f"data_dir: {data_dir}: {exc.strerror}") from exc
    try:
        try:
            files.lock(lock)
        except OSError as exc:
            holder = os.read(lock, _MAX_PID_BYTES).decode("ascii", "replace").strip()
            raise StoreLockedError(
                f"data_dir: another node is running in {data_dir} (process "
                f"{holder or '?'}); stop it, or use a different directory"
            ) from exc
        os.ftruncate(lock, 0)
        os.write(lock, f"{os.getpid()}\n".encode())
        yield
    finally:
        os.close(lock)
