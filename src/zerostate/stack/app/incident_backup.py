"""Backup of the incident database, which a running stack may be writing."""

import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from zerostate._base.files import touch_private
from zerostate._base.platform.files import remove
from zerostate._base.sqlite import translate_errors
from zerostate.errors import StoreUnavailableError
from zerostate.stack.derived.database import INCIDENTS_FILE, damaged_files
from zerostate.stack.derived.salvage import is_readable


def copy_incidents(source: Path, to: Path) -> dict[Path, str]:
    """Copy the database, if any, to the directory `to`; return why history is missing.

    Raises:
        OSError: A file is inaccessible.
        StoreUnavailableError: SQLite cannot read the file or write the copy.
    """
    path, copy = source / INCIDENTS_FILE, to / INCIDENTS_FILE
    problems = dict.fromkeys(
        damaged_files(source),
        "damaged history that the stack has set aside; skipped it. To accept the loss, remove it",
    )
    if not path.is_file():
        return problems
    log, modified_ns = source / f"{INCIDENTS_FILE}-wal", path.stat().st_mtime_ns
    # Without a log, no stack has the file open. A reader would create one, which a
    # read-only file system prevents.
    is_closed = not log.exists()
    is_intact = _copy(path, copy, "immutable=1" if is_closed else "mode=ro")
    if is_closed and (log.exists() or path.stat().st_mtime_ns != modified_ns):
        is_intact = _copy(path, copy, "mode=ro")
    remedy = "The stack recovers the rest when it reads the damaged part"
    if not is_intact:
        remove(copy)
        problems[path] = f"damaged; skipped it, with the history of incidents. {remedy}"
    elif not _has_readable_records(copy):
        problems[path] = f"copied, but some incidents are unreadable. {remedy}"
    return problems


def _has_readable_records(path: Path) -> bool:
    with translate_errors("incidents", path), closing(sqlite3.connect(path)) as copy:
        # A stack that is just starting has not created its tables yet.
        has_table = copy.execute("pragma table_info(facts)").fetchall()
        rows = copy.execute("select * from facts") if has_table else ()
        return all(is_readable("facts", row) for row in rows)


def _copy(path: Path, copy: Path, parameter: str) -> bool:
    remove(copy)
    touch_private(copy)
    uri = f"file:{quote(str(path))}?{parameter}"
    try:
        with (
            closing(sqlite3.connect(uri, uri=True)) as original,
            closing(sqlite3.connect(copy)) as target,
        ):
            # A single step yields a consistent snapshot.
            original.backup(target)
            return target.execute("pragma quick_check").fetchall() == [("ok",)]
    except sqlite3.OperationalError as error:
        raise StoreUnavailableError(f"cannot copy {path}: {error}") from error
    except sqlite3.Error:
        return False
