"""Read-only extraction of the intact rows of a damaged catalog."""

import sqlite3
from contextlib import closing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zerostate.stack.store.segments.write.catalog_file import (
    is_intact,
    last_log_id,
    open_unlocked,
)
from zerostate.stack.store.segments.write.log_files import find_log_files, with_stop_ids
from zerostate.stack.store.segments.write.manifest import (
    Manifest,
    ManifestEntry,
    Position,
)
from zerostate.stack.store.segments.write.retention_clock import ClockReading

_DAMAGE: Final = (sqlite3.Error, OSError, TypeError, ValueError, MemoryError)
"""Exceptions that reading a damaged page may cause, since it can yield arbitrary values."""

_MAX_INTEGER: Final = 2**62

_ENTRIES: Final = (
    "select id, stored_ns, bytes, checksum, request_bytes, spans from segment"
)


@dataclass(slots=True)
class SalvagedCatalog:
    """The data recovered from a catalog.

    Attributes:
        version: The format version.
        manifests: The segment list with and without the write-ahead log, where readable.
        bodies: Intact log entries by id.
        damaged_ids: Log entries that exist and cannot be read.
        imported: Digests of imported files of format 1.
        is_complete: Whether the database and its write-ahead log were read without error.
    """

    version: int = 0
    manifests: list[Manifest] = field(default_factory=list)
    bodies: dict[int, bytes] = field(default_factory=dict)
    damaged_ids: set[int] = field(default_factory=set)
    imported: set[bytes] = field(default_factory=set)
    is_complete: bool = False


def salvage(path: Path, expected_ids: range) -> SalvagedCatalog:
    """Read the catalog at `path`; look up `expected_ids` even if the log cannot be scanned.

    The catalog is read both with and without its ``-wal`` file, because a stale file
    hides newer pages.
    """
    result = SalvagedCatalog()
    for with_wal in (True, False):
        with (
            suppress(*_DAMAGE),
            open_unlocked(path, with_wal=with_wal) as db,
            closing(db),
        ):
            # Lets SQLite read a truncated file, and skip damaged schema entries.
            db.execute("pragma writable_schema=on")
            (version,) = db.execute("pragma user_version").fetchone()
            result.version = max(result.version, version)
            is_scanned = _read_log(db, expected_ids, result)
            result.manifests.append(_manifest(db))
            digests = db.execute("select digest from imported")
            result.imported.update(row[0] for row in digests if type(row[0]) is bytes)
            result.is_complete |= with_wal and is_scanned
    _read_log_files(path, result)
    result.damaged_ids -= result.bodies.keys()
    return result


def _read_log_files(path: Path, result: SalvagedCatalog) -> None:
    files, bodies = find_log_files(path), dict[int, bytes]()
    for file, stop in with_stop_ids(files):
        try:
            bodies.update(entry for entry in file.entries() if entry[0] < stop)
        except OSError:
            result.is_complete = False
    if bodies:
        result.damaged_ids.update(range(files[0].first_id, max(bodies)))
    result.bodies = bodies | result.bodies


def _read_log(
    db: sqlite3.Connection, expected_ids: range, result: SalvagedCatalog
) -> bool:
    ids, is_scanned = set[int](), False
    with suppress(*_DAMAGE):
        for (log_id,) in db.execute("select id from log"):
            ids.add(_integer(log_id))
        is_scanned = True
    for log_id in ids.union(expected_ids) - result.bodies.keys():
        with suppress(*_DAMAGE):
            row = db.execute("select * from log where id=?", (log_id,)).fetchone()
            if is_intact(row):
                result.bodies[log_id] = row[1]
    result.damaged_ids |= ids
    return is_scanned


def _manifest(db: sqlite3.Connection) -> Manifest:
    entries = tuple(ManifestEntry(*map(_integer, row)) for row in db.execute(_ENTRIES))
    generation, last_number = 0, max((entry.number for entry in entries), default=0)
    if db.execute("pragma table_info(position)").fetchall():
        generation, last_number = db.execute("select * from position").fetchone()
    (first_id,) = db.execute("select min(id) from log").fetchone()
    sealed_id = last_log_id(db) if first_id is None else first_id - 1
    moment = ClockReading(*map(int, db.execute("select * from moment").fetchone()))
    position = Position(*map(_integer, (generation, last_number, sealed_id)))
    return Manifest(position, moment, entries)


def _integer(value: object) -> int:
    if not isinstance(value, int) or not 0 <= value < _MAX_INTEGER:
        raise ValueError(value)
    return value
