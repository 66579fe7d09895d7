"""Damage to incidents that have outlived their spans, and the deletion of their text."""

import asyncio
import sqlite3
from contextlib import asynccontextmanager, closing

import pytest

from kit.stack.deletion import files_with
from kit.stack.incidents import briefs, expire, watched
from kit.stack.recording import Recording, records
from zerostate.errors import StoreUnavailableError
from zerostate.stack.app.incident_backup import copy_incidents
from zerostate.stack.derived import database as database_module
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.derived.records import DamagedError, pack
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store import LogQuery

KEPT = f"{INCIDENTS_FILE}.damaged-1"


def add_outage(spans, start_s, user):
    """Add queries of two operations that fail for a while, and return their trace ids."""
    return [
        spans.query(
            f"web {method} /{user}",
            start_s + at,
            **({"error": f"no account for {user}"} if 100 <= at < 140 else {}),
        ).trace_id
        for at in range(0, 200, 2)
        for method in ("GET", "PUT")
    ]


@asynccontextmanager
async def history():
    """Yield a stack and its three incidents, of which only the last still has spans."""
    spans = Recording()
    expired = add_outage(spans, 0, "alice") + add_outage(spans, 4_000, "alice2")
    add_outage(spans, 8_000, "carol")
    async with watched(spans.batch()) as stack:
        await stack.body(8_400)
        await expire(stack, expired)
        incidents = await stack.incidents(9_000)
        assert len(incidents) == 3
        yield stack, incidents


def execute(path, statement, *values):
    with closing(sqlite3.connect(path)) as connection, connection:
        return connection.execute(statement, values).fetchall()


async def erase_history(stack):
    evaluator = stack.listing.evaluator
    await evaluator.erase_deleted()
    assert evaluator.has_expired_history()
    await stack.analyses.erase_deleted(erases_history=True)
    assert not evaluator.has_expired_history()


@pytest.mark.parametrize(
    ("kind", "content", "lost"),
    [("episodes", b"\0", 1), ("episodes", pack(["other"]), 1), ("changes", b"\0", 0)],
    ids=["checksum", "type", "first_change"],
)
def test_unreadable_row_affects_only_itself_and_is_kept(kind, content, lost, tmp_path):
    async def run():
        async with history() as (stack, incidents):
            stack.restart()
            path = stack.directory / INCIDENTS_FILE
            execute(
                path,
                "update facts set content = ? where kind = ? and key = (select key"
                " from facts where kind = 'episodes' order by substr(key, -10))",
                *(content, kind),
            )
            assert list(copy_incidents(stack.directory, tmp_path)) == [path]
            for _ in range(2):
                found = await stack.incidents()
                assert found[-2:] == incidents[-2:]
                assert lost or found == incidents
                stack.restart()
            kept = stack.directory / KEPT
            assert execute(kept, "select 1 from facts where content = ?", content)
            assert list(copy_incidents(stack.directory, tmp_path)) == [kept]

    asyncio.run(run())


@pytest.mark.parametrize("table", ["minutes", "summaries"])
def test_damaged_page_of_another_table_loses_no_incident(table):
    async def run():
        async with history() as (stack, incidents):
            stack.restart()
            path = stack.directory / INCIDENTS_FILE
            query = "select rootpage from sqlite_master where name = ?"
            [(page,)] = execute(path, query, table)
            with path.open("r+b") as file:
                file.seek((page - 1) * 4096)
                file.write(b"\xff" * 4096)
            assert await stack.incidents(9_100) == incidents
            assert (stack.directory / KEPT).exists()

    asyncio.run(run())


@pytest.fixture
def witnesses(tmp_path):
    """Store facts that fill many pages."""
    facts = {f"{number:04}": float(number) for number in range(2_000)}
    with closing(Database(tmp_path)) as database:
        database.update_records("witnesses", {}, facts)
    return facts


@pytest.mark.parametrize("is_read_only", [False, True])
def test_rows_around_a_damaged_page_are_recovered(tmp_path, witnesses, is_read_only):
    path = tmp_path / INCIDENTS_FILE
    content = bytearray(path.read_bytes())
    offset = content.rindex(b"1000" + pack(1000.0)) // 4096 * 4096
    content[offset : offset + 4096] = b"\xff" * 4096
    path.write_bytes(content)

    with closing(Database(tmp_path, is_read_only=is_read_only)) as database:
        with pytest.raises(DamagedError):
            database.records("witnesses", float)
        database.recover()
        found = database.records("witnesses", float)

    assert found.items() < witnesses.items()
    assert len(found) > 1_850
    if is_read_only:
        assert path.read_bytes() == content
    else:
        # Opening a file updates the counters in SQLite's header.
        assert (tmp_path / KEPT).read_bytes()[100:] == content[100:]


@pytest.mark.parametrize("fatal_target", [KEPT, INCIDENTS_FILE])
def test_interrupted_recovery_loses_nothing(
    tmp_path, witnesses, monkeypatch, fatal_target
):
    def replace(source, target):
        if target.name == fatal_target:
            raise OSError
        source.replace(target)

    with monkeypatch.context() as patch, closing(Database(tmp_path)) as database:
        patch.setattr(database_module, "replace", replace)
        with pytest.raises(StoreUnavailableError):
            database.recover()

    with closing(Database(tmp_path)) as database:
        assert database.records("witnesses", float) == witnesses
    assert not list(tmp_path.glob("*.new*"))


def test_recurring_damage_overwrites_no_kept_file(tmp_path, witnesses):
    with closing(Database(tmp_path)) as database:
        for _ in range(8):
            database.recover()
        with pytest.raises(StoreUnavailableError, match="damaged again"):
            database.recover()
        assert len(database.damaged_files()) == 8
        assert database.records("witnesses", float) == witnesses


def test_recovery_during_a_deletion_restores_no_deleted_text():
    spans = Recording().serve("shop GET", range(0, 200, 2))
    traces = add_outage(spans, 0, "alice")
    for at in range(0, 200, 10):
        spans.query("web GET", at, **({"error": "refused"} if 100 <= at < 140 else {}))

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.body(1_000)
            await expire(stack, traces)
            stack.listing.evaluator.data.damage = DamagedError("malformed")
            await stack.listing.evaluator.erase_deleted()
            assert files_with(stack.directory, "alice") == [KEPT]

    asyncio.run(run())


def test_erased_incidents_keep_their_ids_and_figures():
    async def run():
        async with history() as (stack, incidents):
            assert files_with(stack.directory, "alice")
            await erase_history(stack)
            assert files_with(stack.directory, "alice") == []
            found = await stack.incidents()
            assert briefs(found) == briefs(incidents)
            assert [each["id"] for each in found] == [each["id"] for each in incidents]
            assert found[-1] == incidents[-1]
            stack.restart()
            assert await stack.incidents() == found

    asyncio.run(run())


def test_erased_outage_that_is_still_open_recovers():
    spans = Recording()
    traces = [
        spans.query("web GET", at, **({"error": "alice"} if 300 <= at < 3_000 else {}))
        for at in range(0, 3_600, 10)
    ]

    async def run():
        async with watched(spans.batch(end_s=2_900)) as stack:
            await stack.body(2_800)
            await expire(stack, [each.trace_id for each in traces[:180]])
            await stack.body(2_900)
            await erase_history(stack)
            await stack.store.write(spans.batch(2_900))
            return await stack.incidents(3_600)

    found = asyncio.run(run())

    assert briefs(found) == [("mysql", "recovered", 300, 2_990, 270, 270)]
    assert "alice" not in str(found)


def test_erasure_covers_logged_errors_and_stopped_jobs():
    spans = Recording()
    traces = [spans.add("web GET", at) for at in range(0, 9_000, 5)]
    traces += [
        spans.add("web bill-alice", at, kind=SpanKind.INTERNAL)
        for at in range(0, 7_200, 60)
    ]

    async def run():
        async with watched(spans.batch()) as stack:
            logs = records("no account for alice", range(300, 400, 2))
            await stack.store.logs.write_protobuf(logs)
            await stack.body(9_000)
            matches = await stack.store.eraser.find_logs(LogQuery(), 100)
            await expire(stack, [each.trace_id for each in traces], matches.counts)
            before = await stack.incidents(9_100)
            assert [each["symptom"] for each in before] == ["logging_errors", "silent"]
            await erase_history(stack)
            after = await stack.incidents(9_200)
            assert files_with(stack.directory, "alice") == []
            assert [each["id"] for each in after] == [each["id"] for each in before]
            assert after[1]["status"] == "became_baseline"
            assert briefs(after)[1].end_s >= 8_990

    asyncio.run(run())
