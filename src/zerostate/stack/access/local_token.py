"""The file from which the CLI of a stack's own user takes a token to delete data.

The token is new at each start, so it is useless to a later listener on the same port.
Its path depends only on the user and the port, never on what a server says.
"""

import json
import logging
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from zerostate._base.data_home import data_home
from zerostate._base.files import read_private_nofollow, replace_atomically
from zerostate._base.loopback import is_loopback
from zerostate._base.platform.accounts import account_label, is_own_private_directory
from zerostate._base.platform.files import make_private_directory, read_file, remove
from zerostate.errors import ConfigError

_MAX_FILE_BYTES: Final = 4096
"""Ample for a secret and two addresses."""

_log: Final = logging.getLogger(__name__)


class LocalToken(NamedTuple):
    secret: str
    url: str
    """The URL that may receive the secret."""


@contextmanager
def publish_local_token(secret: str, hosts: Sequence[str], port: int) -> Iterator[None]:
    """Keep `secret` in a private file, for the stack that listens on `port` of `hosts`.

    If no directory is writable, this logs a warning, and deleting needs a stored token.
    """
    content = json.dumps({"hosts": list(hosts), "token": secret}).encode()
    path = _write(content, port)
    if path is None:
        _log.warning(
            "neither the home nor the temporary directory is writable; to delete data, "
            "create a token with `zerostate token add NAME --delete`"
        )
    try:
        yield
    finally:
        # The next stack on this port may have replaced the file already.
        with suppress(OSError):
            if path and read_file(path) == content:
                remove(path)


def find_local_token(url: str) -> LocalToken | None:
    """Return the token of this user's stack at the base URL `url`, if there is one."""
    parts = urlsplit(url)
    if not (parts.hostname and is_loopback(parts.hostname)):
        return None
    port = parts.port or (443 if parts.scheme == "https" else 80)
    match _read(port):
        case {"hosts": [str(first), *others], "token": str(secret)}:
            # Another user may listen on the same port of another loopback address.
            if parts.hostname in (first, *others):
                return LocalToken(secret, url)
            if parts.hostname == "localhost" and is_loopback(first):
                # With TLS, the certificate identifies the server, and needs the name.
                address = f"[{first}]" if ":" in first else first
                pinned = parts._replace(netloc=f"{address}:{port}").geturl()
                return LocalToken(secret, url if parts.scheme == "https" else pinned)
    return None


def _paths(port: int) -> Iterator[Path]:
    """Yield the places of the file, the preferred one first."""
    name = Path(f"zerostate-run-{account_label()}", f"{port}.json")
    if home := data_home():
        yield home / name
    with suppress(FileNotFoundError):  # There is no writable temporary directory.
        yield Path(tempfile.gettempdir()) / name


def _write(content: bytes, port: int) -> Path | None:
    for path in _paths(port):
        with suppress(OSError):
            make_private_directory(path.parent)
            if is_own_private_directory(path.parent):
                replace_atomically(path, content)
                return path
    return None


def _read(port: int) -> object:
    """Return the content of the newest file, because a killed stack leaves its own."""
    documents: dict[int, object] = {}
    for path in _paths(port):
        with suppress(OSError, ConfigError, ValueError):
            if is_own_private_directory(path.parent):
                content = read_private_nofollow(
                    path, max_bytes=_MAX_FILE_BYTES, holds="a token"
                )
                documents[path.stat().st_mtime_ns] = json.loads(content)
    return documents[max(documents)] if documents else None
