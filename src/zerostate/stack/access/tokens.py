"""Tokens: secrets with a name, each of which may read, write, or both."""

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
from zerostate.stack.access.file_watcher import ChangedFiles

Permission = Literal["read", "write"]
"""``read`` for the page and its APIs, ``write`` for sending spans."""

PERMISSIONS: Final[tuple[Permission, ...]] = get_args(Permission)

TOKENS_FILE: Final = "tokens.json"
"""The name of the file with a stack's tokens, in its data directory."""

FORMAT_VERSION: Final = 1
"""Version of that file."""

MAX_SECRET_CHARS: Final = 512
"""Longest secret looked at, in characters; what is longer is wrong without a look."""

_SECRET_BYTES: Final = 32
"""Randomness of a secret. 256 bits cannot be guessed, so that a plain hash protects them."""

_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True, kw_only=True)
class Token:
    """What is stored of a token: enough to know it again, and not to use it."""

    name: str
    permissions: frozenset[Permission]
    digest: str
    created: str = ""
    """The day, as in 2026-01-31."""


def new_secret() -> str:
    """Return a secret for a new token; the beginning tells people and scanners what it is."""
    return f"zs_{secrets.token_urlsafe(_SECRET_BYTES)}"


def session_of(secret: str) -> str:
    """Return what stands for a secret in a browser's cookie.

    Whoever reads the cookie does not learn the secret, and whoever reads the file with
    tokens learns neither.
    """
    return hmac.new(secret.encode(), b"zerostate session", hashlib.sha256).hexdigest()


def digest_of(secret: str) -> str:
    """Return what is stored of a secret."""
    return _digest_of_session(session_of(secret))


def _digest_of_session(session: str) -> str:
    return hashlib.sha256(session.encode()).hexdigest()


def token_for_everything(secret: str) -> Token:
    """Return a token that is not stored."""
    return Token(
        name="(not stored)",
        permissions=frozenset(PERMISSIONS),
        digest=digest_of(secret),
    )


@final
class Tokens:
    """The tokens in force: those of a file as it is now, and `more`."""

    def __init__(
        self,
        path: Path | None,
        more: Iterable[Token] = (),
        clock: Clock | None = None,
    ) -> None:
        """Read `path`, which need not exist; None for no file.

        Raises:
            ConfigError: Something is wrong with it.
        """
        self._path = path
        self._more = tuple(more)
        self._files = ChangedFiles(*([path] if path else []), clock=clock)
        self._by_digest = self._read()

    def find(self, secret: str) -> Token | None:
        """Return the token with this secret, if it is in force."""
        if len(secret) > MAX_SECRET_CHARS:
            return None
        return self.find_session(session_of(secret))

    def find_session(self, session: str) -> Token | None:
        """Return the token that a cookie stands for, if it is in force."""
        if self._files.have_changed():
            self._read_again()
        # Looked up by its hash, so that the time tells nothing of the secret.
        return self._by_digest.get(_digest_of_session(session))

    def add_temporary(self) -> str:
        """Add a token for everything, which is stored nowhere, and return its secret."""
        secret = new_secret()
        token = token_for_everything(secret)
        self._more += (token,)
        self._by_digest[token.digest] = token
        return secret

    def __len__(self) -> int:
        """Return how many there are."""
        return len(self._by_digest)

    def _read(self) -> dict[str, Token]:
        stored = read_tokens(self._path) if self._path else ()
        return {one.digest: one for one in (*self._more, *stored)}

    def _read_again(self) -> None:
        try:
            self._by_digest = self._read()
        except ConfigError as error:
            _log.error("the former tokens stay in force: %s", error)
        else:
            _log.warning("tokens: %s was read again", self._path)


def read_tokens(path: Path) -> tuple[Token, ...]:
    """Return the tokens of a file; none if there is no file.

    Raises:
        ConfigError: It cannot be read, or is no such file.
    """
    if not path.exists():
        return ()
    match read_settings(path):
        case {"version": int(version)} if version != FORMAT_VERSION:
            raise ConfigError(
                f"{path}: has version {version}; this program reads {FORMAT_VERSION}"
            )
        case {"version": int(), "tokens": [*tokens]}:
            return tuple(_token(one, path) for one in tokens)
        case _:
            raise ConfigError(f"{path}: is no file with tokens")


def _token(found: object, path: Path) -> Token:
    match found:
        case {
            "name": str(name),
            "permissions": [*permissions],
            "digest": str(digest),
            "created": str(created),
        } if all(one in PERMISSIONS for one in permissions):
            return Token(
                name=name,
                permissions=frozenset(permissions),
                digest=digest,
                created=created,
            )
        case _:
            # Not what is there: somebody may have written a secret into it.
            raise ConfigError(
                f"{path}: an entry has not the form that `zerostate token add` writes"
            )
