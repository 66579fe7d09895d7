"""Disk spool for batches that a destination cannot accept yet."""

import errno
import os
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, final

from zerostate._base.platform import files
from zerostate.errors import ConfigError
from zerostate.telemetry.export import spool_file
from zerostate.telemetry.export.destination import SpoolConfig
from zerostate.telemetry.export.spool_file import SpoolEntry
from zerostate.telemetry.runtime import native

MAX_SLOTS: Final = 256
"""Maximum number of processes sharing a spool; each locks one numbered slot directory."""

MAX_CORRUPT_FILES: Final = 16
"""Maximum number of corrupt files retained for inspection."""

_LOCK_NAME: Final = "LOCK"


@final
class Spool:
    """Spool slot that this process owns exclusively until `close`. Thread-safe.

    Batches are delivered oldest first and at least once: a crash between the response and
    the file's removal causes a redelivery.
    """

    def __init__(self, config: SpoolConfig, destination: str) -> None:
        """Lock a free slot and adopt the batches of dead processes.

        Raises:
            ConfigError: The directory is not writable or cannot be locked.
        """
        self._max_bytes = config.max_bytes
        self._lock = native.new_lock()
        self._entries: deque[SpoolEntry] = deque()
        self._bytes = 0
        self._next_number = 0
        self._base = base = Path(config.directory) / destination
        try:
            self._path, self._descriptor = _acquire_slot(base)
            self._lock_file = (self._path / _LOCK_NAME).stat()
            spool_file.remove_partial(self._path)
            self._recover_own_slot()
            self._adopt_orphans(base)
        except OSError as exc:
            raise ConfigError(
                f"spool.directory: {base}: {exc.strerror or exc};"
                " choose a writable directory on a local disk"
            ) from exc

    def _recover_own_slot(self) -> None:
        for path, number, spans in _batches(self._path):
            self._next_number = number + 1
            self._add(path, spans, is_recovered=True)

    def _adopt_orphans(self, base: Path) -> None:
        for slot in sorted(base.iterdir()):
            if slot == self._path or not slot.is_dir():
                continue
            descriptor = _try_lock(slot)
            if descriptor is None:
                continue
            try:
                for path, _, spans in _batches(slot):
                    name = spool_file.file_name(self._next_sequence_number(), spans)
                    moved = path.replace(self._path / name)
                    self._add(moved, spans, is_recovered=True)
            finally:
                os.close(descriptor)

    def _add(self, path: Path, spans: int, *, is_recovered: bool) -> SpoolEntry:
        size = path.stat().st_size
        entry = SpoolEntry(path, spans, size, is_recovered=is_recovered)
        self._entries.append(entry)
        self._bytes += size
        return entry

    def _next_sequence_number(self) -> int:
        number = self._next_number
        self._next_number += 1
        return number

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def recovered_spans(self) -> int:
        """Number of spooled spans written by earlier processes."""
        with self._lock:
            return sum(e.spans for e in self._entries if e.is_recovered)

    def write(
        self,
        payload: bytes,
        spans: int,
        evicted: Callable[[SpoolEntry], None],
        *,
        written: Callable[[], bool],
    ) -> None:
        """Write a batch, evicting the oldest ones if necessary. Recreates a deleted directory.

        Args:
            evicted: Called for each evicted batch, even if the write then fails.
            written: Called once the batch is durable and before another thread can deliver
                it. If it returns False, the file is deleted.

        Raises:
            OSError: The write failed or the spool is full; nothing was written.
        """
        needed = len(payload) + spool_file.HEADER_BYTES
        with self._lock:
            while self._bytes + needed > self._max_bytes:
                entry = next((e for e in self._entries if not e.is_in_use), None)
                if entry is None:
                    raise OSError(errno.ENOSPC, "the spool is full")
                files.remove(entry.path)
                self._forget(entry)
                evicted(entry)
            self._reacquire_slot()
            name = spool_file.file_name(self._next_sequence_number(), spans)
            spool_file.write(self._path / name, payload, spans)
            if written():
                self._add(self._path / name, spans, is_recovered=False)
            else:
                files.remove(self._path / name)

    def _reacquire_slot(self) -> None:
        # If the lock file was deleted, another process may own the slot by now.
        if self._descriptor < 0 or self._has_lock_file():
            return
        self._path, descriptor = _acquire_slot(self._base)
        previous, self._descriptor = self._descriptor, descriptor
        if previous < 0:  # another thread has called `close` meanwhile
            self.close()
        else:
            os.close(previous)
        self._lock_file = (self._path / _LOCK_NAME).stat()
        for _, number, _ in _batches(self._path):
            self._next_number = max(self._next_number, number + 1)

    def _has_lock_file(self) -> bool:
        # By path, because another thread may close the descriptor at any time.
        try:
            return os.path.samestat(self._lock_file, (self._path / _LOCK_NAME).stat())
        except (FileNotFoundError, NotADirectoryError):
            return False

    def drop_missing_batches(self) -> list[SpoolEntry]:
        """Remove and return the entries whose files were deleted.

        Entries in use are skipped, because their payload is also in memory.
        """
        with self._lock:
            missing = [
                e for e in self._entries if not e.is_in_use and _is_missing(e.path)
            ]
            for entry in missing:
                self._forget(entry)
        return missing

    def oldest(self) -> SpoolEntry | None:
        """Return the oldest entry and mark it as in use, or return None if the spool is empty."""
        with self._lock:
            entry = self._entries[0] if self._entries else None
            if entry is not None:
                entry.is_in_use = True
            return entry

    def load(self, entry: SpoolEntry) -> bytes | None:
        """Return a batch's payload, or None if it is corrupt or was deleted.

        In that case the entry is removed and any file is quarantined.

        Raises:
            OSError: The read failed; the entry is retained.
        """
        try:
            payload = spool_file.read(entry.path)
        except FileNotFoundError:
            payload = None
        if payload is None:
            # If quarantining fails, a later process will find the file again.
            with self._lock, suppress(OSError):
                self._forget(entry)
                spool_file.quarantine(entry.path, MAX_CORRUPT_FILES)
        return payload

    def keep(self, entry: SpoolEntry) -> None:
        """Mark `entry` as no longer in use."""
        with self._lock:
            entry.is_in_use = False

    def remove(self, entry: SpoolEntry) -> None:
        """Delete a batch that was delivered or permanently rejected.

        Raises:
            OSError: The deletion failed; a later process will redeliver the batch.
        """
        with self._lock:
            self._forget(entry)
            files.remove(entry.path)

    def _forget(self, entry: SpoolEntry) -> None:
        with suppress(ValueError):
            self._entries.remove(entry)
            self._bytes -= entry.size_bytes

    def close(self) -> None:
        """Release the slot. Idempotent; in a forked child the parent retains its lock."""
        descriptor, self._descriptor = self._descriptor, -1
        if descriptor >= 0:
            os.close(descriptor)


def _is_missing(path: Path) -> bool:
    try:
        path.stat()
    except FileNotFoundError:
        return True
    except OSError:
        return False  # I/O error: the file may still exist
    return False


def _batches(slot: Path) -> list[tuple[Path, int, int]]:
    names = ((path, spool_file.parse_name(path.name)) for path in slot.iterdir())
    batches = [(path, *numbers) for path, numbers in names if numbers is not None]
    return sorted(batches, key=lambda batch: batch[1])


def _acquire_slot(base: Path) -> tuple[Path, int]:
    files.make_private_directory(base)
    for number in range(MAX_SLOTS):
        slot = base / f"{number:03d}"
        files.make_private_directory(slot)
        descriptor = _try_lock(slot)
        if descriptor is not None:
            return slot, descriptor
    raise OSError(f"all {MAX_SLOTS} spool slots are locked by running processes")


def _try_lock(slot: Path) -> int | None:
    """Lock `slot` and return the lock's descriptor, or None if another process holds it."""
    descriptor = files.open_file(slot / _LOCK_NAME, os.O_RDWR | os.O_CREAT)
    try:
        files.lock(descriptor)
    except BlockingIOError:
        os.close(descriptor)
        return None
    except OSError:
        os.close(descriptor)
        raise
    return descriptor
