"""The files to which a running store appends its write-ahead log (WAL).

A commit overwrites allocated space and syncs it, which takes a fifth of the CPU time of an
SQLite transaction. The files are not a second commit point: the catalog records the last
entry that it has taken over, by sealing or copying it, and all earlier ones are ignored.

A file consists of one frame per commit, followed by zeros or by stale data::

    marker, CRC-32 of the rest, first id, count, body sizes, bodies

The marker is random and part of the file's name. Stale frames of a recycled file, and
frames within request bodies, therefore never match.
"""

import errno
import os
import re
import secrets
import struct
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from io import FileIO
from itertools import accumulate, pairwise
from pathlib import Path
from threading import Lock
from typing import Final, final

from zerostate._base.platform.files import (
    open_file,
    read_file,
    remove,
    replace,
    sync_directory,
    sync_file,
    sync_path,
)

_NAME: Final = re.compile(r"(.+)-log-([0-9]{12,})-([0-9a-f]{16})")
"""The catalog's name, the first id and the marker."""

_MARKER_BYTES: Final = 8
_CRC_BYTES: Final = 4
_IDS: Final = struct.Struct("<QI")
_SIZE_BYTES: Final = 4

_MAX_GROWTH_BYTES: Final = 1024 * 1024
"""The most zeros to write in advance. A sync that extends a file takes three times as long."""

_MAX_PADDED_BYTES: Final = _MAX_GROWTH_BYTES // 4
"""Frame size above which writing zeros in advance costs more than it saves."""


@dataclass(slots=True)
class LogFile:
    """A file of the log.

    Attributes:
        path: Its location.
        first_id: The id of its first entry.
        marker: The first bytes of each of its frames.
        end: The size of the frames that this process has written.
        is_recycled: Whether sealed entries may follow `end`.
    """

    path: Path
    first_id: int
    marker: bytes
    end: int = 0
    is_recycled: bool = False

    def entries(self) -> Iterator[tuple[int, bytes]]:
        """Yield the id and body of each entry in an intact frame."""
        data = b""
        # A running stack removes a file once the catalog has taken over its entries.
        with suppress(FileNotFoundError):
            data = read_file(self.path)
        offset = 0
        while (start := data.find(self.marker, offset)) >= 0:
            offset = start + _MARKER_BYTES
            ids_at = offset + _CRC_BYTES
            sizes_at = ids_at + _IDS.size
            try:
                first_id, count = _IDS.unpack_from(data, ids_at)
                sizes = struct.unpack_from(f"<{count}I", data, sizes_at)
            except struct.error:
                continue
            edges = list(accumulate(sizes, initial=sizes_at + count * _SIZE_BYTES))
            if data[offset:ids_at] == _crc(memoryview(data)[ids_at : edges[-1]]):
                offset = edges[-1]
                bodies = (data[begin:stop] for begin, stop in pairwise(edges))
                yield from enumerate(bodies, first_id)


def find_log_files(catalog: Path) -> list[LogFile]:
    """Return the log files that belong to the catalog at this path, oldest first."""
    files = [
        LogFile(path, int(match[2]), bytes.fromhex(match[3]))
        for path in catalog.parent.glob("*-log-*")
        if (match := _NAME.fullmatch(path.name)) and match[1] == catalog.name
    ]
    return sorted(files, key=lambda file: file.first_id)


def with_stop_ids(files: Sequence[LogFile]) -> Iterator[tuple[LogFile, int]]:
    """Pair each file with the first id of the next one.

    Entries from that id on are the remains of a failed commit, whose ids were reused.
    """
    return zip(files, [*(file.first_id for file in files[1:]), 2**64], strict=False)


def read_log(files: Sequence[LogFile], after_id: int) -> Iterator[tuple[int, bytes]]:
    """Yield the intact entries that follow `after_id`. Damage leaves a gap in the ids."""
    for file, stop in with_stop_ids(files):
        if stop > after_id + 1:
            yield from (e for e in file.entries() if after_id < e[0] < stop)


@final
class LogFiles:
    """The log files of a catalog, for one appending and one sealing thread.

    Methods raise `OSError`.

    Attributes:
        last_id: The id up to which no entry is missing.
        has_gap: Whether later entries exist, so that acknowledged ones were lost.
    """

    def __init__(self, catalog: Path, taken_id: int) -> None:
        """Read the entries after `taken_id`, the last one that the catalog has taken over."""
        self._catalog = catalog
        self._files = find_log_files(catalog)
        self._spare = Path(f"{catalog}-log-spare")
        self._obsolete: list[LogFile] = []
        self._lock = Lock()
        self._active: FileIO | None = None
        self._allocated_bytes = 0
        self._is_resumed = False
        self.last_id, self.has_gap = taken_id, False
        for log_id, _ in read_log(self._files, taken_id):
            if log_id != self.last_id + 1:
                self.has_gap = True
                break
            self.last_id = log_id

    def entries(self, after_id: int) -> Iterator[tuple[int, bytes]]:
        """Yield the committed entries that follow `after_id`, or fail at a missing one."""
        with self._lock:
            files, last_id = list(self._files), self.last_id
        found = read_log(files, after_id)
        for log_id in range(after_id + 1, last_id + 1):
            if not (entry := next(found, None)) or entry[0] != log_id:
                raise OSError(errno.EIO, f"entry {log_id} is damaged or missing")
            yield entry

    def resume(self) -> None:
        """Sync the last frame of a killed process. Only the first success has an effect."""
        if self._files and not self._is_resumed:
            sync_path(self._files[-1].path)
        self._is_resumed = True

    def append(self, bodies: Sequence[bytes]) -> range:
        """Append `bodies` atomically and durably, and return their ids."""
        with self._lock:
            output = self._active or self._create()
            file = self._files[-1]
            ids = range(self.last_id + 1, self.last_id + 1 + len(bodies))
            frame = _frame(file.marker, ids.start, bodies)
            try:
                self._write(output, frame, file.end)
            except OSError:
                # The client was told to retry, so the frame should not be replayed.
                self._allocated_bytes = file.end
                with suppress(OSError):
                    output.truncate(file.end)
                raise
            file.end += len(frame)
            self.last_id = ids[-1]
            return ids

    def _write(self, output: FileIO, frame: bytearray, offset: int) -> None:
        output.seek(offset)
        rest = memoryview(frame)
        while rest:
            rest = rest[output.write(rest) :]
        end = offset + len(frame)
        if end > self._allocated_bytes and len(frame) <= _MAX_PADDED_BYTES:
            # The zeros only save time, so a full disk may refuse them.
            with suppress(OSError):
                padding = output.write(bytes(min(4 * end, _MAX_GROWTH_BYTES)))
                self._allocated_bytes = end + padding
        sync_file(output.fileno(), data_only=True)

    def _create(self) -> FileIO:
        # After a crash or a failed commit, the newest file may have no entry.
        while self._files and self._files[-1].first_id > self.last_id:
            remove(self._files[-1].path)
            self._files.pop()
        self.resume()
        first_id, marker = self.last_id + 1, secrets.token_bytes(_MARKER_BYTES)
        path = Path(f"{self._catalog}-log-{first_id:012d}-{marker.hex()}")
        file = LogFile(path, first_id, marker)
        self._files.append(file)
        with suppress(OSError):
            replace(self._spare, path)
            file.is_recycled = True
        output = FileIO(open_file(path, os.O_RDWR | os.O_CREAT), "r+")
        try:
            sync_directory(path.parent)
            self._allocated_bytes = output.seek(0, os.SEEK_END)
        except OSError:
            output.close()
            raise
        self._active = output
        return output

    def close_file(self) -> None:
        """Close the newest file. The next entry starts another."""
        with self._lock:
            self._close_file()

    def _close_file(self) -> None:
        output, self._active = self._active, None
        if output:
            # Its frames are already synced.
            with suppress(OSError):
                output.close()

    def discard(self, taken_id: int) -> None:
        """Remove the files without entries after `taken_id`, keeping one for reuse."""
        with self._lock:
            while self._files:
                later = self._files[1:2]
                if (later[0].first_id - 1 if later else self.last_id) > taken_id:
                    break
                if not later:
                    self._close_file()
                self._obsolete.append(self._files.pop(0))
        # Without the lock, because freeing a large file takes milliseconds.
        while self._obsolete:
            file = self._obsolete[-1]
            with suppress(FileNotFoundError):
                if file.end:
                    replace(file.path, self._spare)
                else:
                    # `erase` may have missed stale entries in an earlier process's file.
                    remove(file.path)
            self._obsolete.pop()

    def erase(self, taken_id: int) -> None:
        """Like `discard`, but leave no entry of a discarded file in any other."""
        self.discard(taken_id)
        with self._lock:
            remove(self._spare)
            for file in self._files:
                if file.is_recycled:
                    if file is self._files[-1]:
                        self._allocated_bytes = file.end
                    with FileIO(open_file(file.path, os.O_RDWR), "r+") as output:
                        output.truncate(file.end)
                        sync_file(output.fileno())
                file.is_recycled = False
        sync_directory(self._catalog.parent)


def _frame(marker: bytes, first_id: int, bodies: Sequence[bytes]) -> bytearray:
    sizes = struct.pack(f"<{len(bodies)}I", *map(len, bodies))
    head = marker, bytes(_CRC_BYTES), _IDS.pack(first_id, len(bodies)), sizes
    frame = bytearray().join((*head, *bodies))
    ids_at = _MARKER_BYTES + _CRC_BYTES
    frame[_MARKER_BYTES:ids_at] = _crc(memoryview(frame)[ids_at:])
    return frame


def _crc(data: memoryview) -> bytes:
    return zlib.crc32(data).to_bytes(_CRC_BYTES, "little")
