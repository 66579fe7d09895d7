"""The catalog: an SQLite database with the segment list, and the write-ahead log.

Apart from appends to the log files, every change to the store's state is committed by a
single transaction. The ``log`` table holds the entries of a store that was closed.
"""

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import cached_property
from pathlib import Path
from threading import Lock
from typing import Any, Final, Literal, TypeVar, final

from zerostate._base.files import touch_private
from zerostate._base.platform.files import is_in_use
from zerostate._base.sqlite import DISK_ERRORS, opening, transaction
from zerostate.errors import StoreCorruptError, StoreError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup_codec import (
    EncodedRollups,
    EncodedServiceGraph,
)
from zerostate.stack.store.segments.write import catalog_file
from zerostate.stack.store.segments.write.catalog_rows import from_row, to_row
from zerostate.stack.store.segments.write.log_files import LogFiles
from zerostate.stack.store.segments.write.manifest import (
    Manifest,
    ManifestEntry,
    Position,
)
from zerostate.stack.store.segments.write.retention_clock import ClockReading
from zerostate.stack.store.writing.directory import DISK_FULL

_Result = TypeVar("_Result")

_IN_SEGMENTS: Final = "segment in (select value from json_each(?))"
_ADVANCE: Final = (
    "update position set generation=generation+1, last_number=max(last_number,?)"
)

Resolution = Literal["whole", "minutes"]
"""Rollup resolution: per segment or per minute."""


@final
class Catalog:
    """The write-ahead log (WAL), segment list and rollups of a store. Thread-safe."""

    def __init__(self, path: Path, *, read_only: bool = False) -> None:
        """Open the catalog at `path`, or create it.

        On a full disk it is opened read-only, and each write tries to reopen it.

        Raises:
            StoreCorruptError: The file is not a catalog, or has a newer format.
            StoreUnavailableError: It cannot be read or written.
        """
        self.read_only: Final = read_only
        self.is_writable = False
        self._path = path
        self._lock = Lock()
        self._read_lock = Lock()
        self._connect()

    def _connect(self) -> str:
        """Open both connections. If a disk error forces read-only mode, return that error."""
        problem = ""
        with self._translate_errors("open", StoreCorruptError):
            if not self.read_only:
                problem = self._connect_writable()
            if not self.is_writable:
                self._db = catalog_file.connect_read_only(self._path)
                self._read_db = catalog_file.connect_read_only(self._path)
        self._db.row_factory = sqlite3.Row
        return problem

    def _connect_writable(self) -> str:
        try:
            touch_private(self._path)
            self._db = catalog_file.connect_writable(self._path)
        except OSError as error:
            if error.errno in DISK_FULL:
                return str(error.strerror)
            raise StoreUnavailableError(
                f"cannot open {self._path}: {error.strerror}; make its directory "
                "writable, use --read-only, or choose another with --data"
            ) from error
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF in DISK_ERRORS:
                return str(error)
            raise
        with opening(self._path) as db:
            self._read_db = db
        self.is_writable = True
        return ""

    def append(self, bodies: Sequence[bytes]) -> range:
        """Append `bodies` to the WAL atomically, and return their entry ids.

        Raises:
            StoreUnavailableError: The write failed.
        """
        if not self.is_writable:
            self._reconnect()
        try:
            return self.log_files.append(bodies)
        except OSError as error:
            raise self._file_error("write to", error) from error

    @cached_property
    def log_files(self) -> LogFiles:
        """The entries that follow those of the ``log`` table; read on first use."""
        try:
            return LogFiles(self._path, self._taken_id())
        except OSError as error:
            raise self._file_error("read", error) from error

    def sync_log(self) -> None:
        """Make the replayed entries durable, or raise `StoreUnavailableError`."""
        with self._translate_errors("write to", StoreUnavailableError):
            self.log_files.resume()

    def logged(self) -> Iterator[tuple[int, bytes]]:
        """Yield the id and body of each WAL entry, in order.

        Raises:
            StoreCorruptError: An entry in the table does not match its checksum.
        """
        query, number = "select * from log where id > ? order by id limit 1", 0
        while True:
            # One row per query, so that the lock is free while the caller runs.
            with self._lock, self._translate_errors("read", StoreCorruptError):
                row = self._db.execute(query, (number,)).fetchone()
                if row is None:
                    break
                number = row[0]
                if not catalog_file.is_intact(row):
                    raise sqlite3.DatabaseError(
                        f"checksum mismatch in log entry {number}"
                    )
            yield number, row[1]
        files, taken_id = self.log_files, self._taken_id()
        with self._translate_errors("read", StoreCorruptError):
            yield from files.entries(taken_id)

    def insert_logged(self, entries: Iterable[tuple[int, bytes]]) -> None:
        """Add WAL entries to the table. Their ids must exceed those of the earlier ones."""
        self.transact(lambda db: catalog_file.insert_logged(db, entries))

    def absorb_log_files(self) -> None:
        """Move the entries of the log files to the table, so that the catalog is one file."""
        files, taken_id = self.log_files, self._taken_id()
        if files.last_id > taken_id:
            self.insert_logged(files.entries(taken_id))
        with self._translate_errors("write to", StoreUnavailableError):
            files.erase(files.last_id)

    def segments(self) -> list[Segment]:
        """Return all segments, ordered by number."""
        with self._lock, self._translate_errors("read", StoreCorruptError):
            rows = self._db.execute("select * from segment order by id").fetchall()
        try:
            return list(map(from_row, rows))
        except (KeyError, TypeError, ValueError) as error:
            raise self._damaged("read", error, StoreCorruptError) from error

    def rollups(
        self, column: Resolution, segments: Iterable[int], service: str | None
    ) -> list[tuple[int, bytes]]:
        """Return the encoded span rollups of `segments`, for one service or for all."""
        query = f"select segment, {column} from rollup where {_IN_SEGMENTS}"  # noqa: S608  # constants
        if service is None:
            return self._read(query, segments)
        return self._read(f"{query} and service=?", segments, service)

    def calls(
        self, column: Resolution, segments: Iterable[int]
    ) -> list[tuple[int, bytes, bytes]]:
        """Return the encoded service graph rollup and unpaired ends of each segment."""
        query = f"select segment, {column}, ends from calls where {_IN_SEGMENTS}"  # noqa: S608  # constants
        return self._read(query, segments)

    def _read(self, query: str, segments: Iterable[int], *values: str) -> list[Any]:
        numbers = json.dumps(list(segments))
        return self.read(lambda db: db.execute(query, (numbers, *values)).fetchall())

    def read(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        # A separate connection, so that large reads do not block seals.
        with self._read_lock, self._translate_errors("read", StoreCorruptError):
            return work(self._read_db)

    def ends_bytes(self) -> dict[int, int]:
        """Return the size of the call ends of each segment that has any."""
        query = "select segment, length(ends) from calls where length(ends) > 0"
        with self._read_lock, self._translate_errors("read", StoreCorruptError):
            return dict(self._read_db.execute(query))

    def finalise(
        self, finalised: Mapping[int, EncodedServiceGraph], obsolete: Iterable[int]
    ) -> None:
        """Store finalised service graphs, and drop the call ends of `obsolete` segments.

        Raises:
            StoreUnavailableError: The write failed.
        """
        rows = [(*calls, number) for number, calls in finalised.items()]
        stale = [(number,) for number in obsolete]

        def change(db: sqlite3.Connection) -> None:
            query = "update calls set whole=?, minutes=?, ends=? where segment=?"
            db.executemany(query, rows)
            db.executemany("update calls set ends=x'' where segment=?", stale)

        self.transact(change)

    def without_rollup(self) -> list[int]:
        """Return the ids of legacy segments that have no rollups."""
        query = "select id from segment where id not in (select segment from calls)"
        with self._read_lock, self._translate_errors("read", StoreCorruptError):
            return [number for (number,) in self._read_db.execute(query)]

    def has_rollups(self, segment: int) -> bool:
        with self._read_lock, self._translate_errors("read", StoreCorruptError):
            query = "select 1 from calls where segment=?"
            return self._read_db.execute(query, (segment,)).fetchone() is not None

    def add_rollups(self, segment: int, sums: EncodedRollups) -> None:
        """Store the rollups of a segment, unless it was deleted or already has them.

        Raises:
            StoreUnavailableError: The write failed.
        """

        def add(db: sqlite3.Connection) -> None:
            query = "select 1 from segment where id=? and id not in (select segment from calls)"
            if db.execute(query, (segment,)).fetchone():
                _insert_rollups(db, segment, sums)

        if self.is_writable:
            self.transact(add)

    def moment(self) -> ClockReading | None:
        """Return the last recorded clock reading, or None for a new catalog."""
        with self._lock, self._translate_errors("read", StoreCorruptError):
            row = self._db.execute("select store_ns, wall_ns from moment").fetchone()
        return None if row is None else ClockReading(*row)

    def has_imported(self, digest: bytes) -> bool:
        """Return whether the format 1 file with this digest has been imported."""
        with self._lock, self._translate_errors("read", StoreCorruptError):
            query = "select 1 from imported where digest=?"
            return self._db.execute(query, (digest,)).fetchone() is not None

    def replace(
        self,
        now: ClockReading,
        new: Segment | None = None,
        old: Iterable[int] = (),
        *,
        sums: EncodedRollups | None = None,
        logged: range = range(0),
        imported: bytes | None = None,
    ) -> None:
        """Atomically add a segment and remove the data that it supersedes.

        Args:
            now: The clock reading to record.
            new: The segment to add. Its file must be durable.
            old: Numbers of the segments to remove.
            sums: The rollups of `new`.
            logged: Ids of the WAL entries to remove.
            imported: Digest of the format 1 file that `new` was imported from.

        Raises:
            StoreUnavailableError: The write failed and was rolled back. It may still
                take effect if the process dies before another transaction commits.
        """
        stale = [(number,) for number in old]
        files = self.log_files if logged else None

        def change(db: sqlite3.Connection) -> None:
            db.execute("delete from moment")
            db.execute("insert into moment values(?,?)", (now.store_ns, now.wall_ns))
            db.executemany("delete from segment where id=?", stale)
            db.executemany("delete from rollup where segment=?", stale)
            db.executemany("delete from calls where segment=?", stale)
            if new is not None:
                db.execute(
                    "insert into segment values(?,?,?,?,?,?,?,?,?,?,?,?)", to_row(new)
                )
                if sums is not None:
                    _insert_rollups(db, new.number, sums)
            if new is not None or stale:
                db.execute(_ADVANCE, (new.number if new else 0,))
            if imported is not None:
                db.execute("insert into imported values(?)", (imported,))
            if files:
                catalog_file.delete_logged(db, logged, files.entries)

        self.transact(change)
        if files:
            # A file that cannot be removed now is left to the next seal or erasure.
            with suppress(OSError):
                files.discard(logged[-1])

    def last_log_id(self) -> int:
        """Return the highest WAL entry id ever assigned, or the last one before a gap."""
        return max(self.log_files.last_id, self._taken_id())

    def _taken_id(self) -> int:
        with self._lock, self._translate_errors("read", StoreCorruptError):
            return catalog_file.last_log_id(self._db)

    def position(self) -> Position:
        with self._lock, self._translate_errors("read", StoreCorruptError):
            row = self._db.execute("select * from position").fetchone() or (0, 0)
            (first_id,) = self._db.execute("select min(id) from log").fetchone()
            last_id = catalog_file.last_log_id(self._db)
        return Position(row[0], row[1], last_id if first_id is None else first_id - 1)

    def manifest(self, now: ClockReading, segments: Iterable[Segment]) -> Manifest:
        return Manifest(self.position(), now, tuple(map(ManifestEntry.of, segments)))

    def advance(self, generation: int, last_number: int) -> None:
        """Set the position of a rebuilt catalog."""
        query = "update position set generation=?, last_number=?"
        self.transact(lambda db: db.execute(query, (generation, last_number)))

    def skip_log_ids(self, last_id: int) -> None:
        """Make the WAL entry ids of a new catalog start after `last_id`."""
        self.transact(lambda db: catalog_file.set_last_log_id(db, last_id))

    def erase_deleted(self, *, free_pages: bool) -> bool:
        """Erase deleted data from the log files, the ``-wal`` file and, optionally, free pages.

        Returns:
            False if a reader in another process prevented it; the caller must retry.
        """
        try:
            self.log_files.erase(self._taken_id())
        except OSError as error:
            if is_in_use(error):
                return False
            raise self._file_error("write to", error) from error
        with (
            self._read_lock,
            self._lock,
            self._translate_errors("write to", StoreUnavailableError),
        ):
            try:
                if free_pages:
                    catalog_file.erase_free_pages(self._db)
            finally:
                is_done = catalog_file.truncate_wal(self._db)
        return is_done

    def shrink(self) -> None:
        """Release unused space. If that fails, as on a full disk, the next call tries again."""
        with self._read_lock, self._lock, suppress(sqlite3.Error, OSError):
            catalog_file.shrink(self._db, self._path.parent)

    def vacuum(self) -> None:
        """Rebuild the file. Call `erase_deleted` afterwards.

        Despite ``secure_delete``, SQLite leaves stale copies of rows in the unused parts
        of pages when it rebalances a table.
        """
        with self._lock, self._translate_errors("write to", StoreUnavailableError):
            self._db.execute("vacuum")

    def close(self) -> None:
        if "log_files" in vars(self):
            self.log_files.close_file()
        with self._translate_errors("close", StoreUnavailableError):
            with self._read_lock:
                self._read_db.close()
            with self._lock:
                self._db.close()

    def transact(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        if not self.is_writable:
            self._reconnect()
        with (
            self._lock,
            self._translate_errors("write to", StoreUnavailableError),
            transaction(self._db),
        ):
            return work(self._db)

    def _reconnect(self) -> None:
        if self.read_only:
            raise StoreUnavailableError(f"{self._path} was opened read-only")
        with self._read_lock, self._lock:
            if self.is_writable:
                return
            # Close first: closing a file releases all of this process's POSIX locks on
            # it.
            self._read_db.close()
            self._db.close()
            try:
                problem = self._connect()
            except StoreError:
                self._db = self._read_db = catalog_file.connect_read_only(self._path)
                raise
        if problem:
            raise StoreUnavailableError(f"cannot write to {self._path}: {problem}")

    @contextmanager
    def _translate_errors(
        self, action: str, error_type: type[StoreError]
    ) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            # A generic error in one of our own statements means a damaged schema.
            if getattr(error, "sqlite_errorcode", 1) == sqlite3.SQLITE_ERROR:
                raise self._damaged(action, error, error_type) from error
            raise StoreUnavailableError(
                f"cannot {action} {self._path}: {error}"
            ) from error
        except (sqlite3.Error, UnicodeDecodeError) as error:
            raise self._damaged(action, error, error_type) from error
        except OSError as error:
            raise self._file_error(action, error) from error

    def _file_error(self, action: str, error: OSError) -> StoreError:
        return StoreUnavailableError(
            f"cannot {action} the log of {self._path}: {error.strerror}"
        )

    def _damaged(
        self, action: str, error: Exception, error_type: type[StoreError]
    ) -> StoreError:
        return error_type(
            f"cannot {action} {self._path}: the catalog is damaged ({error}); stop the "
            f"stack and run {catalog_file.repair_command(self._path.parent)}"
        )


def _insert_rollups(db: sqlite3.Connection, segment: int, sums: EncodedRollups) -> None:
    rows = [(segment, *service_rollups) for service_rollups in sums.services]
    db.executemany("insert into rollup values(?,?,?,?)", rows)
    db.execute("insert into calls values(?,?,?,?)", (segment, *sums.calls))
