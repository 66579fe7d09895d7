"""The catalog's optional table of rollups that are merged over blocks of segments.

Triggers delete a block's rows in the transaction that changes one of its segments, even
if an earlier version makes the change.
"""

import json
import sqlite3
from typing import Final, Literal, TypeAlias

BLOCK_SEGMENTS: Final = 16
"""Segment numbers per block. Stored triggers depend on it."""

Kind: TypeAlias = Literal["spans", "calls"]
"""The totals of each operation or edge. Rows of other kinds are ignored until they expire."""

_DELETE: Final = f"delete from block where number = old.segment / {BLOCK_SEGMENTS}"  # noqa: S608  # a constant
_SCHEMA: Final = (
    """create table block(
        number int not null, kind text not null, segments text not null,
        rollup blob not null, ends blob not null, primary key(number, kind))""",
    f"create trigger segment_deleted after delete on calls begin {_DELETE}; end",
    f"""create trigger calls_finalised after update on calls
        begin {_DELETE} and kind = 'calls'; end""",
)


def _exists(db: sqlite3.Connection) -> bool:
    query = "select 1 from sqlite_master where name = 'block'"
    return bool(db.execute(query).fetchall())


def members(kind: Kind, db: sqlite3.Connection) -> dict[int, list[int]]:
    """Return the segment numbers of each stored block."""
    query = "select number, segments from block where kind = ?"
    rows = db.execute(query, (kind,)).fetchall() if _exists(db) else []
    return {number: json.loads(segments) for number, segments in rows}


def load(
    kind: Kind, segments: list[int], db: sqlite3.Connection
) -> tuple[bytes, bytes] | None:
    """Return the rollup and the call ends of a block, if it still consists of `segments`."""
    query = "select rollup, ends from block where (number, kind, segments) = (?,?,?)"
    rows = db.execute(query, _key(kind, segments)).fetchall()
    return rows[0] if rows else None


def store(
    kind: Kind, segments: list[int], data: tuple[bytes, bytes], db: sqlite3.Connection
) -> None:
    if not _exists(db):
        for statement in _SCHEMA:
            db.execute(statement)
    db.execute("replace into block values(?,?,?,?,?)", (*_key(kind, segments), *data))


def _key(kind: Kind, segments: list[int]) -> tuple[int, Kind, str]:
    return segments[0] // BLOCK_SEGMENTS, kind, json.dumps(segments)
