"""Files that are written completely or not at all, and files with secrets."""

import logging
import os
import secrets
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError

PRIVATE_MODE: Final = 0o600
"""Mode of private files: only the owner has access."""

_log: Final = logging.getLogger(__name__)
_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


def read_private(path: Path, *, max_bytes: int, holds: str) -> bytes:
    """Return the content of a file with a secret, at most ``max_bytes + 1`` bytes of it.

    Args:
        path: The file; may be a link, as mounted secrets of orchestrators are.
        max_bytes: Longest valid content; one byte more shows that the file is longer.
        holds: What the file contains, for messages.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: Other users have access to it, it is not a regular file, or it
            cannot be read.
    """
    content, mode = _read(path, max_bytes)
    if mode & _OTHERS:
        raise ConfigError(
            f"{path}: mode {stat.S_IMODE(mode):04o} gives other users access to {holds}; run: "
            f"chmod 600 {path}"
        )
    return content


def read_own(path: Path, *, max_bytes: int, holds: str) -> bytes:
    """Return the content of a file that this program wrote; refuse a link.

    Otherwise as `read_private`. Replacing the file would replace the link only, and
    leave the secret where it is.
    """
    if path.is_symlink():
        raise ConfigError(
            f"{path}: is a link; put the file itself there (with {holds} in it)"
        )
    return read_private(path, max_bytes=max_bytes, holds=holds)


def read_any(path: Path, *, max_bytes: int) -> bytes:
    """Return the content of a file that any user may read; otherwise as `read_private`.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: It is not a regular file, or it cannot be read.
    """
    return _read(path, max_bytes)[0]


def create_private(path: Path, content: bytes) -> None:
    """Create a private file with `content`, durably and completely or not at all.

    Raises:
        FileExistsError: The name is taken, if only by a dangling link. Nothing changed.
        OSError: It cannot be written; nothing is left behind.
    """
    draft = draft_beside(path)
    try:
        with draft.open("r+b") as file:
            file.write(content)
        publish(draft, path)
    finally:
        draft.unlink(missing_ok=True)


def draft_beside(path: Path) -> Path:
    """Create an empty private file with a unique name in the directory of `path`.

    Raises:
        OSError: It cannot be created.
    """
    draft = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    os.close(os.open(draft, flags, PRIVATE_MODE))
    return draft


def publish(draft: Path, path: Path) -> None:
    """Link a finished draft to its final name, durably. The draft's own name stays.

    Raises:
        FileExistsError: The name is taken.
        OSError: The disk failed; the file may have its name nevertheless.
    """
    _sync(draft, os.O_RDONLY)
    # Unlike a rename, a link never replaces another file.
    os.link(draft, path)
    _sync(path.parent, os.O_RDONLY | os.O_DIRECTORY)


def write_new(path: Path, content: bytes, *, mode: int = PRIVATE_MODE) -> None:
    """Create a file and wait until its content is on disk.

    Raises:
        OSError: It exists, or cannot be written; a part of it may be left.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
    with os.fdopen(os.open(path, flags, mode), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())


def write_over(path: Path, content: bytes) -> None:
    """Create or replace a private file, completely or not at all.

    Not for several threads at once.

    Raises:
        OSError: It cannot be written; an existing file is unchanged.
    """
    draft = path.with_name(f"{path.name}.new")
    try:
        draft.unlink(missing_ok=True)  # left by a process that was killed
        write_new(draft, content)
        draft.replace(path)
    except OSError:
        with suppress(OSError):
            draft.unlink(missing_ok=True)
        raise


def touch_private(path: Path) -> None:
    """Create an empty private file, unless the file exists.

    SQLite gives its other files the mode of the first one.

    Raises:
        OSError: It cannot be created, or not be written.
    """
    os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, PRIVATE_MODE))


def keep_private(path: Path, *endings: str) -> None:
    """Create an empty private file, or remove other users' access to an existing one.

    Args:
        path: The file; a link is followed.
        endings: Suffixes of files beside it, which are made private too if they exist.
    """
    real = path.resolve()
    with suppress(OSError):  # opening the file will report the cause
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        os.close(os.open(real, flags, PRIVATE_MODE))
    for each in (real, *(real.with_name(real.name + ending) for ending in endings)):
        try:
            # By name: closing a descriptor would release SQLite's lock on the file.
            if each.stat().st_mode & _OTHERS:
                each.chmod(PRIVATE_MODE)
        except FileNotFoundError:
            continue
        except OSError as exc:
            _log.warning("other users can read %s: %s", each, exc.strerror)


def remove_durably(path: Path) -> None:
    """Remove a file, if it exists, so that no crash brings it back.

    Raises:
        OSError: It cannot be removed.
    """
    with suppress(FileNotFoundError):
        path.unlink()
    _sync(path.parent, os.O_RDONLY | os.O_DIRECTORY)


def _read(path: Path, max_bytes: int) -> tuple[bytes, int]:
    try:
        # Do not wait for a writer if it is a pipe.
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            mode = os.fstat(descriptor).st_mode
            if not stat.S_ISREG(mode):
                raise ConfigError(f"{path}: cannot be read: not a regular file")
            return file.read(max_bytes + 1), mode
    except FileNotFoundError:
        raise
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be read: {exc.strerror}") from exc


def _sync(path: Path, flags: int) -> None:
    descriptor = os.open(path, flags | os.O_CLOEXEC)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
