"""The catalog's SQLite file: schema, connections, and erasure of deleted data."""

import os
import shutil
import sqlite3
import zlib
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager, suppress
from itertools import takewhile
from pathlib import Path
from typing import Final, final
from urllib.parse import quote

from typing_extensions import override

from zerostate._base.platform import terminal
from zerostate._base.sqlite import open_store, opening, require_supported, transaction

CATALOG: Final = "catalog.db"

LOGS: Final = "logs"
METRICS: Final = "metrics"

FORMAT: Final = 6
"""The data directory format version.

Format 1 had only a WAL, format 2 had no rollups, and the rollups of format 3 lacked
sampling weights and service namespaces. Older rollups are ignored, and backfilled from
the segments. Format 4 had no log files. Log segments from before format 6 lack
`LOG_READINGS`, and are rewritten in the background.
"""

_ROLLUPS_FORMAT: Final = 4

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

_DROP_ROLLUPS: Final = "drop table if exists rollup; drop table if exists calls;"

_POSITION: Final = """
create table position(generation int not null, last_number int not null);
"""

_INTEGRITY: Final = f"""{_POSITION}
insert into position select 0, coalesce(max(id), 0) from segment;
alter table log add column checksum int;
"""  # noqa: S608  # constants only
"""Schema additions that are missing from early format 3 catalogs."""

PAGE_BYTES: Final = 65_536
"""SQLite page size. Request bodies would span dozens of the default 4 KiB pages."""

_JOURNAL_PAGES: Final = 64
"""The size at which the ``-wal`` file starts over. SQLite's default would take 65 MB."""

_ERASE_PAGES: Final = 256
"""Pages overwritten per row, which keeps each blob far below SQLite's size limit."""

_AUTO_VACUUM: Final = "pragma auto_vacuum=incremental"

_NEWER_REMEDY: Final = "upgrade zerostate, or choose another directory with --data"


def repair_command(directory: Path) -> str:
    """Return the shell-quoted command that repairs the store in `directory`."""
    is_substore = (
        directory.name in (LOGS, METRICS) and (directory.parent / "LOCK").exists()
    )
    data = directory.parent if is_substore else directory
    return f"`zerostate repair --data {terminal.quote(str(data))}`"


def connect_writable(path: Path) -> sqlite3.Connection:
    """Open the catalog for writing; create or migrate its schema as needed."""
    # In an existing file, the pragma is a write.
    is_new = not (path.exists() and path.stat().st_size)
    db = open_store(
        path,
        FORMAT,
        lambda db, version: (
            (_DROP_ROLLUPS if version < _ROLLUPS_FORMAT else "")
            + _missing_schema(db, version, _INTEGRITY)
            # Even without a change, the script must be run to raise the version.
            + (";" if version < FORMAT else "")
        ),
        first=[f"pragma page_size={PAGE_BYTES}", *([_AUTO_VACUUM] if is_new else [])],
        pragmas=[
            "pragma journal_mode=wal",
            f"pragma wal_autocheckpoint={_JOURNAL_PAGES}",
            "pragma synchronous=full",
            "pragma secure_delete=on",
        ],
        remedy=_NEWER_REMEDY,
    )
    # The repair of format 4 ignores a version that is only in the -wal file.
    with suppress(sqlite3.Error):
        db.execute("pragma wal_checkpoint(passive)").fetchall()
    return db


def connect_read_only(path: Path) -> sqlite3.Connection:
    """Open an inactive catalog read-only, without creating or modifying any file.

    A missing file or table is treated as empty.
    """
    with open_unlocked(path) if path.exists() else opening(":memory:") as db:
        db.execute("pragma temp_store=memory")
        (version,) = db.execute("pragma user_version").fetchone()
        require_known_format(version, path)
        schema = _missing_schema(db, version, _POSITION)
        db.executescript(schema.replace("create table", "create temp table"))
    return db


def open_unlocked(
    path: Path, *, with_wal: bool = True
) -> AbstractContextManager[sqlite3.Connection]:
    """Open a database read-only, without locks and without a shared memory file."""
    uri = f"file:{quote(bytes(path.absolute()))}?mode=ro"
    wal = Path(f"{path}-wal")
    # Even in this mode, SQLite deletes the write-ahead log if either file has no pages.
    has_pages = (
        wal.exists() and min(wal.stat().st_size, path.stat().st_size) >= PAGE_BYTES
    )
    if not (with_wal and has_pages):
        return opening(f"{uri}&immutable=1")
    # In this mode the index of the write-ahead log is kept on the heap.
    vfs = "win32-none" if os.name == "nt" else "unix-none"
    return opening(
        f"{uri}&vfs={vfs}", "pragma locking_mode=exclusive", factory=_WithoutCheckpoint
    )


@final
class _WithoutCheckpoint(sqlite3.Connection):
    """A read-only connection that does not attempt a checkpoint when it is closed.

    The checkpoint would fail, but on Windows only after 1.4 seconds of retries.
    """

    @override
    def close(self) -> None:
        # SQLite checks for an interrupt before it copies a page. Python 3.11 cannot set
        # SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE.
        with suppress(sqlite3.ProgrammingError):
            self.interrupt()
        super().close()


def last_log_id(db: sqlite3.Connection) -> int:
    """Return the id of the last log entry that was sealed or copied to the table."""
    row = db.execute("select seq from sqlite_sequence where name='log'").fetchone()
    return int(row[0]) if row else 0


def set_last_log_id(db: sqlite3.Connection, log_id: int) -> None:
    db.execute("delete from sqlite_sequence where name='log'")
    db.execute("insert into sqlite_sequence values('log', ?)", (log_id,))


def insert_logged(db: sqlite3.Connection, entries: Iterable[tuple[int, bytes]]) -> None:
    rows = ((log_id, body, zlib.crc32(body)) for log_id, body in entries)
    db.executemany("insert into log(id, body, checksum) values(?,?,?)", rows)


def is_intact(row: Sequence[object]) -> bool:
    """Return whether a log entry matches its checksum; earlier versions stored none."""
    _, body, *checksum = row
    return isinstance(body, bytes) and checksum in ([], [None], [zlib.crc32(body)])


def delete_logged(
    db: sqlite3.Connection,
    ids: range,
    in_files: Callable[[int], Iterable[tuple[int, bytes]]],
) -> None:
    """Delete log entries. `in_files` returns those of the log files after an id."""
    taken_id = last_log_id(db)
    if ids.start > taken_id + 1:
        # An earlier memtable could not be sealed, and its entries must stay in the log.
        insert_logged(db, takewhile(lambda e: e[0] < ids.start, in_files(taken_id)))
    if ids[-1] > taken_id:
        set_last_log_id(db, ids[-1])
    if rows := range(ids.start, min(ids.stop, taken_id + 1)):
        _delete_rows(db, rows)


def _delete_rows(db: sqlite3.Connection, ids: range) -> None:
    """Leave the pages to `erase_free_pages`: zeroing them would double the write volume."""
    first = ids.start
    # The first freed page becomes the trunk of the free list. SQLite reuses that page
    # without clearing it, so its content could survive in the tail of a live page.
    while first < ids.stop and not _free_pages(db):
        db.execute("delete from log where id=?", (first,))
        first += 1
    db.execute("pragma secure_delete=fast")
    try:
        db.execute("delete from log where id between ? and ?", (first, ids[-1]))
    finally:
        db.execute("pragma secure_delete=on")


def erase_free_pages(db: sqlite3.Connection) -> None:
    """Overwrite all free pages with zeros, by allocating and freeing them."""
    with transaction(db):
        db.execute("create table filler(zeros blob)")
        while pages := min(_free_pages(db), _ERASE_PAGES):
            db.execute("insert into filler values(zeroblob(?))", (pages * PAGE_BYTES,))
        db.execute("drop table filler")


def metadata_bytes(db: sqlite3.Connection) -> int:
    """Return the size of the used pages, without the log entries that await a seal."""
    [(logged_bytes,)] = db.execute("select total(length(body)) from log")
    [(page_bytes,)] = db.execute("pragma page_size")
    return max(0, int(_used_pages(db) * page_bytes - logged_bytes))


def shrink(db: sqlite3.Connection, directory: Path) -> None:
    """Return the free pages and the ``-wal`` file to the file system."""
    [(is_incremental,)] = db.execute("pragma auto_vacuum")
    try:
        if is_incremental and _free_pages(db):
            # As a single statement, it would release only one page.
            db.executescript("pragma incremental_vacuum")
        elif _is_worth_rewriting(db, directory):
            # The file of an earlier release has to be rewritten, once.
            db.executescript(f"{_AUTO_VACUUM}; vacuum")
    finally:
        truncate_wal(db)


def _is_worth_rewriting(db: sqlite3.Connection, directory: Path) -> bool:
    used = _used_pages(db)
    # The copy is written twice, and must not fill the disk.
    has_room = shutil.disk_usage(directory).free > 3 * used * PAGE_BYTES
    return has_room and _free_pages(db) > used // 4


def truncate_wal(db: sqlite3.Connection) -> bool:
    """Checkpoint and empty the write-ahead log; return False if a reader prevents it."""
    (timeout_ms,) = db.execute("pragma busy_timeout").fetchone()
    # Sealing must not block on a running backup.
    db.execute("pragma busy_timeout=0")
    try:
        return not db.execute("pragma wal_checkpoint(truncate)").fetchone()[0]
    finally:
        db.execute(f"pragma busy_timeout={timeout_ms}")


def require_known_format(version: int, path: Path) -> None:
    """Raise `StoreCorruptError` if the catalog at `path` has a newer format."""
    require_supported(path, version, FORMAT, _NEWER_REMEDY)


def _missing_schema(db: sqlite3.Connection, version: int, position: str) -> str:
    has_position = db.execute("pragma table_info(position)").fetchall()
    tables = "" if version else _SCHEMA
    tables += _ROLLUPS if version < _ROLLUPS_FORMAT else ""
    return tables if has_position else tables + position


def _used_pages(db: sqlite3.Connection) -> int:
    return int(db.execute("pragma page_count").fetchone()[0]) - _free_pages(db)


def _free_pages(db: sqlite3.Connection) -> int:
    return int(db.execute("pragma freelist_count").fetchone()[0])
