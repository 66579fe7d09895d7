"""Stores that share one DuckDB database, for tests of the layers above the store.

Opening a database takes 35 ms, which is longer than most such tests. A store keeps no
tables in it. The store's own tests use `DurableStore.open`, and so cover the restriction
of a database to the store's directory.
"""

import os
import tempfile
from contextlib import AbstractContextManager
from functools import cache
from pathlib import Path
from typing import Any

import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store import DurableStore
from zerostate.stack.store.queries.tables import Cursor, Database
from zerostate.stack.store.segments import engine


def open_sharing_duckdb(path: Path, *arguments: Any, **options: Any) -> DurableStore:
    """Like `DurableStore.open`, but share the database if `path` is a temporary directory."""
    with pytest.MonkeyPatch.context() as patch:
        if path.is_relative_to(tempfile.gettempdir()):
            patch.setattr(engine, "Database", _SharedDatabase)
        return DurableStore.open(path, *arguments, **options)


class _SharedDatabase:
    """A handle to the database that has the given settings, except for its directories."""

    def __init__(self, config: dict[str, Any], *settings: str) -> None:
        self._database = _database(
            os.getpid(),
            tempfile.gettempdir(),
            tuple((config | {"temp_directory": ""}).items()),
            tuple(each for each in settings if not each.startswith("allowed_dir")),
        )
        self._is_closed = False

    def cursor(self) -> AbstractContextManager[Cursor]:
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")
        return self._database.cursor()

    def close(self) -> None:
        self._is_closed = True


@cache
def _database(_pid: int, root: str, config: tuple, settings: tuple) -> Database:
    """Return one database for each process, because its threads do not survive a fork."""
    quoted = root.replace("'", "''")
    return Database(dict(config), *settings, f"allowed_directories=['{quoted}']")
