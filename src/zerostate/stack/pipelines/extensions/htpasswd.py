"""Basic authentication of receivers, with the ``htpasswd`` settings of ``basicauth``."""

import base64
import hashlib
import hmac
import logging
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, final

from zerostate._base.settings_file import read_text
from zerostate.clock import Clock, SystemClock
from zerostate.errors import ConfigError
from zerostate.stack.access.client_info import set_client_auth
from zerostate.stack.access.file_watcher import FileWatcher
from zerostate.stack.access.ingest_auth import UNAUTHENTICATED, AuthFailure
from zerostate.stack.access.password_hashes import is_slow, verify

MAX_PASSWORD_BYTES: Final = 256
"""Longest hashed password, as in ``htpasswd``. The cost of some hashes grows with it."""

_PAUSE_RATIO: Final = 9
"""Pause after a wrong password, relative to the time that hashing it took.

Hashing blocks the event loop, so wrong passwords may take only a tenth of the time.
"""

_DENIAL: Final = AuthFailure(*UNAUTHENTICATED, "missing or invalid basic credentials")
_BUSY: Final = AuthFailure(503, 14, "too many failed password checks; retry later")
_log: Final = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class HtpasswdSettings:
    """Lines of ``user:hash``. Those of `inline` take precedence."""

    file: str = ""
    inline: str = field(default="", repr=False)

    def __post_init__(self) -> None:
        if not (self.file or self.inline):
            raise ValueError("file or inline is required")
        _entries(self.inline, "inline")

    def entries(self) -> dict[bytes, bytes]:
        """Return the hash of each user, or raise `ConfigError`."""
        text = read_text(Path(self.file)) if self.file else ""
        try:
            return _entries(text, self.file) | _entries(self.inline, "inline")
        except ValueError as error:
            raise ConfigError(f"htpasswd: {error}") from error


def _entries(text: str, source: str) -> dict[bytes, bytes]:
    entries, checked = {}, set()
    for number, line in enumerate(map(bytes.strip, text.encode().splitlines()), 1):
        if not line or line.startswith(b"#"):
            continue
        user, _, entry = line.partition(b":")
        if not (user and entry):
            raise ValueError(f"{source}, line {number}: expected user:password")
        entries[user] = entry
        # Checking each hash type once is enough to know that it is supported.
        if not is_slow(entry) or entry[:4] not in checked:
            checked.add(entry[:4])
            try:
                verify(b"", entry)
            except ValueError as error:
                raise ValueError(
                    f"{source}, line {number}: {error}; create it with `htpasswd -m`"
                ) from error
    return entries


@final
class HtpasswdAuthenticator:
    """Authenticator that hashes a correct password only once. The file is reloaded on change."""

    def __init__(self, settings: HtpasswdSettings, clock: Clock | None = None) -> None:
        """Read the entries, or raise `ConfigError`."""
        self._settings = settings
        self._clock = clock or SystemClock()
        paths = [Path(settings.file)] if settings.file else []
        self._files = FileWatcher(*paths, clock=clock)
        self._entries = settings.entries()
        self._verified: dict[bytes, bytes] = {}
        """The digest of the password that matched each slow hash."""
        self._paused_until_ns = 0

    def deny(self, headers: Mapping[str, str]) -> AuthFailure | None:
        if self._files.have_changed():
            try:
                self._entries, self._verified = self._settings.entries(), {}
            except ConfigError as error:
                _log.error("cannot reload users; keeping the previous ones: %s", error)
        scheme, _, raw = headers.get("authorization", "").partition(" ")
        try:
            user, _, password = base64.b64decode(raw, validate=True).partition(b":")
            if scheme.lower() != "basic" or user not in self._entries:
                return _DENIAL
            denial = self._check(password, self._entries[user])
        except ValueError:
            return _DENIAL
        if denial is None:
            set_client_auth(username=user.decode(), raw=raw)
        return denial

    def _check(self, password: bytes, entry: bytes) -> AuthFailure | None:
        if not is_slow(entry):
            return None if verify(password, entry) else _DENIAL
        digest = hashlib.sha256(password).digest()
        if known := self._verified.get(entry):
            return None if hmac.compare_digest(digest, known) else _DENIAL
        start_ns = self._clock.monotonic_ns()
        if start_ns < self._paused_until_ns:
            return _BUSY
        if len(password) <= MAX_PASSWORD_BYTES and verify(password, entry):
            self._verified[entry] = digest
            return None
        end_ns = self._clock.monotonic_ns()
        self._paused_until_ns = end_ns + (end_ns - start_ns) * _PAUSE_RATIO
        return _DENIAL
