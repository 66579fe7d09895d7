"""Private temporary directory for the keys, sockets and logs of one demo run."""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError

MAX_RUN_DIR_BYTES: Final = 80
"""Maximum path length, so that socket paths below it fit the 107 bytes of ``sun_path``."""

MAX_SWEPT: Final = 32
"""Maximum number of stale directories to inspect per run, to keep startup fast."""

LOCK_NAME: Final = "demo.lock"
"""Marker created after the directory is locked. A marked but unlocked directory is stale."""

_PREFIX: Final = "zerostate-"
_SHORT_PARENT: Final = Path("/tmp")  # noqa: S108  # mkdtemp makes the name


@contextmanager
def run_directory() -> Iterator[Path]:
    """Create a private directory and remove it when the block exits.

    Directories left behind by this user's killed demos, which contain peer keys, are
    removed first.

    Raises:
        ConfigError: The directory cannot be created.
    """
    try:
        run_dir, lock = _create_locked()
    except OSError as exc:
        raise ConfigError(
            f"TMPDIR: cannot create a temporary directory: {exc}"
        ) from exc
    try:
        _sweep(run_dir.parent)
        yield run_dir
    finally:
        shutil.rmtree(run_dir, ignore_errors=True)
        os.close(lock)


def _create_locked() -> tuple[Path, int]:
    run_dir = Path(tempfile.mkdtemp(prefix=_PREFIX))
    if len(os.fsencode(run_dir)) > MAX_RUN_DIR_BYTES:
        run_dir.rmdir()
        run_dir = Path(tempfile.mkdtemp(prefix=_PREFIX, dir=_SHORT_PARENT))
    lock = _open_directory(run_dir)
    fcntl.flock(lock, fcntl.LOCK_EX)
    # Create the marker after locking, so that no other demo considers the directory
    # stale.
    (run_dir / LOCK_NAME).touch(mode=0o600)
    return run_dir, lock


def _sweep(parent: Path) -> None:
    with suppress(OSError):
        markers = parent.glob(f"{_PREFIX}*/{LOCK_NAME}")
        for marker in islice(markers, MAX_SWEPT):
            with suppress(OSError):
                _remove_if_stale(marker.parent)


def _remove_if_stale(run_dir: Path) -> None:
    directory = _open_directory(run_dir)
    try:
        # The parent directory is shared; skip other users' directories.
        if os.fstat(directory).st_uid == os.geteuid():
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
            shutil.rmtree(run_dir, ignore_errors=True)
    finally:
        os.close(directory)


def _open_directory(path: Path) -> int:
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
