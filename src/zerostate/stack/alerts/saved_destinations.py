"""The file of the destinations that were added in the web UI or with the CLI."""

import logging
import re
import threading
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, final

import msgspec

from zerostate._base.files import (
    ensure_private,
    file_stamp,
    read_public,
    replace_atomically,
)
from zerostate._base.platform.files import make_private_directory, sync_directory
from zerostate.errors import ConfigError, InvalidQueryError, StoreUnavailableError
from zerostate.stack.alerts.addresses import checked_destination
from zerostate.stack.alerts.destinations import SAVED_NAME, Destination

DESTINATIONS_FILE: Final = "destinations.json"

FORMAT_VERSION: Final = 1

_MAX_FILE_BYTES: Final = 1 << 20
"""Enough for the maximum number of destinations with the longest addresses."""

_log: Final = logging.getLogger(__name__)


class _Entry(msgspec.Struct):
    name: str
    kind: str
    url: str


class _Header(msgspec.Struct):
    version: int


class _Document(_Header):
    last_number: int
    destinations: list[_Entry]


@final
class SavedDestinations:
    """The last valid version of the file. The methods block, and are thread-safe.

    The file is replaced atomically, so a backup can copy it at any time.

    Attributes:
        destinations: The destinations, oldest first.
        problem: Why the file is unusable, or an empty string. It is then not written.
    """

    def __init__(self, directory: Path, *, is_read_only: bool = False) -> None:
        self.path: Final = directory / DESTINATIONS_FILE
        self.is_read_only: Final = is_read_only
        self.destinations: tuple[Destination, ...] = ()
        self.problem = ""
        self._last_number = 0
        self._lock = threading.RLock()
        self._stamp = file_stamp(self.path)
        if self._stamp and not is_read_only:
            # A copy from another system may be readable by all.
            ensure_private(self.path)
        self._load()

    def refresh(self) -> None:
        """Read the file if it has changed, as when an operator has restored it."""
        with self._lock:
            stamp = file_stamp(self.path)
            # Correcting the owner of a file does not change its stamp.
            if stamp != self._stamp or self.problem:
                self._stamp = stamp
                self._load()

    def twin_of(self, destination: Destination) -> Destination | None:
        return next(filter(destination.is_twin_of, self.destinations), None)

    def named(self, destination: Destination) -> Destination:
        """Return `destination` with the name of its twin of that kind, or an unused one."""
        twin = self.twin_of(destination)
        if twin and twin.kind == destination.kind:
            return replace(destination, name=twin.name)
        name = f"saved-{destination.kind}-{self._last_number + 1}"
        return replace(destination, name=name)

    def add(self, destination: Destination) -> None:
        """Store a result of `named` durably, in place of any twin.

        Raises:
            StoreUnavailableError: The file is damaged, or the write failed.
        """
        with self._lock:
            self.check_intact()
            others = [e for e in self.destinations if not e.is_twin_of(destination)]
            is_new = all(each.name != destination.name for each in self.destinations)
            self._write([*others, destination], self._last_number + int(is_new))

    def remove(self, destination: Destination) -> None:
        """Erase a destination durably. Raises like `add`."""
        with self._lock:
            self.check_intact()
            others = [each for each in self.destinations if each != destination]
            self._write(others, self._last_number)

    def check_intact(self) -> None:
        """Refresh, and raise `StoreUnavailableError` if the file is damaged."""
        self.refresh()
        if self.problem:
            raise StoreUnavailableError(self.problem)

    def _load(self) -> None:
        try:
            self._last_number, self.destinations = _read(self.path)
        except ConfigError as error:
            if str(error) != self.problem:
                _log.error("alerts: %s", error)
            self.problem = str(error)
        else:
            self.problem = ""

    def _write(self, destinations: Sequence[Destination], last_number: int) -> None:
        entries = [_Entry(e.name, e.kind, e.settings.url) for e in destinations]
        content = msgspec.json.encode(_Document(FORMAT_VERSION, last_number, entries))
        try:
            make_private_directory(self.path.parent)
            replace_atomically(self.path, msgspec.json.format(content) + b"\n")
            sync_directory(self.path.parent)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot write {self.path}: {error.strerror}"
            ) from error
        self.destinations, self._last_number = tuple(destinations), last_number
        self._stamp = file_stamp(self.path)


def _read(path: Path) -> tuple[int, tuple[Destination, ...]]:
    """Return the last number and the destinations, or raise `ConfigError`."""
    # The decoder's messages may quote an address.
    damaged = ConfigError(
        f"{path} is damaged; restore it from a backup, or delete it and add the "
        "destinations again"
    )
    try:
        content = read_public(path, max_bytes=_MAX_FILE_BYTES)
        version = msgspec.json.decode(content, type=_Header).version
        if version != FORMAT_VERSION:
            raise ConfigError(
                f"{path}: unsupported version {version}; expected {FORMAT_VERSION}. "
                "Upgrade ZeroState, or move the file away"
            )
        document = msgspec.json.decode(content, type=_Document)
        destinations = tuple(
            checked_destination(e.kind, e.name, e.url) for e in document.destinations
        )
    except FileNotFoundError:
        return 0, ()
    except (msgspec.DecodeError, UnicodeError, RecursionError, InvalidQueryError):
        raise damaged from None
    names = {e.name for e in destinations if re.fullmatch(SAVED_NAME, e.name)}
    if len(names) < len(destinations):
        raise damaged
    return document.last_number, destinations
