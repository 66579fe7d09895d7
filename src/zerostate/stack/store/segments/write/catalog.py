"""The catalog: one SQLite file with the log and the list of segments.

Whatever becomes true of the store becomes true by one transaction here.
"""

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from threading import Lock
from typing import Any, Final, Literal, TypeVar, final

import numpy as np

from zerostate._base.files import touch_private
from zerostate._base.sqlite import transaction
from zerostate.errors import StoreCorruptError, StoreError, StoreUnavailableError
from zerostate.stack.store.segments.format.bloom_filter import ValueFilter
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_metadata import Labels
from zerostate.stack.store.segments.rollups.rollup_codec import KeptCalls, KeptSums
from zerostate.stack.store.segments.write.retention_clock import Moment

_Result = TypeVar("_Result")

FORMAT: Final = 3
"""The version of the data directory's format; 1 had logs only, 2 no rollups."""

_SCHEMA: Final = """
create table log(id integer primary key autoincrement, body blob not null);
create table imported(digest blob primary key) without rowid;
create table moment(store_ns int not null, wall_ns int not null);
create table segment(
    id integer primary key, stored_ns int not null, bytes int not null,
    checksum int not null, request_bytes int not null, spans int not null,
    first_start_ns int not null, last_start_ns int not null,
    traces blob not null, linked blob not null, labels text not null,
    attribute_values blob not null
);
"""

_ROLLUPS: Final = """
create table rollup(
    segment int not null, service text not null, whole blob not null,
    minutes blob not null
);
create unique index rollup_of_service on rollup(service, segment);
create index rollup_of_segment on rollup(segment);
create table calls(
    segment integer primary key, whole blob not null, minutes blob not null,
    ends blob not null
);
"""

_AMONG: Final = "segment in (select value from json_each(?))"
_LOG: Final = "insert into log(body) values(?)"

TimeSpan = Literal["whole", "minutes"]
"""Whether sums are of all spans of a segment, or of those of each minute."""

_PAGE_BYTES: Final = 65_536
"""Large, because bodies are: with SQLite's own 4 KiB each would be cut into dozens."""

_TIME_RANGE_NS: Final = 2**64


@final
class Catalog:
    """The log and the segments of a store. Safe for threads."""

    def __init__(self, path: Path) -> None:
        """Open the catalog at `path`, or create it.

        Raises:
            StoreCorruptError: It is no catalog, or one of a newer version.
            StoreUnavailableError: It cannot be read or written.
        """
        self._path = path
        self._lock = Lock()
        self._reading_lock = Lock()
        try:
            touch_private(path)
        except OSError as error:
            raise StoreUnavailableError(
                f"{path} cannot be opened: {error.strerror}; make its directory "
                "writable, or choose another with --data"
            ) from error
        with self._mapped("opened", StoreCorruptError):
            self._db = _connect(path)
            self._db.row_factory = sqlite3.Row
            try:
                self._prepare()
                self._reading = _connect(path)
            except BaseException:
                self._db.close()
                raise

    def _prepare(self) -> None:
        self._db.execute(f"pragma page_size={_PAGE_BYTES}")
        version = self._db.execute("pragma user_version").fetchone()[0]
        if version > FORMAT:
            raise StoreCorruptError(
                f"{self._path.parent} was written by a newer version of zerostate "
                f"(format {version}, this one knows {FORMAT}): update zerostate, or "
                "choose another directory with --data"
            )
        self._db.execute("pragma journal_mode=wal")
        # Each commit is on disk when it returns.
        self._db.execute("pragma synchronous=full")
        # Debian's SQLite overwrites what is deleted: as much again as the whole log, whose
        # pages the next requests take anyway.
        self._db.execute("pragma secure_delete=fast")
        if version < FORMAT:
            schema = _ROLLUPS if version else _SCHEMA + _ROLLUPS
            self._db.executescript(
                f"begin;{schema}pragma user_version={FORMAT};commit;"
            )

    def append(self, bodies: Sequence[bytes]) -> range:
        """Log `bodies`, all or none, and return their numbers.

        Raises:
            StoreUnavailableError: The disk refused.
        """

        def insert(db: sqlite3.Connection) -> range:
            db.executemany(_LOG, [(body,) for body in bodies])
            end: int = db.execute("select max(id) from log").fetchone()[0] + 1
            return range(end - len(bodies), end)

        return self._transact(insert)

    def logged(self) -> Iterator[tuple[int, bytes]]:
        """Yield what no segment holds yet, by number."""
        row: tuple[int, bytes] | None = (0, b"")
        while row is not None:
            # One by one: what is sealed meanwhile is deleted from the log.
            with self._lock, self._mapped("read", StoreCorruptError):
                row = self._db.execute(
                    "select id, body from log where id > ? order by id limit 1",
                    (row[0],),
                ).fetchone()
            if row is not None:
                yield row

    def segments(self) -> list[Segment]:
        """Return all segments, by number."""
        with self._lock, self._mapped("read", StoreCorruptError):
            rows = self._db.execute("select * from segment order by id").fetchall()
        try:
            return list(map(_segment, rows))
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
                    "insert into segment values(?,?,?,?,?,?,?,?,?,?,?,?)", _row(new)
                )
                if sums is not None:
                    _insert_sums(db, new.number, sums)
            if logged:
                db.execute(
                    "delete from log where id between ? and ?", (logged[0], logged[-1])
                )
            if imported is not None:
                db.execute("insert into imported values(?)", (imported,))

        self._transact(change)

    def close(self) -> None:
        """Close the file."""
        with self._mapped("closed", StoreUnavailableError):
            with self._reading_lock:
                self._reading.close()
            with self._lock:
                self._db.close()

    def _transact(self, work: Callable[[sqlite3.Connection], _Result]) -> _Result:
        with (
            self._lock,
            self._mapped("written to", StoreUnavailableError),
            transaction(self._db),
        ):
            return work(self._db)

    @contextmanager
    def _mapped(self, done: str, damage: type[StoreError]) -> Iterator[None]:
        try:
            yield
        except sqlite3.OperationalError as error:
            raise StoreUnavailableError(
                f"{self._path} cannot be {done}: {error}"
            ) from error
        except sqlite3.Error as error:
            raise self._damaged(done, error, damage) from error

    def _damaged(
        self, done: str, error: Exception, kind: type[StoreError]
    ) -> StoreError:
        return kind(
            f"{self._path} is damaged and cannot be {done}: {error}; move its directory "
            "away, or choose another with --data"
        )


def _connect(path: Path) -> sqlite3.Connection:
    return sqlite3.connect(path, isolation_level=None, check_same_thread=False)


def _insert_sums(db: sqlite3.Connection, segment: int, sums: KeptSums) -> None:
    rows = [(segment, *one) for one in sums.services]
    db.executemany("insert into rollup values(?,?,?,?)", rows)
    db.execute("insert into calls values(?,?,?,?)", (segment, *sums.calls))


def _row(segment: Segment) -> tuple[int | bytes | str, ...]:
    return (
        segment.number,
        segment.stored_ns,
        segment.file_bytes,
        segment.checksum,
        segment.request_bytes,
        segment.span_count,
        _signed(segment.first_start_ns),
        _signed(segment.last_start_ns),
        segment.traces.tobytes(),
        segment.linked.tobytes(),
        segment.labels.to_json(),
        segment.values.bits,
    )


def _segment(row: sqlite3.Row) -> Segment:
    return Segment(
        number=row["id"],
        stored_ns=row["stored_ns"],
        file_bytes=row["bytes"],
        checksum=row["checksum"],
        request_bytes=row["request_bytes"],
        span_count=row["spans"],
        first_start_ns=row["first_start_ns"] % _TIME_RANGE_NS,
        last_start_ns=row["last_start_ns"] % _TIME_RANGE_NS,
        traces=np.frombuffer(row["traces"], np.uint32),
        linked=np.frombuffer(row["linked"], np.uint32),
        labels=Labels.from_json(row["labels"]),
        values=ValueFilter(row["attribute_values"]),
    )


def _signed(time_ns: int) -> int:
    """Return a time as SQLite's integers hold it: 64 bits with a sign."""
    return time_ns - _TIME_RANGE_NS if time_ns >= _TIME_RANGE_NS // 2 else time_ns
