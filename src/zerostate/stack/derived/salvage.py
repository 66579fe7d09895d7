"""The recovery of the history that is still readable in a damaged `incidents.db`."""

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Any, Final

from zerostate._base.sqlite import transaction
from zerostate.stack.derived import records

_TABLES: Final = (
    "facts",
    "errors",
    "error_periods",
    "error_ids",
    "minutes",
    "summaries",
    "presence",
    "presence_hours",
)

# It is unknown which rows are missing, so all stored telemetry is evaluated again.
_RESETS: Final = (
    "delete from facts where kind in ('position', 'cursors')",
    "delete from minutes where not is_pruned",
    "delete from presence where minute not in (select minute from minutes)",
    "delete from presence_hours where hour not in (select minute / 60 from minutes)",
    (
        "delete from summaries where not exists (select 1 from minutes"
        " where minute >= number * max(1, step_s / 60)"
        " and minute < (number + 1) * max(1, step_s / 60))"
    ),
    "delete from error_periods where period not in (select period from errors)",
    "insert or ignore into error_periods select period, 1, 0, 0, 0 from errors",
    # A slot is then taken to have expired only if it has no spans left.
    "update error_periods set spans = 0.5 where spans > 0",
)


def salvage(damaged: Path, target: sqlite3.Connection) -> None:
    """Copy the readable rows that the telemetry may be unable to restore to an empty database."""
    with transaction(target):
        for table in _TABLES:
            columns = [e[1] for e in target.execute(f"pragma table_info({table})")]
            for row in _rows(damaged, table):
                if is_readable(table, row):
                    marks = ", ".join("?" * len(row))
                    # A file of an earlier version lacks the last columns.
                    names = ", ".join(columns[: len(row)])
                    insert = f"insert or ignore into {table}({names}) values ({marks})"  # noqa: S608  # constants
                    target.execute(insert, row)
        for statement in _RESETS:
            target.execute(statement)


def is_readable(table: str, row: Sequence[Any]) -> bool:
    """Return whether the record in a row, if it has one of a known kind, can be decoded."""
    try:
        if table == "summaries":
            records.decode_summary(row[-1])
        elif table == "facts" and row[0] in records.RECORDS:
            records.unpack(row[-1], records.RECORDS[row[0]])
    except records.DamagedError:
        return False
    return True


def _rows(path: Path, table: str) -> Iterator[Sequence[Any]]:
    """Yield the rows of a table. A damaged page ends a scan, so another starts at the end."""
    for order in ("", "order by rowid desc", "order by 1 desc"):
        with suppress(sqlite3.DatabaseError), closing(sqlite3.connect(path)) as source:
            # Without this, SQLite rejects a truncated file entirely.
            source.execute("PRAGMA writable_schema = ON")
            yield from source.execute(f"select * from {table} {order}")  # noqa: S608  # constants
            return
