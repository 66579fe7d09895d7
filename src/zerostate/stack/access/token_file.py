"""Updates to the token file, which are safe while the stack is running."""

import json
import os
import re
import sys
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from zerostate._base.platform.files import (
    NOFOLLOW,
    is_private,
    lock,
    make_private,
    make_private_directory,
    open_file,
    remove,
    replace,
    sync_file,
)
from zerostate.errors import ConfigError
from zerostate.stack.access.tokens import (
    FORMAT_VERSION,
    INACTIVE_TOKENS_FILE,
    TOKENS_FILE,
    Permission,
    Token,
    new_secret,
    read_tokens,
    track_hash,
)

MAX_TOKENS: Final = 5_000
"""Maximum number of tokens, which bounds the time to reload the file."""

_NAME: Final = re.compile(r"[\w.@-]{1,64}")


def add_token(
    data_dir: Path,
    name: str,
    permissions: Collection[Permission],
    expires: datetime | None = None,
) -> str:
    """Create a token in a data directory, and return its secret.

    The secret is not stored. A running stack accepts the token within a second.

    Raises:
        ConfigError: The name is invalid or in use, or the file cannot be updated.
    """
    if not _NAME.fullmatch(name):
        raise ConfigError(
            f"invalid token name {name[:80]!r}: use up to 64 letters, digits and _ . @ -"
        )
    secret = new_secret()
    with _locked(data_dir) as path:
        tokens = read_tokens(path)
        if any(token.name == name for token in tokens):
            raise ConfigError(
                f"token {name} already exists; remove it with `zerostate token revoke {name}`"
            )
        if len(tokens) >= MAX_TOKENS:
            raise ConfigError(
                f"{path}: limit of {MAX_TOKENS} tokens reached; revoke unused tokens"
            )
        added = Token(
            name=name,
            permissions=frozenset(permissions),
            digest=track_hash(secret),
            created=f"{datetime.now(UTC):%Y-%m-%d}",
            expires=expires,
        )
        _write(path, (*tokens, added))
    return secret


def revoke_token(data_dir: Path, name: str) -> None:
    """Revoke a token, which may be inactive. A running stack rejects it within a second.

    Raises:
        ConfigError: The token does not exist, or the file cannot be updated.
    """
    with _locked(data_dir) as path:
        files = {e: read_tokens(e) for e in (data_dir / INACTIVE_TOKENS_FILE, path)}
        names = [token.name for tokens in files.values() for token in tokens]
        if name not in names:
            raise ConfigError(
                f"{path}: unknown token {name[:80]}; existing tokens: "
                f"{', '.join(names[:20]) or 'none'}"
            )
        for file, tokens in files.items():
            remaining = [token for token in tokens if token.name != name]
            if len(remaining) < len(tokens):
                _write(file, remaining)


def back_up_tokens(source: Path, to: Path) -> dict[Path, str]:
    """Copy the tokens of a data directory as inactive ones; return the unreadable files."""
    by_name: dict[str, Token] = {}
    damaged = {}
    for path in (source / INACTIVE_TOKENS_FILE, source / TOKENS_FILE):
        try:
            by_name |= {token.name: token for token in read_tokens(path)}
        except ConfigError:
            damaged[path] = "unreadable; skipped its tokens"
    if by_name:
        _write(to / INACTIVE_TOKENS_FILE, by_name.values())
    return damaged


def inactive_tokens(data_dir: Path) -> list[Token]:
    """Return the tokens from a backup that are neither restored nor replaced.

    Raises:
        ConfigError: A token file is unreadable or malformed.
    """
    active = {token.name for token in read_tokens(data_dir / TOKENS_FILE)}
    saved = read_tokens(data_dir / INACTIVE_TOKENS_FILE)
    return [token for token in saved if token.name not in active]


def restore_tokens(data_dir: Path, names: Collection[str]) -> None:
    """Activate tokens from a backup, either all of `names` or none.

    Raises:
        ConfigError: A name is not that of an inactive token, or a file cannot be updated.
    """
    with _locked(data_dir) as path:
        inactive = inactive_tokens(data_dir)
        for name in sorted(set(names) - {token.name for token in inactive}):
            raise ConfigError(
                f"{data_dir} has no inactive token {name[:80]}; see `zerostate token list`"
            )
        restored = [token for token in inactive if token.name in names]
        _write(path, (*read_tokens(path), *restored))
        _write(
            data_dir / INACTIVE_TOKENS_FILE,
            (token for token in inactive if token.name not in names),
        )


def restrict_token_file(data_dir: Path) -> None:
    """Make the token file private if possible; a copy from another system may not be."""
    path = data_dir / TOKENS_FILE
    with suppress(OSError):
        if not path.is_symlink() and not is_private(path):
            make_private(path)


@contextmanager
def _locked(data_dir: Path) -> Iterator[Path]:
    """Lock the token file against concurrent updates, and yield its path."""
    try:
        make_private_directory(data_dir)
        # A running stack locks the directory itself. This file is empty and readable by
        # all, so that one created by root does not lock the directory's owner out.
        flags = os.O_RDONLY | os.O_CREAT | NOFOLLOW
        descriptor = open_file(data_dir / ".tokens.lock", flags, 0o644)
    except OSError as error:
        raise ConfigError(
            f"cannot access {data_dir}: {error.strerror}; "
            "pass the stack's data directory with --data"
        ) from error
    try:
        lock(descriptor, wait=True)
        yield data_dir / TOKENS_FILE
    finally:
        os.close(descriptor)


def _write(path: Path, tokens: Iterable[Token]) -> None:
    entries = [
        {
            "name": token.name,
            "permissions": sorted(token.permissions),
            "digest": token.digest,
            "created": token.created,
            **({"expires": token.expiry_text} if token.expires else {}),
        }
        for token in tokens
    ]
    document = {"version": FORMAT_VERSION, "tokens": entries}
    # Replace the file atomically, so that a stack never reads a partial one.
    draft = path.with_name(f"{path.name}.new")
    try:
        remove(draft)
        descriptor = open_file(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL)
        with os.fdopen(descriptor, "w", encoding="utf-8", newline="\n") as stream:
            if sys.platform != "win32" and os.geteuid() == 0:
                # The stack's own user must be able to read it.
                owner = path.parent.stat()
                os.fchown(descriptor, owner.st_uid, owner.st_gid)
            json.dump(document, stream, indent=2)
            stream.write("\n")
            stream.flush()
            sync_file(descriptor)
        replace(draft, path)
    except OSError as error:
        raise ConfigError(f"cannot write {path}: {error.strerror}") from error
