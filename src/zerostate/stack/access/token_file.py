"""The file with a stack's tokens, changed by commands while the stack runs."""

import fcntl
import json
import os
import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError
from zerostate.stack.access.tokens import (
    FORMAT_VERSION,
    TOKENS_FILE,
    Permission,
    Token,
    digest_of,
    new_secret,
    read_tokens,
)

MAX_TOKENS: Final = 5_000
"""Tokens in one file, which is read whole and may have 1 MiB."""

_NAME: Final = re.compile(r"[\w.@-]{1,64}")
_PRIVATE_DIRECTORY: Final = 0o700
_PRIVATE_FILE: Final = 0o600


def add_token(data_dir: Path, name: str, permissions: Collection[Permission]) -> str:
    """Add a token to those of a data directory, and return its secret.

    The secret is stored nowhere. A running stack knows the token within a second.

    Raises:
        ConfigError: The name is taken or none, or the file cannot be used.
    """
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"{name[:80]!r} is no name for a token: up to 64 letters, digits and any of _ . @ -"
        )
    secret = new_secret()
    with _locked(data_dir) as path:
        tokens = read_tokens(path)
        if any(one.name == name for one in tokens):
            raise ConfigError(
                f"there is a token {name} already; `zerostate token revoke {name}` ends it"
            )
        if len(tokens) >= MAX_TOKENS:
            raise ConfigError(
                f"{path}: has {MAX_TOKENS} tokens, which is the most; revoke some"
            )
        added = Token(
            name=name,
            permissions=frozenset(permissions),
            digest=digest_of(secret),
            created=f"{datetime.now(UTC):%Y-%m-%d}",
        )
        _write(path, (*tokens, added))
    return secret


def revoke_token(data_dir: Path, name: str) -> None:
    """End a token. A running stack refuses it within a second.

    Raises:
        ConfigError: There is none of this name, or the file cannot be used.
    """
    with _locked(data_dir) as path:
        tokens = read_tokens(path)
        left = [one for one in tokens if one.name != name]
        if len(left) == len(tokens):
            names = ", ".join(one.name for one in tokens[:20]) or "none"
            raise ConfigError(f"{path}: has no token {name[:80]}; there are: {names}")
        _write(path, left)


@contextmanager
def _locked(data_dir: Path) -> Iterator[Path]:
    """Yield the file's path, which other commands leave alone meanwhile."""
    try:
        data_dir.mkdir(mode=_PRIVATE_DIRECTORY, parents=True, exist_ok=True)
        # A running stack locks the directory itself. This file is empty and readable by
        # all, so that one created by root does not lock the directory's owner out.
        flags = os.O_RDONLY | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
        lock = os.open(data_dir / ".tokens.lock", flags, 0o644)
    except OSError as error:
        raise ConfigError(
            f"{data_dir}: cannot be used ({error.strerror}); "
            "--data names the stack's directory"
        ) from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield data_dir / TOKENS_FILE
    finally:
        os.close(lock)


def _write(path: Path, tokens: Iterable[Token]) -> None:
    document = {
        "version": FORMAT_VERSION,
        "tokens": [
            {
                "name": one.name,
                "permissions": sorted(one.permissions),
                "digest": one.digest,
                "created": one.created,
            }
            for one in tokens
        ],
    }
    # A stack reads the old file or the new one, and never a part.
    new = path.with_name(f"{path.name}.new")
    try:
        new.unlink(missing_ok=True)
        file = os.open(
            new, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, _PRIVATE_FILE
        )
        with os.fdopen(file, "w", encoding="utf-8") as writing:
            if os.geteuid() == 0:
                # The stack's own user must be able to read it.
                owner = path.parent.stat()
                os.fchown(file, owner.st_uid, owner.st_gid)
            json.dump(document, writing, indent=2)
            writing.write("\n")
            writing.flush()
            os.fsync(file)
        new.replace(path)
    except OSError as error:
        raise ConfigError(f"{path}: cannot be written ({error.strerror})") from error
