"""Named access tokens with read and write permissions."""

import hashlib
import hmac
import logging
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Literal, final, get_args

from zerostate._base.settings_file import read_settings
from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.stack.access.file_watcher import FileWatcher

Permission = Literal["read", "write"]
"""``read`` grants access to the web UI and its APIs; ``write`` allows sending spans."""

PERMISSIONS: Final[tuple[Permission, ...]] = get_args(Permission)

TOKENS_FILE: Final = "tokens.json"

FORMAT_VERSION: Final = 1

MAX_SECRET_CHARS: Final = 512
"""Maximum length of a secret. Longer values are rejected without being hashed."""

_SECRET_BYTES: Final = 32
"""Entropy of a secret. 256 bits cannot be brute-forced, so an unsalted hash suffices."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """A stored token, which holds only a hash of its secret."""

    name: str
    permissions: frozenset[Permission]
    digest: str
    created: str = ""
    """The creation date, such as 2026-01-31."""


def new_secret() -> str:
    """Generate a secret. The prefix makes it recognisable to secret scanners."""
    return f"zs_{secrets.token_urlsafe(_SECRET_BYTES)}"


def session_of(secret: str) -> str:
    """Derive the session cookie value from a secret.

    The cookie does not reveal the secret, and the token file reveals neither.
    """
    return hmac.new(secret.encode(), b"zerostate session", hashlib.sha256).hexdigest()


def digest_of(secret: str) -> str:
    return _digest_of_session(session_of(secret))


def _digest_of_session(session: str) -> str:
    return hashlib.sha256(session.encode()).hexdigest()


def full_access_token(secret: str) -> Token:
    """Return an in-memory token with all permissions."""
    return Token(
        name="(not stored)",
        permissions=frozenset(PERMISSIONS),
        digest=digest_of(secret),
    )


@final
class Tokens:
    """The set of valid tokens: the token file, reloaded on change, plus in-memory tokens."""

    def __init__(
        self,
        path: Path | None,
        more: Iterable[Token] = (),
        clock: Clock | None = None,
    ) -> None:
        """Load the token file at `path`, which may be missing or None.

        Raises:
            ConfigError: The file is unreadable or malformed.
        """
        self._path = path
        self._temporary = tuple(more)
        self._watcher = FileWatcher(*([path] if path else []), clock=clock)
        self._by_digest = self._read()

    def find(self, secret: str) -> Token | None:
        if len(secret) > MAX_SECRET_CHARS:
            return None
        return self.find_session(session_of(secret))

    def find_session(self, session: str) -> Token | None:
        if self._watcher.have_changed():
            self._reload()
        # The lookup is by hash, so its timing does not leak the secret.
        return self._by_digest.get(_digest_of_session(session))

    def add_temporary(self) -> str:
        """Add an in-memory token with all permissions, and return its secret."""
        secret = new_secret()
        token = full_access_token(secret)
        self._temporary += (token,)
        self._by_digest[token.digest] = token
        return secret

    def __len__(self) -> int:
        return len(self._by_digest)

    def _read(self) -> dict[str, Token]:
        stored = read_tokens(self._path) if self._path else ()
        return {token.digest: token for token in (*self._temporary, *stored)}

    def _reload(self) -> None:
        try:
            self._by_digest = self._read()
        except ConfigError as error:
            _log.error("reload failed, keeping the previous tokens: %s", error)
        else:
            _log.warning("reloaded tokens from %s", self._path)


def read_tokens(path: Path) -> tuple[Token, ...]:
    """Read a token file. A missing file has no tokens.

    Raises:
        ConfigError: The file is unreadable or malformed.
    """
    if not path.exists():
        return ()
    match read_settings(path):
        case {"version": int(version)} if version != FORMAT_VERSION:
            raise ConfigError(
                f"{path}: unsupported version {version}; expected {FORMAT_VERSION}"
            )
        case {"version": int(), "tokens": [*tokens]}:
            return tuple(_token(entry, path) for entry in tokens)
        case _:
            raise ConfigError(f"{path}: not a valid token file")


def _token(entry: object, path: Path) -> Token:
    match entry:
        case {
            "name": str(name),
            "permissions": [*permissions],
            "digest": str(digest),
            "created": str(created),
        } if all(permission in PERMISSIONS for permission in permissions):
            return Token(
                name=name,
                permissions=frozenset(permissions),
                digest=digest,
                created=created,
            )
        case _:
            # The entry is not quoted, because it might contain a secret.
            raise ConfigError(
                f"{path}: malformed token entry; create tokens with `zerostate token add`"
            )
