"""A small store of triage decisions, such as resolved error groups, in one JSON file."""

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, final

import msgspec

from zerostate._base.files import replace_atomically
from zerostate._base.platform.files import make_private_directory, sync_directory
from zerostate.errors import (
    InvalidQueryError,
    StoreCorruptError,
    StoreUnavailableError,
)

TRIAGE_FILE: Final = "triage.json"

FORMAT_VERSION: Final = 1

MAX_ENTRIES: Final = 10_000
"""Maximum number of entries in a section. Every change rewrites the file: about 2 MB."""


class TriageEntry(msgspec.Struct, frozen=True, omit_defaults=True):
    """A decision. Only `text` may contain text from users or from telemetry.

    Attributes:
        state: A word that the owner of the section defines.
        at_ns: The time from which the decision applies.
        until_ns: The time at which it expires, or 0.
        hashes: They identify its subject.
        text: Strings for display. A deletion erases them, so nothing may depend on them.
    """

    state: str
    at_ns: int
    until_ns: int = 0
    hashes: tuple[str, ...] = msgspec.field(default=(), name="digests")
    text: dict[str, str] = {}  # msgspec copies an empty default


Section = dict[str, TriageEntry]


class _Header(msgspec.Struct):
    version: int


class _Document(_Header):
    sections: dict[str, Section]


@final
class TriageStore:
    """Named sections of entries by id. Use it on the event loop.

    The file is replaced atomically, so a backup can copy it at any time. Sections that
    this version does not know are preserved.
    """

    def __init__(self, directory: Path | None, *, is_read_only: bool = False) -> None:
        """Load the file in `directory`, if it exists. With None, nothing is persisted.

        Raises:
            StoreUnavailableError: The file is unreadable.
            StoreCorruptError: The file is malformed or was written by a newer version.
        """
        self.is_read_only: Final = is_read_only
        self._path = directory and directory / TRIAGE_FILE
        self._sections = _read(self._path) if self._path else {}
        self._lock = asyncio.Lock()

    def entries(self, section: str) -> Mapping[str, TriageEntry]:
        """Return a snapshot of a section, without I/O."""
        return self._sections.get(section, {})

    async def update(self, section: str, change: Callable[[Section], None]) -> None:
        """Let `change` modify a copy of a section, and store the result durably.

        Changes are serialised, and complete even if the caller is cancelled. After an
        error, including one that `change` raises, the section is unchanged.

        Raises:
            InvalidQueryError: The store is read-only, or the section would be too large.
            StoreUnavailableError: The write failed.
        """
        if self.is_read_only:
            raise InvalidQueryError(
                "cannot save the change: the stack is running with --read-only"
            )
        await asyncio.shield(self._update(section, change))

    async def erase_text(self) -> None:
        """Remove the `text` of all entries, which may quote deleted data.

        Raises:
            StoreUnavailableError: The write failed.
        """

        def erase(entries: Section) -> None:
            for key, entry in entries.items():
                entries[key] = msgspec.structs.replace(entry, text={})

        for section in list(self._sections):
            await self.update(section, erase)

    async def _update(self, section: str, change: Callable[[Section], None]) -> None:
        async with self._lock:
            entries = dict(self.entries(section))
            change(entries)
            if entries == self.entries(section):
                return
            if len(entries) > MAX_ENTRIES:
                raise InvalidQueryError(
                    f"cannot save the change: {TRIAGE_FILE} is limited to "
                    f"{MAX_ENTRIES:,} {section}; remove some first"
                )
            sections = self._sections | {section: entries}
            if self._path:
                await asyncio.to_thread(_write, self._path, sections)
            self._sections = sections


def _read(path: Path) -> dict[str, Section]:
    try:
        content = path.read_bytes()
        version = msgspec.json.decode(content, type=_Header).version
        if version != FORMAT_VERSION:
            raise StoreCorruptError(
                f"{path}: unsupported version {version}; expected {FORMAT_VERSION}. "
                "Upgrade ZeroState, or move the file away"
            )
        return msgspec.json.decode(content, type=_Document).sections
    except FileNotFoundError:
        return {}
    except OSError as error:
        raise StoreUnavailableError(f"cannot read {path}: {error.strerror}") from error
    except (msgspec.DecodeError, UnicodeError) as error:
        raise StoreCorruptError(
            f"{path} is corrupt ({error}); restore it from a backup, or delete it to "
            "reset all triage decisions"
        ) from error


def _write(path: Path, sections: dict[str, Section]) -> None:
    content = msgspec.json.encode(_Document(FORMAT_VERSION, sections))
    try:
        make_private_directory(path.parent)
        replace_atomically(path, content + b"\n")
        sync_directory(path.parent)
    except OSError as error:
        raise StoreUnavailableError(f"cannot write {path}: {error.strerror}") from error
