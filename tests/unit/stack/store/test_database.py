"""A DuckDB database is opened by its first query."""

import sys
from concurrent.futures import ThreadPoolExecutor
from threading import Event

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


def test_close_takes_effect_after_the_running_query():
    database = Database({})

    with database.cursor() as running:
        database.close()

        assert running.execute("SELECT 1").fetchall() == [(1,)]
        with pytest.raises(StoreUnavailableError, match="closed"):
            _rows(database)
    assert database._connection is None


def test_overlapping_queries_wait_for_an_overdue_reopening(monkeypatch):
    monkeypatch.setattr(tables, "MAX_CURSORS", 1)
    database, has_arrived = Database({}), Event()
    wait = database._changed.wait

    def announced_wait(_timeout_s):
        has_arrived.set()
        return wait()

    monkeypatch.setattr(database._changed, "wait", announced_wait)
    with ThreadPoolExecutor(1) as pool, database.cursor():
        _rows(database, "CREATE TABLE marker AS SELECT 1")
        query = pool.submit(_rows, database, "SHOW TABLES")
        query.add_done_callback(lambda _: has_arrived.set())
        has_arrived.wait()

    assert query.result() == []


def test_long_query_does_not_block_others_when_reopening_is_overdue(monkeypatch):
    monkeypatch.setattr(tables, "MAX_CURSORS", 1)
    monkeypatch.setattr(tables, "DRAIN_TIMEOUT_S", 0)
    database = Database({})

    with database.cursor():
        assert [_rows(database) for _ in range(3)] == [[(1,)]] * 3
