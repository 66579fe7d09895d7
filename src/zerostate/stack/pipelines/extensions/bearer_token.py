"""``bearertokenauth``: receivers that let in who shows one of some tokens."""

import hashlib
import logging
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, final

from zerostate._base.settings_file import read_text
from zerostate.clock import Clock
from zerostate.errors import ConfigError
from zerostate.stack.access.file_watcher import ChangedFiles
from zerostate.stack.access.ingest_auth import UNAUTHENTICATED, Denial
from zerostate.stack.access.tokens import MAX_SECRET_CHARS

_DENIAL: Final = Denial(
    *UNAUTHENTICATED, "the request has no token that this receiver knows"
)
_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class BearerTokenSettings:
    """Which tokens there are, and where requests have them."""

    header: str = "Authorization"
    scheme: str = "Bearer"
    token: str = field(default="", repr=False)
    tokens: tuple[str, ...] = field(default=(), repr=False)
    filename: str = ""

    def __post_init__(self) -> None:
        """Refuse settings that would let nobody in, or everybody."""
        if self.token and self.tokens:
            raise ValueError("has token and tokens; leave one out")
        if not (self.filename or self.token or any(self.tokens)):
            raise ValueError("needs token, tokens or filename")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        """Yield each setting that the others override, with the reason."""
        for name in ("token", "tokens") if self.filename else ():
            yield name, "only the tokens in filename are accepted"


@final
class BearerTokens:
    """A `Gate` for the tokens of one extension; its file is read again when it changes."""

    def __init__(
        self, settings: BearerTokenSettings, clock: Clock | None = None
    ) -> None:
        """Read the file, if there is one.

        Raises:
            ConfigError: It cannot be read, or has no token.
        """
        self._settings = settings
        self._header = settings.header.lower()
        self._path = Path(settings.filename) if settings.filename else None
        self._files = ChangedFiles(*filter(None, [self._path]), clock=clock)
        self._expected = self._read()
        if not self._expected:
            raise ConfigError(f"{self._path}: has no token")

    def deny(self, headers: Mapping[str, str]) -> Denial | None:
        """See `Gate.deny`."""
        if self._files.have_changed():
            try:
                self._expected = self._read()
            except ConfigError as error:
                _log.error("the former tokens stay in force: %s", error)
        shown = headers.get(self._header, "")
        is_known = len(shown) <= MAX_SECRET_CHARS and _digest(shown) in self._expected
        return None if is_known else _DENIAL

    def _read(self) -> frozenset[bytes]:
        settings = self._settings
        tokens: Iterable[str] = settings.tokens or [settings.token]
        if self._path is not None:
            lines = read_text(self._path).splitlines()
            # The first word of a line is its token; the rest is a comment.
            words = [line.split()[0] for line in lines if line.strip()]
            # An empty file may be in the middle of being rewritten, whereas commenting
            # out the last token revokes it.
            if not words:
                raise ConfigError(f"{self._path}: has no token")
            tokens = [word for word in words if not word.startswith(("#", "//"))]
        scheme = f"{settings.scheme} " if settings.scheme else ""
        # Comparing digests keeps the timing independent of the tokens.
        return frozenset(_digest(scheme + token) for token in tokens if token)


def _digest(shown: str) -> bytes:
    return hashlib.sha256(shown.encode()).digest()
