"""A deletion leaves no stale copies of rows in the pages of `incidents.db`."""

import asyncio
import sqlite3
from contextlib import closing

import pytest

from kit.stack.deletion import files_with
from kit.stack.incidents import watched
from kit.stack.recording import Recording
from zerostate.errors import StoreUnavailableError
from zerostate.stack.app import deletion_steps
from zerostate.stack.deletion import Intent
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet


def _leave_stale_copy(database, text):
    """Leave text in the unused part of a page, as SQLite does when it rebalances a table."""
    database.rows("create table notes(text)")
    database.write("insert into notes values (?)", [(f"a note of {text}",), ("kept",)])
    database.rows("PRAGMA secure_delete = OFF")
    database.rows("delete from notes where text != 'kept'")
    database.rows("PRAGMA secure_delete = ON")
    database.scrub()


@pytest.mark.parametrize("erases_history", [False, True])
def test_deletion_removes_stale_copies(erases_history):
    async def run():
        async with watched(Recording().serve("web GET", range(10)).batch()) as stack:
            await stack.body(60)
            _leave_stale_copy(stack.analyses.data.database, "alice")
            assert files_with(stack.directory, "alice") == ["incidents.db"]

            await stack.analyses.erase_deleted(erases_history=erases_history)

            assert files_with(stack.directory, "alice") == []

    asyncio.run(run())


def _damage_an_unused_table(stack):
    database = stack.analyses.data.database
    database.rows("create table notes(text)")
    [(page,)] = database.rows("select rootpage from sqlite_master where name = 'notes'")
    [(page_bytes,)] = database.rows("PRAGMA page_size")
    stack.analyses.data.close()
    with (stack.directory / INCIDENTS_FILE).open("r+b") as file:
        file.seek((page - 1) * page_bytes)
        file.write(bytes(page_bytes))
    stack.restart()


@pytest.mark.parametrize(
    ("erases_history", "set_aside"), [(False, ["incidents.db.damaged-1"]), (True, [])]
)
def test_deletion_repairs_damage_that_only_the_rebuild_finds(erases_history, set_aside):
    async def run():
        async with watched(Recording().serve("web GET", range(10)).batch()) as stack:
            await stack.body(60)
            _damage_an_unused_table(stack)
            database = stack.analyses.data.database
            await stack.analyses.scheduler.advance()
            assert database.damaged_files() == []

            await stack.analyses.erase_deleted(erases_history=erases_history)

            assert database.rows("PRAGMA integrity_check") == [("ok",)]
            assert [each.name for each in database.damaged_files()] == set_aside

    asyncio.run(run())


@pytest.mark.parametrize(("passes", "is_kept"), [(0, False), (1, True)])
def test_only_the_first_pass_of_a_deletion_erases_history(passes, is_kept):
    intent = Intent("1", Deletion(KeySet([])), 0, passes, erases_history=True)

    async def run():
        async with watched(Recording().serve("web GET", range(10)).batch()) as stack:
            damaged = stack.directory / f"{INCIDENTS_FILE}.damaged-1"
            damaged.touch()

            await deletion_steps._erase_derived(stack, intent)

            assert damaged.exists() == is_kept

    asyncio.run(run())


def test_erase_history_removes_damaged_files_even_if_the_rebuild_fails(monkeypatch):
    def fail(_database):
        raise StoreUnavailableError("database or disk is full")

    async def run():
        async with watched(Recording().serve("web GET", range(10)).batch()) as stack:
            await stack.body(60)
            damaged = stack.directory / f"{INCIDENTS_FILE}.damaged-1"
            damaged.touch()

            with pytest.raises(StoreUnavailableError, match="disk is full"):
                await stack.analyses.erase_deleted(erases_history=True)

            assert not damaged.exists()

    monkeypatch.setattr(Database, "rebuild", fail)
    asyncio.run(run())


def _log_bytes(directory):
    return (directory / f"{INCIDENTS_FILE}-wal").stat().st_size


def test_rebuild_during_a_backup_does_not_grow_the_log(tmp_path):
    with (
        closing(Database(tmp_path)) as database,
        closing(sqlite3.connect(tmp_path / INCIDENTS_FILE)) as backup,
    ):
        database.rows("PRAGMA busy_timeout = 0")
        backup.execute("begin")
        backup.execute("select * from facts").fetchall()
        logged_bytes = _log_bytes(tmp_path)

        with pytest.raises(StoreUnavailableError, match="being read by a backup"):
            database.rebuild()

        assert _log_bytes(tmp_path) == logged_bytes


def test_failed_rebuild_releases_the_space_of_the_log(tmp_path, monkeypatch):
    rows = Database.rows

    def fail_after_writing(database, statement):
        result = rows(database, statement)
        if statement == "VACUUM":
            raise StoreUnavailableError("database or disk is full")
        return result

    monkeypatch.setattr(Database, "rows", fail_after_writing)
    with closing(Database(tmp_path)) as database:
        with pytest.raises(StoreUnavailableError, match="disk is full"):
            database.rebuild()

        assert _log_bytes(tmp_path) == 0
