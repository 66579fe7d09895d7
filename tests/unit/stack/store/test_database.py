"""A DuckDB database is opened by its first query."""

import sys

import pytest

from zerostate.errors import StoreUnavailableError
from zerostate.stack.store.queries.tables import Database


def test_failed_import_is_retried_by_the_next_query(monkeypatch):
    database = Database({"threads": 1})
    with monkeypatch.context() as patch:
        patch.setitem(sys.modules, "duckdb", None)
        with pytest.raises(StoreUnavailableError, match="cannot load DuckDB"):
            database.cursor()

    assert database.cursor().execute("SELECT 1").fetchall() == [(1,)]
    database.close()


def test_database_that_was_closed_before_its_first_query_stays_closed():
    database = Database({})
    database.close()

    with pytest.raises(StoreUnavailableError, match="closed"):
        database.cursor()


@pytest.mark.parametrize("arguments", [({"threads": -1},), ({}, "threads=-1")])
def test_failure_to_start_is_a_store_error(arguments):
    with pytest.raises(StoreUnavailableError, match="cannot start DuckDB"):
        Database(*arguments).cursor()
