"""SQLite key-value backend for the development chain.

py-evm writes a block's trie nodes, header, receipts and indexes individually. They are
committed in one transaction here, so a crash cannot leave a partial block.
"""

import sqlite3
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final, final

from eth.db.backends.base import BaseDB
from typing_extensions import override

from zerostate._base.sqlite import (
    Schema,
    open_database,
    transaction,
    translate_errors,
)

LOCK_WAIT_S: Final = 2.0

_VERSION_1: Final = (
    "CREATE TABLE kv (key BLOB PRIMARY KEY, value BLOB NOT NULL)",
    "CREATE TABLE meta (name TEXT PRIMARY KEY, value TEXT NOT NULL)",
    """CREATE TABLE windows (
        contract TEXT, channel TEXT, deadline_s INTEGER, PRIMARY KEY (contract, channel)
    )""",
)
SCHEMA: Final = Schema("chain database", (_VERSION_1,))


@final
class SqliteKeyValueStore(BaseDB):
    """py-evm's database interface on SQLite. Not thread-safe."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection

    @classmethod
    def open(cls, path: Path) -> "SqliteKeyValueStore":
        """Open and lock the database at `path`, creating it if necessary.

        Raises:
            ConfigError: The database was written by a newer version.
            StoreLockedError: Another process has it open.
            StoreCorruptError: The file is not a chain database.
            StoreUnavailableError: It cannot be opened or created.
        """
        return cls(open_database(path, SCHEMA, lock_wait_s=LOCK_WAIT_S))

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit the enclosed writes atomically, or roll back on an exception.

        Raises:
            StoreUnavailableError: The disk failed; nothing was written.
        """
        with translate_errors(SCHEMA.name), transaction(self._connection):
            yield

    def close(self) -> None:
        self._connection.close()

    def meta(self, name: str) -> str | None:
        row = self._connection.execute(
            "SELECT value FROM meta WHERE name = ?", (name,)
        ).fetchone()
        return None if row is None else str(row[0])

    def set_meta(self, name: str, value: str) -> None:
        self._connection.execute(
            "INSERT OR REPLACE INTO meta VALUES (?, ?)", (name, value)
        )

    def set_window(self, contract: str, channel: str, deadline_s: int) -> None:
        self._connection.execute(
            "INSERT OR REPLACE INTO windows VALUES (?, ?, ?)",
            (contract, channel, deadline_s),
        )

    def drop_window(self, contract: str, channel: str) -> None:
        self._connection.execute(
            "DELETE FROM windows WHERE contract = ? AND channel = ?",
            (contract, channel),
        )

    def drop_windows_until(self, time_s: int) -> None:
        """Delete the windows that have ended at `time_s`."""
        self._connection.execute("DELETE FROM windows WHERE deadline_s <= ?", (time_s,))

    def has_window(self) -> bool:
        row = self._connection.execute("SELECT 1 FROM windows LIMIT 1").fetchone()
        return row is not None

    @override
    def __getitem__(self, key: bytes) -> bytes:
        row = self._connection.execute(
            "SELECT value FROM kv WHERE key = ?", (key,)
        ).fetchone()
        if row is None:
            raise KeyError(key)
        return bytes(row[0])

    @override
    def __setitem__(self, key: bytes, value: bytes) -> None:
        self._connection.execute(
            "INSERT OR REPLACE INTO kv VALUES (?, ?)", (key, value)
        )

    @override
    def __delitem__(self, key: bytes) -> None:
        if (
            self._connection.execute("DELETE FROM kv WHERE key = ?", (key,)).rowcount
            < 1
        ):
            raise KeyError(key)

    def _exists(self, key: bytes) -> bool:
        row = self._connection.execute("SELECT 1 FROM kv WHERE key = ?", (key,))
        return row.fetchone() is not None
