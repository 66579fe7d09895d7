"""Atomic and durable file writes, and permission checks for secret files."""

import logging
import os
import secrets
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from zerostate._base.platform.files import (
    NONBLOCK,
    PRIVATE_MODE,
    is_private,
    make_private,
    make_private_directory,
    open_file,
    remove,
    replace,
    sync_directory,
    sync_file,
    sync_path,
)
from zerostate.errors import ConfigError

_log: Final = logging.getLogger(__name__)


def read_private(path: Path, *, max_bytes: int, holds: str) -> bytes:
    """Read up to ``max_bytes + 1`` bytes of a file that contains a secret.

    Args:
        path: The file. May be a symlink, as mounted secrets often are.
        max_bytes: The maximum valid size; the extra byte reveals an oversized file.
        holds: A description of the secret, for error messages.

    Raises:
        FileNotFoundError: The file does not exist.
        ConfigError: The file is accessible to other users, is not a regular file, or
            cannot be read.
    """
    content, mode = _read(path, max_bytes)
    if os.name == "nt":
        if not is_private(path):
            raise ConfigError(
                f'{path}: other users have access to {holds}; run: icacls "{path}" /reset,'
                f' then: icacls "{path}" /inheritance:r /grant:r "{os.environ.get("USERNAME")}:F"'
            )
    elif mode & (stat.S_IRWXG | stat.S_IRWXO):
        raise ConfigError(
            f"{path}: mode {stat.S_IMODE(mode):04o} gives other users access to {holds}; run: "
            f"chmod 600 {path}"
        )
    return content


def read_private_nofollow(path: Path, *, max_bytes: int, holds: str) -> bytes:
    """Like `read_private`, but reject a symlink. For files that this program writes.

    Replacing a symlink would leave the old secret in its target.
    """
    if path.is_symlink():
        raise ConfigError(
            f"{path}: is a link; replace it with a regular file that contains {holds}"
        )
    return read_private(path, max_bytes=max_bytes, holds=holds)


def read_public(path: Path, *, max_bytes: int) -> bytes:
    """Like `read_private`, but without the permission check."""
    return _read(path, max_bytes)[0]


def create_private(path: Path, content: bytes) -> None:
    """Create a private file atomically and durably.

    Raises:
        FileExistsError: `path` exists, even as a dangling symlink; nothing is changed.
        OSError: The write failed; no file is left behind.
    """
    draft = create_sibling_draft(path)
    try:
        with draft.open("r+b") as file:
            file.write(content)
        publish(draft, path)
    finally:
        remove(draft)


def make_key_directory(path: Path) -> None:
    """Create a private directory that Git ignores. An existing directory is not changed."""
    if not path.is_dir():
        make_private_directory(path)
        with suppress(FileExistsError):
            write_new(path / ".gitignore", b"# This directory has private keys.\n*\n")


def create_sibling_draft(path: Path) -> Path:
    """Create an empty, private temporary file in the directory of `path`."""
    draft = path.with_name(f".{path.name}.{secrets.token_hex(8)}")
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    os.close(open_file(draft, flags))
    return draft


def publish(draft: Path, path: Path) -> None:
    """Durably hard-link a finished draft to `path`. The draft is not removed.

    Raises:
        FileExistsError: `path` already exists.
        OSError: An I/O error occurred; the link may have been created anyway.
    """
    sync_path(draft)
    # Unlike a rename, a link never replaces another file.
    os.link(draft, path)
    sync_directory(path.parent)


def write_new(path: Path, content: bytes, *, mode: int = PRIVATE_MODE) -> None:
    """Create a file exclusively and fsync its content.

    Raises:
        OSError: The file exists, or the write failed and may have left a partial file.
    """
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
    with os.fdopen(open_file(path, flags, mode), "wb") as file:
        file.write(content)
        file.flush()
        sync_file(file.fileno())


def replace_atomically(path: Path, content: bytes) -> None:
    """Atomically create or replace a private file. Not thread-safe.

    Raises:
        OSError: The write failed; an existing file is unchanged.
    """
    draft = path.with_name(f"{path.name}.new")
    try:
        remove(draft)  # left by a process that was killed
        write_new(draft, content)
        replace(draft, path)
    except OSError:
        with suppress(OSError):
            remove(draft)
        raise


def touch_private(path: Path) -> None:
    """Create an empty private file if it does not exist.

    SQLite copies the mode of the database to its auxiliary files.

    Raises:
        OSError: The file cannot be created, or is not writable.
    """
    os.close(open_file(path, os.O_RDWR | os.O_CREAT))


def ensure_private(path: Path, *suffixes: str) -> None:
    """Create an empty private file, or remove other users' access to an existing one.

    Args:
        path: The file; symlinks are followed.
        suffixes: Identify sibling files, which are also made private if they exist.
    """
    real = path.resolve()
    with suppress(OSError):  # opening the file will report the cause
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        os.close(open_file(real, flags))
    for file_path in (
        real,
        *(real.with_name(real.name + suffix) for suffix in suffixes),
    ):
        try:
            # By name: closing a descriptor would release SQLite's lock on the file.
            if not is_private(file_path):
                make_private(file_path)
        except FileNotFoundError:
            continue
        except OSError as exc:
            _log.warning("other users can read %s: %s", file_path, exc.strerror)


def remove_durably(path: Path) -> None:
    """Delete a file if it exists, and fsync its directory."""
    remove(path)
    sync_directory(path.parent)


FileStamp = tuple[int, int, int] | None


def file_stamp(path: Path) -> FileStamp:
    """Return a change-detection stamp for `path`, following symlinks; None if it is missing."""
    with suppress(OSError):
        status = path.stat()
        return status.st_ino, status.st_mtime_ns, status.st_size
    return None


def _read(path: Path, max_bytes: int) -> tuple[bytes, int]:
    try:
        # O_NONBLOCK, so that opening a FIFO does not wait for a writer.
        descriptor = open_file(path, os.O_RDONLY | NONBLOCK)
        with os.fdopen(descriptor, "rb") as file:
            mode = os.fstat(descriptor).st_mode
            if not stat.S_ISREG(mode):
                raise ConfigError(f"{path}: cannot be read: not a regular file")
            return file.read(max_bytes + 1), mode
    except FileNotFoundError:
        raise
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be read: {exc.strerror}") from exc
