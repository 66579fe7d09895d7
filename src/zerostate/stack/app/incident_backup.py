"""Backup of the incident database, which a running stack may be writing."""

import sqlite3
from contextlib import closing
from pathlib import Path
from urllib.parse import quote

from zerostate._base.files import touch_private
from zerostate._base.platform.files import remove
from zerostate.errors import StoreUnavailableError
from zerostate.stack.incidents.database import INCIDENTS_FILE


def copy_incidents(source: Path, to: Path) -> dict[Path, str]:
    """Copy the database, if any, to the directory `to`; return the problem if it is skipped.

    Raises:
        OSError: A file is inaccessible.
        StoreUnavailableError: SQLite cannot read the file or write the copy.
    """
    path, copy = source / INCIDENTS_FILE, to / INCIDENTS_FILE
    if not path.is_file():
        return {}
    log, modified_ns = source / f"{INCIDENTS_FILE}-wal", path.stat().st_mtime_ns
    # Without a log, no stack has the file open. A reader would create one, which a
    # read-only file system prevents.
    is_closed = not log.exists()
    is_intact = _copy(path, copy, "immutable=1" if is_closed else "mode=ro")
    if is_closed and (log.exists() or path.stat().st_mtime_ns != modified_ns):
        is_intact = _copy(path, copy, "mode=ro")
    if is_intact:
        return {}
    remove(copy)
    return {path: "damaged; skipped it, so incidents will be rebuilt from the spans"}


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
