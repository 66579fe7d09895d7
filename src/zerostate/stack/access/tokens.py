"""Named access tokens, with permissions and an optional expiry time."""

import hashlib
import hmac
import logging
import secrets
from collections.abc import Iterable
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, Literal, final, get_args

from zerostate._base.settings_file import read_settings
from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError
from zerostate.stack.access.file_watcher import FileWatcher
from zerostate.units import NS_PER_S

Permission = Literal["read", "write", "delete", "triage", "notify"]
"""``read`` grants access to the web UI and its APIs; ``write`` allows sending spans;
``delete`` allows deleting traces and logs; ``triage`` allows changing the triage store;
``notify`` allows testing, saving and removing destinations of notifications."""

PERMISSIONS: Final[tuple[Permission, ...]] = get_args(Permission)

READ_WRITE: Final[frozenset[Permission]] = frozenset({"read", "write"})

TOKENS_FILE: Final = "tokens.json"

INACTIVE_TOKENS_FILE: Final = "tokens-inactive.json"
"""The tokens in a backup, in the same format. They may have been revoked since."""

FORMAT_VERSION: Final = 2

_MAX_FILE_BYTES: Final = 8 << 20
"""Enough for the maximum number of tokens with the longest names."""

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

    expires: datetime | None = None

    def is_expired(self, now_ns: int) -> bool:
        return (
            self.expires is not None and self.expires.timestamp() <= now_ns / NS_PER_S
        )

    @property
    def expiry_text(self) -> str:
        """The expiry time in RFC 3339 format, or ""."""
        expires = self.expires
        return f"{expires.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}" if expires else ""


def new_secret() -> str:
    """Generate a secret. The prefix makes it recognisable to secret scanners."""
    return f"zs_{secrets.token_urlsafe(_SECRET_BYTES)}"


def session_of(secret: str) -> str:
    """Derive the session cookie value from a secret.

    The cookie does not reveal the secret, and the token file reveals neither.
    """
    return hmac.new(secret.encode(), b"zerostate session", hashlib.sha256).hexdigest()


def session_of_candidate(secret: str) -> str:
    """Return `session_of` for a secret from a request, or "" if it is too long."""
    return session_of(secret) if len(secret) <= MAX_SECRET_CHARS else ""


def track_hash(secret: str) -> str:
    return _digest_of_session(session_of(secret))


def _digest_of_session(session: str) -> str:
    return hashlib.sha256(session.encode()).hexdigest()


def full_access_token(secret: str) -> Token:
    """Return an in-memory token that may read, write and triage."""
    return Token(
        name="(not stored)",
        permissions=READ_WRITE | {"triage"},
        digest=track_hash(secret),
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
        self._clock = clock or SystemClock()
        self._temporary = tuple(more)
        # Checked for every request, so that `zerostate token` takes effect when it returns.
        self._watcher = FileWatcher(*([path] if path else []), every_s=0, clock=clock)
        self._by_digest = self._read()

    def find(self, secret: str) -> Token | None:
        return self.find_session(session_of_candidate(secret))

    def find_session(self, session: str) -> Token | None:
        token = self._lookup(session)
        return None if token and token.is_expired(self._clock.wall_ns()) else token

    def find_expired(self, session: str) -> Token | None:
        """Return the token of a session if it has expired, to explain a rejection."""
        token = self._lookup(session)
        return token if token and token.is_expired(self._clock.wall_ns()) else None

    def _lookup(self, session: str) -> Token | None:
        if self._watcher.have_changed():
            self._reload()
        # The lookup is by hash, so its timing does not leak the secret.
        return self._by_digest.get(_digest_of_session(session))

    def add_temporary(self) -> str:
        """Add an in-memory `full_access_token`, and return its secret."""
        secret = new_secret()
        self._add(full_access_token(secret))
        return secret

    def add_local(self) -> str:
        """Add the in-memory token with which the stack's own user deletes; return its secret."""
        secret = new_secret()
        permissions = frozenset[Permission]({"delete"})
        self._add(
            Token(name="(local)", permissions=permissions, digest=track_hash(secret))
        )
        return secret

    def _add(self, token: Token) -> None:
        self._temporary += (token,)
        self._by_digest[token.digest] = token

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
    document = read_settings(path, max_bytes=_MAX_FILE_BYTES)
    match document:
        case {"version": int(version)} if not 1 <= version <= FORMAT_VERSION:
            raise ConfigError(
                f"{path}: unsupported version {version}; expected {FORMAT_VERSION}"
            )
        # Version 1 has a second list, for the tokens that expire or may delete.
        case {"version": 1, "tokens": [*tokens], "extended_tokens": [*more]}:
            return tuple(_token(entry, path) for entry in (*tokens, *more))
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
            **optional,
        } if all(permission in PERMISSIONS for permission in permissions):
            # Version 1 stores two of the permissions as flags.
            permissions += (
                name
                for name in ("triage", "notify")
                if optional.get(f"may_{name}") is True
            )
            return Token(
                name=name,
                permissions=frozenset(permissions),
                digest=digest,
                created=created,
                expires=_expiry(optional.get("expires"), path),
            )
        case _:
            # The entry is not quoted, because it might contain a secret.
            raise ConfigError(
                f"{path}: malformed token entry; create tokens with `zerostate token add`"
            )


def _expiry(text: object, path: Path) -> datetime | None:
    if text is None:
        return None
    try:
        expires = datetime.fromisoformat(str(text))
        return expires.replace(tzinfo=expires.tzinfo or UTC).astimezone(UTC)
    except (ValueError, OverflowError) as error:
        raise ConfigError(
            f"{path}: malformed expiry time; expected one such as 2027-01-31T12:00:00Z"
        ) from error
