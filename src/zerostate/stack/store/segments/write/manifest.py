"""Redundant copies of the catalog's state, for detecting a rolled-back or lost catalog.

Both files are written after the transaction that they describe and may lag behind the
catalog. A file that is ahead of the catalog proves that transactions were lost.
"""

import os
import struct
import zlib
from contextlib import closing, suppress
from dataclasses import dataclass
from io import FileIO
from pathlib import Path
from typing import Final, NamedTuple, final

from zerostate._base.files import replace_atomically
from zerostate._base.platform.files import open_file, read_file
from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.write.retention_clock import ClockReading

MANIFEST: Final = "MANIFEST"
ACKNOWLEDGED: Final = "ACKNOWLEDGED"

_MAGIC: Final = b"ZSM6"
"""Must change with the data format: a repair checks the catalog's format only if it cannot
read the manifest, and would otherwise rebuild the catalog of a newer version."""

_KNOWN_MAGICS: Final = (b"ZSM3", b"ZSM5", _MAGIC)
_HEADER: Final = struct.Struct("<4s5q")
_ENTRY: Final = struct.Struct("<6q")
_CRC_BYTES: Final = 4


class ManifestEntry(NamedTuple):
    """The fields of a `Segment` that are needed to verify and reindex it."""

    number: int
    stored_ns: int
    file_bytes: int
    checksum: int
    request_bytes: int
    span_count: int

    @classmethod
    def of(cls, segment: Segment) -> "ManifestEntry":
        return cls(
            segment.number,
            segment.stored_ns,
            segment.file_bytes,
            segment.checksum,
            segment.request_bytes,
            segment.span_count,
        )


class Position(NamedTuple):
    """The high-water marks of a catalog.

    Attributes:
        generation: Number of changes to the segment list; 0 before the first manifest.
        last_number: The highest segment number ever committed. Numbers are not reused.
        sealed_id: All log entries up to this id have been moved to segments.
    """

    generation: int = 0
    last_number: int = 0
    sealed_id: int = 0


@dataclass(frozen=True, slots=True)
class Manifest:
    position: Position
    moment: ClockReading
    entries: tuple[ManifestEntry, ...]

    @classmethod
    def read(cls, directory: Path) -> "Manifest | None":
        """Return the manifest in `directory`; None if it is missing or damaged."""
        data = _read_checked(directory / MANIFEST)
        if not data.startswith(_KNOWN_MAGICS):
            return None
        _, *position, store_ns, wall_ns = _HEADER.unpack_from(data)
        entries = map(ManifestEntry._make, _ENTRY.iter_unpack(data[_HEADER.size :]))
        return cls(Position(*position), ClockReading(store_ns, wall_ns), tuple(entries))

    def write(self, directory: Path) -> None:
        """Replace the manifest in `directory` atomically.

        Raises:
            StoreUnavailableError: The write failed; the previous manifest remains.
        """
        moment = self.moment
        header = _HEADER.pack(_MAGIC, *self.position, moment.store_ns, moment.wall_ns)
        data = header + b"".join(_ENTRY.pack(*entry) for entry in self.entries)
        try:
            replace_atomically(directory / MANIFEST, data + _crc(data))
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot write {directory / MANIFEST}: {error.strerror}"
            ) from error


def read_acknowledged(directory: Path) -> int | None:
    """Return the id of the last acknowledged log entry; None if it is unknown."""
    data = _read_checked(directory / ACKNOWLEDGED)
    return int.from_bytes(data, "little") if data else None


def write_acknowledged(directory: Path, log_id: int) -> None:
    with closing(AcknowledgedFile(directory)) as file:
        file.write(log_id)


@final
class AcknowledgedFile:
    """The record of the last committed log entry, which stays open between writes.

    Best effort and without fsync: it is written for every commit, and a lower bound suffices.
    """

    def __init__(self, directory: Path) -> None:
        self._path = directory / ACKNOWLEDGED
        self._file: FileIO | None = None

    def write(self, log_id: int) -> None:
        data = log_id.to_bytes(8, "little")
        with suppress(OSError):
            self._file = self._file or FileIO(self._path, "r+", opener=_create)
            self._file.seek(0)
            self._file.write(data + _crc(data))

    def close(self) -> None:
        if self._file:
            with suppress(OSError):
                self._file.close()


def _create(path: str, flags: int) -> int:
    return open_file(path, flags | os.O_CREAT)


def _read_checked(path: Path) -> bytes:
    try:
        contents = read_file(path)
    except OSError:
        return b""
    data = contents[:-_CRC_BYTES]
    return data if contents[-_CRC_BYTES:] == _crc(data) else b""


def _crc(data: bytes) -> bytes:
    return zlib.crc32(data).to_bytes(_CRC_BYTES, "little")
