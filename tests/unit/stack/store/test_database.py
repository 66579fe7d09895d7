"""A DuckDB database is opened by its first query."""

import sys

import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.queries import tables
from zerostate.stack.store.queries.tables import Database


def _rows(database, text="SELECT 1"):
    with database.cursor() as cursor:
        return cursor.execute(text).fetchall()


def test_failed_import_is_retried_by_the_next_query(monkeypatch):
    database = Database({"threads": 1})
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "duckdb", None)
        with pytest.raises(StoreUnavailableError, match="cannot load DuckDB"):
            _rows(database)

    assert _rows(database) == [(1,)]
    database.close()


def test_database_that_was_closed_before_its_first_query_stays_closed():
    database = Database({})
    database.close()

    with pytest.raises(StoreUnavailableError, match="closed"):
        _rows(database)


@pytest.mark.parametrize("arguments", [({"threads": -1},), ({}, "threads=-1")])
def test_failure_to_start_is_a_store_error(arguments):
    with pytest.raises(StoreUnavailableError, match="cannot start DuckDB"):
        _rows(Database(*arguments))


def test_database_is_reopened_after_many_queries_once_none_is_running(monkeypatch):
    monkeypatch.setattr(tables, "MAX_CURSORS", 3)
    database = Database({})
    _rows(database, "CREATE TABLE marker AS SELECT repeat('a', 50) AS letters")

    with database.cursor() as running:
        for _ in range(3):
            assert _rows(database, "SHOW TABLES") == [("marker",)]
        result = running.sql("FROM marker").to_arrow_table()

    assert _rows(database, "SHOW TABLES") == []
    assert _rows(database, "SELECT current_setting('enable_external_access')") == [
        (False,)
    ]
    assert result.to_pylist() == [{"letters": "a" * 50}]
    database.close()
