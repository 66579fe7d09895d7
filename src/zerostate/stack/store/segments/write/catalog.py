"""The catalog: one SQLite file with the log and the list of segments.

Whatever becomes true of the store becomes true by one transaction here.
"""

import json
import sqlite3
import zlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import Any, Final, Literal, TypeVar, final

from zerostate._base.files import touch_private
from zerostate._base.sqlite import transaction
from zerostate.errors import StoreCorruptError, StoreError, StoreUnavailableError
from zerostate.stack.store.directory import DISK_FULL
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.rollups.rollup_codec import KeptCalls, KeptSums
from zerostate.stack.store.segments.write import catalog_file
from zerostate.stack.store.segments.write.catalog_rows import from_row, to_row
from zerostate.stack.store.segments.write.manifest import Entry, Manifest, Position
from zerostate.stack.store.segments.write.retention_clock import Moment

_Result = TypeVar("_Result")

_AMONG: Final = "segment in (select value from json_each(?))"
_LOG: Final = "insert into log(body, checksum) values(?,?)"
_ADVANCE: Final = (
    "update position set generation=generation+1, last_number=max(last_number,?)"
)

TimeSpan = Literal["whole", "minutes"]
"""Whether sums are of all spans of a segment, or of those of each minute."""

_DISK_ERRORS: Final = frozenset({sqlite3.SQLITE_FULL, sqlite3.SQLITE_IOERR})
"""A full disk causes the second one when a file cannot be extended."""


@final
class Catalog:
    """The log and the segments of a store. Safe for threads."""

    def __init__(self, path: Path, *, read_only: bool = False) -> None:
        """Open the catalog at `path`, or create it.

        On a full disk it is opened read-only, and each write tries to reopen it.

        Raises:
            StoreCorruptError: It is no catalog, or one of a newer version.
            StoreUnavailableError: It cannot be read or written.
        """
        self.read_only: Final = read_only
        self.is_writable = False
        self._path = path
        self._lock = Lock()
        self._reading_lock = Lock()
        self._connect()

    def _connect(self) -> str:
        """Open both connections; return the disk error if that makes them read-only."""
        problem = ""
        with self._mapped("opened", StoreCorruptError):
            if not self.read_only:
                problem = self._connect_writable()
            if not self.is_writable:
                self._db = catalog_file.connect_read_only(self._path)
                self._reading = catalog_file.connect_read_only(self._path)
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
                f"{self._path} cannot be opened: {error.strerror}; make its directory "
                "writable, use --read-only, or choose another with --data"
            ) from error
        except sqlite3.OperationalError as error:
            if error.sqlite_errorcode & 0xFF in _DISK_ERRORS:
                return str(error)
            raise
        self._reading = catalog_file.connect(self._path)
        self.is_writable = True
        return ""

    def append(self, bodies: Sequence[bytes]) -> range:
        """Log `bodies`, all or none, and return their numbers.

        Raises:
            StoreUnavailableError: The disk refused.
        """

        def insert(db: sqlite3.Connection) -> range:
            db.executemany(_LOG, [(body, zlib.crc32(body)) for body in bodies])
            end: int = db.execute("select max(id) from log").fetchone()[0] + 1
            return range(end - len(bodies), end)

        return self._transact(insert)

    def logged(self) -> Iterator[tuple[int, bytes]]:
        """Yield what no segment holds yet, by number.

        Raises:
            StoreCorruptError: An entry does not match its checksum.
        """
        query, number = "select * from log where id > ? order by id limit 1", 0
        while True:
            # One by one: what is sealed meanwhile is deleted from the log.
            with self._lock, self._mapped("read", StoreCorruptError):
                row = self._db.execute(query, (number,)).fetchone()
                if row is None:
                    return
                number = row[0]
                if not catalog_file.is_intact(row):
                    raise sqlite3.DatabaseError(f"wrong checksum of log entry {number}")
            yield number, row[1]

    def segments(self) -> list[Segment]:
        """Return all segments, by number."""
        with self._lock, self._mapped("read", StoreCorruptError):
            rows = self._db.execute("select * from segment order by id").fetchall()
        try:
            return list(map(from_row, rows))
        except (KeyError, TypeError, ValueError) as error:
            raise self._damaged("read", error, StoreCorruptError) from error

    def rollups(
        self, column: TimeSpan, segments: Iterable[int], service: str | None
    ) -> list[tuple[int, bytes]]:
        """Return what is kept of the spans of some segments: see `KeptSums.services`.

        Args:
            column: What all spans add up to, or those of each minute.
            segments: The numbers of the segments.
            service: The service; None for all.
        """
        query = f"select segment, {column} from rollup where {_AMONG}"  # noqa: S608  # ours
        if service is None:
            return self._read(query, segments)
        return self._read(f"{query} and service=?", segments, service)

    def calls(
        self, column: TimeSpan, segments: Iterable[int]
    ) -> list[tuple[int, bytes, bytes]]:
        """Return what is kept of the calls of some segments, and the ends: see `KeptSums`."""
        query = f"select segment, {column}, ends from calls where {_AMONG}"  # noqa: S608  # ours
        return self._read(query, segments)

    def _read(self, query: str, segments: Iterable[int], *values: str) -> list[Any]:
        numbers = json.dumps(list(segments))
        # Apart from the log, whose writers would wait for megabytes to be read.
        with self._reading_lock, self._mapped("read", StoreCorruptError):
            return self._reading.execute(query, (numbers, *values)).fetchall()

    def with_ends(self) -> set[int]:
        """Return the numbers of segments with ends of calls: see `KeptSums.calls`."""
        query = "select segment from calls where length(ends) > 0"
        with self._reading_lock, self._mapped("read", StoreCorruptError):
            return {number for (number,) in self._reading.execute(query)}

    def settle(self, done: Mapping[int, KeptCalls], needless: Iterable[int]) -> None:
        """Put other calls in the place of those of some segments.

        Args:
            done: The calls, by the number of the segment.
            needless: Segments whose ends are needed no more.

        Raises:
            StoreUnavailableError: The disk refused.
        """
        rows = [(*calls, number) for number, calls in done.items()]
        gone = [(number,) for number in needless]

        def change(db: sqlite3.Connection) -> None:
            query = "update calls set whole=?, minutes=?, ends=? where segment=?"
            db.executemany(query, rows)
            db.executemany("update calls set ends=x'' where segment=?", gone)

        self._transact(change)

    def without_rollup(self) -> list[int]:
        """Return the numbers of segments that an earlier version wrote."""
        query = "select id from segment where id not in (select segment from calls)"
        with self._reading_lock, self._mapped("read", StoreCorruptError):
            return [number for (number,) in self._reading.execute(query)]

    def has_sums(self, segment: int) -> bool:
        """Return whether it is known what the spans of a segment add up to."""
        with self._reading_lock, self._mapped("read", StoreCorruptError):
            query = "select 1 from calls where segment=?"
            return self._reading.execute(query, (segment,)).fetchone() is not None

    def add_sums(self, segment: int, sums: KeptSums) -> None:
        """Keep what the spans of a segment add up to, unless it is gone or has that.

        Raises:
            StoreUnavailableError: The disk refused.
        """

        def add(db: sqlite3.Connection) -> None:
            query = "select 1 from segment where id=? and id not in (select segment from calls)"
            if db.execute(query, (segment,)).fetchone():
                _insert_sums(db, segment, sums)

        if self.is_writable:
            self._transact(add)

    def moment(self) -> Moment | None:
        """Return when the store was last written to; None if it never was."""
        with self._lock, self._mapped("read", StoreCorruptError):
            row = self._db.execute("select store_ns, wall_ns from moment").fetchone()
        return None if row is None else Moment(*row)

    def has_imported(self, digest: bytes) -> bool:
        """Return whether `replace` was told of this file."""
        with self._lock, self._mapped("read", StoreCorruptError):
            known = "select 1 from imported where digest=?"
            return self._db.execute(known, (digest,)).fetchone() is not None

    def replace(
        self,
        now: Moment,
        new: Segment | None = None,
        old: Iterable[int] = (),
        *,
        sums: KeptSums | None = None,
        logged: range = range(0),
        imported: bytes | None = None,
    ) -> None:
        """Let `new` take the place of other segments, of a part of the log, or of a file.

        Args:
            now: When that is.
            new: The segment, whose file is complete.
            old: Numbers of segments that go.
            sums: What the spans of `new` add up to.
            logged: Numbers of bodies that go.
            imported: Digest of a file of an earlier version.

        Raises:
            StoreUnavailableError: The disk refused; nothing has changed. It may turn
                out to have changed if the process dies before another call succeeds.
        """
        gone = [(one,) for one in old]

        def change(db: sqlite3.Connection) -> None:
            db.execute("delete from moment")
            db.execute("insert into moment values(?,?)", (now.store_ns, now.wall_ns))
            db.executemany("delete from segment where id=?", gone)
            db.executemany("delete from rollup where segment=?", gone)
            db.executemany("delete from calls where segment=?", gone)
            if new is not None:
                db.execute(
                    "insert into segment values(?,?,?,?,?,?,?,?,?,?,?,?)", to_row(new)
                )
                if sums is not None:
                    _insert_sums(db, new.number, sums)
            if new is not None or gone:
                db.execute(_ADVANCE, (new.number if new else 0,))
            if imported is not None:
                db.execute("insert into imported values(?)", (imported,))
            if logged:
                catalog_file.delete_logged(db, logged)

        self._transact(change)

    def last_log_id(self) -> int:
        """Return the highest id that a log entry ever had."""
        with self._lock, self._mapped("read", StoreCorruptError):
            return catalog_file.last_log_id(self._db)

    def position(self) -> Position:
        """Return how far the catalog has advanced."""
        with self._lock, self._mapped("read", StoreCorruptError):
            row = self._db.execute("select * from position").fetchone() or (0, 0)
            (first_id,) = self._db.execute("select min(id) from log").fetchone()
            last_id = catalog_file.last_log_id(self._db)
        return Position(row[0], row[1], last_id if first_id is None else first_id - 1)

    def manifest(self, now: Moment, segments: Iterable[Segment]) -> Manifest:
        """Return the manifest for `segments`, which must be those listed."""
        return Manifest(self.position(), now, tuple(map(Entry.of, segments)))

    def advance(self, generation: int, last_number: int) -> None:
        """Set the position of a rebuilt catalog."""
        query = "update position set generation=?, last_number=?"
        self._transact(lambda db: db.execute(query, (generation, last_number)))

    def skip_log_ids(self, last_id: int) -> None:
        """Let the log of a new catalog begin after `last_id`."""
        query = "insert into sqlite_sequence values('log', ?)"
        self._transact(lambda db: db.execute(query, (last_id,)))

    def erase_deleted(self, *, free_pages: bool) -> bool:
        """Remove deleted data from the write-ahead log, and optionally from free pages.

        Returns:
            False if another process is reading, so that it must be repeated.
        """
        with (
            self._reading_lock,
            self._lock,
            self._mapped("written to", StoreUnavailableError),
        ):
            try:
                if free_pages:
                    catalog_file.erase_free_pages(self._db)
            finally:
                is_done = catalog_file.truncate_wal(self._db)
        return is_done

    def close(self) -> None:
        """Close the file."""
        with self._mapped("closed", StoreUnavailableError):
            with self._reading_lock:
                self._reading.close()
            with self._lock:
                self._db.close()

    def _transact(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        if not self.is_writable:
            self._reconnect()
        with (
            self._lock,
            self._mapped("written to", StoreUnavailableError),
            transaction(self._db),
        ):
            return work(self._db)

    def _reconnect(self) -> None:
        if self.read_only:
            raise StoreUnavailableError(f"{self._path} was opened read-only")
        with self._reading_lock, self._lock:
            if self.is_writable:
                return
            # Closed first: closing a file releases all POSIX locks that we hold on it.
            self._reading.close()
            self._db.close()
            try:
                problem = self._connect()
            except StoreError:
                self._db = self._reading = catalog_file.connect_read_only(self._path)
                raise
        if problem:
            raise StoreUnavailableError(f"{self._path} cannot be written to: {problem}")

    @contextmanager
    def _mapped(self, done: str, damage: type[StoreError]) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            # A generic error in one of our own statements means a damaged schema.
            if getattr(error, "sqlite_errorcode", 1) == sqlite3.SQLITE_ERROR:
                raise self._damaged(done, error, damage) from error
            raise StoreUnavailableError(
                f"{self._path} cannot be {done}: {error}"
            ) from error
        except (sqlite3.Error, UnicodeDecodeError) as error:
            raise self._damaged(done, error, damage) from error

    def _damaged(
        self, done: str, error: Exception, kind: type[StoreError]
    ) -> StoreError:
        return kind(
            f"{self._path} is damaged and cannot be {done}: {error}; run "
            f"{catalog_file.repair_command(self._path.parent)} while no stack uses it"
        )


def _insert_sums(db: sqlite3.Connection, segment: int, sums: KeptSums) -> None:
    rows = [(segment, *one) for one in sums.services]
    db.executemany("insert into rollup values(?,?,?,?)", rows)
    db.execute("insert into calls values(?,?,?,?)", (segment, *sums.calls))
