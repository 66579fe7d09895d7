"""Schema versions: older files are backed up and migrated; newer ones are rejected."""

import sqlite3
import stat
from contextlib import closing

import pytest

from zerostate._base.sqlite import (
    LOG_PAGES,
    MAX_BACKUPS,
    Schema,
    open_database,
    transaction,
)
from zerostate.errors import (
    ConfigError,
    InternalError,
    StoreCorruptError,
    StoreLockedError,
    StoreUnavailableError,
)
from zerostate.payment.chain import journal
from zerostate.payment.devchain import keyvalue
from zerostate.payment.store.schema import SCHEMA
from zerostate.payment.watchtower import store

OLD = Schema("notes", (("CREATE TABLE notes (text TEXT)",),))
NEW = Schema(
    "notes",
    (
        *OLD.migrations,
        ("ALTER TABLE notes ADD COLUMN author TEXT", "UPDATE notes SET author = 'A'"),
    ),
)
BROKEN = Schema("notes", (*NEW.migrations, ("CREATE TABLE more (x)", "nonsense")))


def make(path, schema):
    with closing(open_database(path, schema)) as connection:
        connection.execute("INSERT INTO notes (text) VALUES ('kept')")


def rows(path, query="SELECT * FROM notes"):
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(query).fetchall()


def files(path):
    return sorted(file.name for file in path.parent.iterdir())


@pytest.fixture
def path(tmp_path):
    return tmp_path / "notes.db"


def test_new_file_gets_latest_version_without_backup(path):
    make(path, NEW)
    assert rows(path, "PRAGMA user_version") == [(2,)]
    assert files(path) == ["notes.db"]


def test_older_file_is_migrated_after_private_backup(path):
    make(path, OLD)
    with closing(open_database(path, NEW)) as connection:
        assert connection.execute("SELECT * FROM notes").fetchall() == [("kept", "A")]
    backup = path.with_name("notes.db.v1.bak")
    assert stat.S_IMODE(backup.stat().st_mode) == 0o600
    assert rows(backup) == [("kept",)]
    assert files(path) == ["notes.db", "notes.db.v1.bak"]


def test_unversioned_file_is_treated_as_version_1(path):
    make(path, OLD)
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version = 0")
    open_database(path, NEW).close()
    assert rows(path) == [("kept", "A")]


def test_migration_backup_includes_wal_contents(path, tmp_path):
    writer = open_database(path, OLD)
    writer.execute("INSERT INTO notes VALUES ('in the log')")
    crashed = tmp_path / "crashed"
    crashed.mkdir()
    for file in (path, path.with_name("notes.db-wal")):
        (crashed / file.name).write_bytes(file.read_bytes())
    writer.close()
    open_database(crashed / "notes.db", NEW).close()
    assert rows(crashed / "notes.db.v1.bak") == [("in the log",)]


def test_migration_backup_is_never_overwritten(path):
    first = path.with_name("notes.db.v1.bak")
    first.write_bytes(b"somebody's")
    make(path, OLD)
    open_database(path, NEW).close()
    assert first.read_bytes() == b"somebody's"
    assert rows(path.with_name("notes.db.v1.bak.2")) == [("kept",)]


def test_migration_backups_are_limited(path):
    make(path, OLD)
    names = ["", *(f".{number}" for number in range(2, MAX_BACKUPS + 1))]
    for name in names:
        path.with_name(f"notes.db.v1.bak{name}").touch()
    with pytest.raises(ConfigError, match=f"{MAX_BACKUPS} backups"):
        open_database(path, NEW)
    assert rows(path, "PRAGMA user_version") == [(1,)]


def test_failed_migration_leaves_file_unchanged(path):
    make(path, NEW)
    with pytest.raises(StoreUnavailableError, match="nonsense"):
        open_database(path, BROKEN)
    assert rows(path) == [("kept", None)]
    assert rows(path, "PRAGMA user_version") == [(2,)]
    assert rows(path, "SELECT name FROM sqlite_schema") == [("notes",)]
    open_database(path, NEW).close()


def test_failed_backup_aborts_migration(path):
    make(path, OLD)
    # A directory at the temporary path makes the backup fail.
    path.with_name(".notes.db.v1.bak.part").mkdir()
    with pytest.raises(StoreUnavailableError, match="the database is unchanged"):
        open_database(path, NEW)
    assert rows(path) == [("kept",)]


@pytest.mark.parametrize(
    "schema",
    [SCHEMA, journal.SCHEMA, keyvalue.SCHEMA, store.SCHEMA],
    ids=lambda schema: schema.name,
)
def test_each_store_rejects_newer_file_without_modifying_it(path, schema):
    open_database(path, schema).close()
    with closing(sqlite3.connect(path)) as connection:
        connection.execute("PRAGMA user_version = 99")
    before = path.read_bytes()
    for _ in range(2):
        with pytest.raises(ConfigError, match="schema 99"):
            open_database(path, schema)
    assert path.read_bytes() == before
    assert files(path) == ["notes.db"]


def test_database_is_locked_exclusively(path):
    with (
        closing(open_database(path, OLD)),
        pytest.raises(StoreLockedError, match=r"notes\.db: notes: another process"),
    ):
        open_database(path, OLD)


def test_non_database_file_is_rejected(path):
    path.write_bytes(b"not a database, but long enough to look at" * 30)
    with pytest.raises(StoreCorruptError, match="database is corrupt"):
        open_database(path, OLD)


def test_durability_pragmas_are_set(path):
    with closing(open_database(path, OLD)) as connection:
        for pragma, value in (
            ("synchronous", 2),
            ("journal_mode", "wal"),
            ("foreign_keys", 1),
            ("wal_autocheckpoint", LOG_PAGES),
        ):
            assert connection.execute(f"PRAGMA {pragma}").fetchall() == [(value,)]


def test_transaction_rolls_back_on_exception(path):
    with closing(open_database(path, OLD)) as connection:
        with pytest.raises(InternalError), transaction(connection):
            connection.execute("INSERT INTO notes VALUES ('half')")
            raise InternalError("stop")
        assert connection.execute("SELECT * FROM notes").fetchall() == []
