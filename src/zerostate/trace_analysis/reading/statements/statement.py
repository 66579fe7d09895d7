"""The result of reading a statement of any database."""

import re
from enum import IntEnum
from sys import getsizeof
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.tables import conventions as keys

MAX_TEXT_CHARS: Final = 4_000
"""Longer commands and URLs are compared by this prefix, and never count as identical."""

MAX_SQL_CHARS: Final = 50_000
"""The same limit for SQL. An ORM's tables and conditions follow hundreds of columns."""

BLOCKING: Final = re.compile(rf"(?:{keys.BLOCKING_COMMANDS})\b", re.IGNORECASE)
LOOKUP: Final = re.compile(rf"(?:{keys.LOOKUP_COMMANDS})\b", re.IGNORECASE)

PLACEHOLDER: Final = re.compile(
    r"\?|%s|%\(|\$\d|[ =(,][:@]\w|\.\.\.$|…$|REDACTED|other arguments\]"
)
"""Matches in a text that lacks some of its values."""


class Cursor(IntEnum):
    """The part of a command in reading a result in batches."""

    NONE = 0
    FINITE = 1
    """It starts a query."""
    ENDLESS = 2
    """It may start a change stream or a tailable cursor."""
    NEXT_BATCH = 3
    """It waits by design, unless its request has started only finite cursors."""


class Statement(NamedTuple):
    """A statement; see `Call` for the fields that they share.

    Attributes:
        label: The template without long lists of columns, which stored incidents quote.
        fingerprint: The text that all executions share, whatever the size of their batch.
        verb: The command of SQL in upper case, after any common table expressions.
        tables: The tables of SQL in the order of their appearance, without schemas.
        main_table: The first of the tables that are least deeply nested.
        is_constant: Whether it reads a table without any arguments.
    """

    template: str
    identity: str | None = None
    is_read: bool = False
    is_batched: bool = False
    is_blocking: bool = False
    is_constant: bool = False
    label: str = ""
    fingerprint: str = ""
    verb: str = ""
    tables: tuple[str, ...] = ()
    main_table: str = ""
    cursor: Cursor = Cursor.NONE


def size_bytes(value: object) -> int:
    """Return the memory of a string or a `Statement`, faster than `deep_size_bytes`."""
    if isinstance(value, Statement):
        return sum(map(getsizeof, (value, *value, *value.tables)))
    return getsizeof(value)
