"""A peer's identity in a file."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from zerostate._base.files import create_private, read_private
from zerostate.errors import ConfigError
from zerostate.evidence.identity import SEED_BYTES, Identity

_MAX_FILE_BYTES: Final = 2 * SEED_BYTES + 64
"""Longest file that is looked at, in bytes: the seed, and what an editor may add."""


def load_or_create(path: Path) -> Identity:
    """Return the identity kept in `path`; make a random one if there is no file.

    The file holds the secret seed, 64 hex digits, with mode 0600. Its directory must
    exist. A new file is complete and on the disk before it has its name; of two
    processes that start concurrently both get the same identity.

    Raises:
        ConfigError: The file cannot be read or made, others may read it, or it does
            not hold a seed. An existing file is never changed.
    """
    try:
        return _load(path)
    except FileNotFoundError:
        pass
    try:
        # If another process was faster, its identity is used.
        with suppress(FileExistsError):
            create_private(path, f"{Identity.generate().seed.hex()}\n".encode())
    except OSError as exc:
        raise ConfigError(f"{path}: an identity cannot be kept here ({exc})") from exc
    return _load(path)


def _load(path: Path) -> Identity:
    try:
        content = read_private(path, max_bytes=_MAX_FILE_BYTES, holds="it")
    except ConfigError as exc:
        raise ConfigError(f"cannot be read as an identity: {exc}") from exc
    try:
        seed = bytes.fromhex(content.decode("ascii").strip())
    except ValueError:
        seed = b""
    if len(seed) != SEED_BYTES or len(content) > _MAX_FILE_BYTES:
        raise ConfigError(
            f"{path}: not an identity: expected {SEED_BYTES * 2} hex digits"
        )
    return Identity(seed)
