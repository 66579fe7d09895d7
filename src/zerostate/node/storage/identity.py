"""Storage of a peer's identity key."""

from contextlib import suppress
from pathlib import Path
from typing import Final

from zerostate._base.files import create_private, read_private
from zerostate.errors import ConfigError
from zerostate.evidence.identity import SEED_BYTES, Identity

_MAX_FILE_BYTES: Final = 2 * SEED_BYTES + 64
"""Read limit: the hex seed, plus whitespace that an editor may add."""


def load_or_create(path: Path) -> Identity:
    """Load the identity from `path`, or generate one if the file does not exist.

    The file contains the secret seed as 64 hex digits, and has mode 0600. Its directory
    must exist. Creation is atomic and durable, so two processes that race get the same
    identity.

    Raises:
        ConfigError: The file cannot be read or created, is readable by other users, or
            does not contain a seed. An existing file is never modified.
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
        raise ConfigError(f"{path}: cannot create the identity file ({exc})") from exc
    return _load(path)


def _load(path: Path) -> Identity:
    try:
        content = read_private(path, max_bytes=_MAX_FILE_BYTES, holds="it")
    except ConfigError as exc:
        raise ConfigError(f"cannot read the identity file: {exc}") from exc
    try:
        seed = bytes.fromhex(content.decode("ascii").strip())
    except ValueError:
        seed = b""
    if len(seed) != SEED_BYTES or len(content) > _MAX_FILE_BYTES:
        raise ConfigError(
            f"{path}: invalid identity file: expected {SEED_BYTES * 2} hex digits"
        )
    return Identity(seed)
