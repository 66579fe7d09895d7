"""Tests of acceptance, expiry and deletion, and of the recovery from a damaged database."""

import asyncio
import sqlite3
from contextlib import closing
from math import inf

import pytest

from kit.stack.incidents import brief, briefs, erase, expire, stored, watched
from kit.stack.recording import Recording, records
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import INCIDENTS_FILE, Database
from zerostate.stack.derived.limits import Retention
from zerostate.stack.derived.sources import Sources
from zerostate.stack.incidents import archive
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.listing import IncidentListing
from zerostate.stack.store import LogQuery
from zerostate.stack.triage.store import TriageStore

_OUTAGE = ("mysql", "recovered", 100, 138, 20, 20)


def _queries(fields_at, times_s, name="web GET"):
    """Return a recording of queries, and the id of each one's trace by its time."""
    spans = Recording()
    return spans, {
        at: spans.query(name, at, **fields_at(at)).trace_id for at in times_s
    }


def _outage(name="web GET", error="refused"):
    return _queries(
        lambda at: {"error": error} if 100 <= at < 140 else {}, range(0, 200, 2), name
    )


@pytest.mark.parametrize(
    ("retention", "kept_s"),
    [(Retention(1_000, 5_000), 5_000), (Retention(3_000, 1_000), 3_000)],
)
def test_incident_outlives_its_spans_for_the_longer_retention(retention, kept_s):
    spans, traces = _outage("web GET /secret")

    async def run():
        async with watched(spans.batch(), retention=retention) as stack:
            [incident] = await stack.incidents(400)
            assert not stack.listing.evaluator.has_expired_history()
            await expire(stack, traces.values())
            assert await stack.incidents(600) == [incident]
            assert stack.listing.evaluator.has_expired_history()
            stack.restart()
            assert await stack.incidents(kept_s) == [incident]
            assert await stack.incidents(kept_s + 400) == []
            assert await stack.listing.incident(incident["id"]) is None
            assert b"secret" not in stored(stack)

    asyncio.run(run())


def test_summaries_expire_after_the_retention_of_spans():
    spans, traces = _outage()

    async def run():
        async with watched(spans.batch(), retention=Retention(1_000, 5_000)) as stack:
            await stack.body(400)
            await expire(stack, traces.values())
            assert (await stack.body(900))["analysedMinutes"] == 4
            later = await stack.body(1_400)
            assert (later["analysedMinutes"], later["lastRequestUnixNano"]) == (0, None)

    asyncio.run(run())


def test_old_incident_remains_as_long_as_its_spans():
    async def run():
        async with watched(_outage()[0].batch(), retention=Retention(60, 60)) as stack:
            for now_s in (10_000, 20_000):
                assert briefs(await stack.incidents(now_s)) == [_OUTAGE]

    asyncio.run(run())


def test_open_incident_outlasts_both_retention_periods():
    spans, traces = _queries(
        lambda at: {"error": "refused"} if at >= 300 else {}, range(0, 4_500, 20)
    )

    async def run():
        async with watched(retention=Retention(1_000, 1_000)) as stack:
            for now_s in range(1_500, 4_501, 1_500):
                await stack.store.write(spans.batch(now_s - 1_500, now_s))
                await stack.body(now_s)
                await expire(stack, [traces[at] for at in range(0, now_s - 1_020, 20)])
                [incident] = await stack.incidents(now_s + 100)
            assert brief(incident) == ("mysql", "ongoing", 300, None, 210, 210)
            assert " failed with refused." in incident["summary"]

    asyncio.run(run())


def test_baseline_outlives_its_spans():
    spans, traces = _queries(
        lambda at: {"error": "refused"} if at >= 3_000 else {},
        [*range(0, 900, 5), *range(3_000, 3_060, 2)],
    )

    async def run():
        async with watched(spans.batch(end_s=900)) as stack:
            await stack.body(1_000)
            await expire(stack, traces.values())
            await stack.body(2_000)
            stack.restart()
            await stack.store.write(spans.batch(900))
            found = await stack.incidents(3_070)
        assert briefs(found) == [("mysql", "ongoing", 3_000, None, 30, 30)]

    asyncio.run(run())


@pytest.mark.parametrize(
    ("deleted_s", "expected"),
    [
        (range(100, 140, 2), []),
        (range(120, 140, 2), [("mysql", "recovered", 100, 118, 10, 10)]),
        (range(0, 200, 2), []),
    ],
)
def test_deleted_traces_leave_their_incident(deleted_s, expected):
    spans, traces = _outage(error="no account for alice")

    async def run():
        async with watched(spans.batch()) as stack:
            assert briefs(await stack.incidents(1_000)) == [_OUTAGE]
            assert b"alice" in stored(stack)
            await erase(stack, [traces[at] for at in deleted_s])
            await stack.listing.evaluator.erase_deleted()
            assert (stack.directory / f"{INCIDENTS_FILE}-wal").stat().st_size == 0
            assert (b"alice" in stored(stack)) == bool(expected)
            assert briefs(await stack.incidents()) == expected

    asyncio.run(run())


def test_deleted_service_leaves_no_name_in_the_database():
    spans, traces = _outage("alice GET /alice")

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.body(8_000)
            await erase(stack, traces.values())
            await stack.listing.evaluator.erase_deleted()
            assert b"alice" not in stored(stack)

    asyncio.run(run())


def test_deletion_in_progress_is_not_taken_for_expiry():
    spans, traces = _outage()

    async def run():
        async with watched(spans.batch()) as stack:
            await stack.body(1_000)
            stack.listing.evaluator.data.feed.is_deleting = lambda: True
            await erase(stack, traces.values())
            await stack.body(2_000)
            await stack.listing.evaluator.erase_deleted()
            assert await stack.incidents() == []

    asyncio.run(run())


def test_deleted_log_records_leave_no_incident():
    async def run():
        spans = Recording().serve("web GET", range(0, 600, 5))
        async with watched(spans.batch()) as stack:
            logs = records("no account for alice", range(300, 400, 2))
            await stack.store.logs.write_protobuf(logs)
            assert len(await stack.incidents(1_000)) == 1
            matches = await stack.store.eraser.find_logs(LogQuery(), 100)
            await erase(stack, logs=matches.counts)
            await stack.listing.evaluator.erase_deleted()
            assert await stack.incidents() == []
            assert b"alice" not in stored(stack)

    asyncio.run(run())


def _damage(path, table):
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute(f"update {table} set content = x'00'")  # a constant


@pytest.mark.parametrize(
    "damage",
    [
        lambda path: path.write_bytes(b"not a database" * 500),
        lambda path: _damage(path, "facts"),
        lambda path: _damage(path, "summaries"),
    ],
    ids=["file", "facts", "summaries"],
)
def test_damaged_database_is_rebuilt_from_the_spans(damage, caplog):
    spans, _ = _outage()

    async def run():
        async with watched(spans.batch(end_s=130)) as stack:
            await stack.body(130)
            stack.listing.evaluator.data.close()
            damage(stack.directory / INCIDENTS_FILE)
            stack.restart()
            await stack.store.write(spans.batch(130))
            assert briefs(await stack.incidents(200)) == [_OUTAGE]

    asyncio.run(run())
    assert "rebuilding it from the stored telemetry" in caplog.text


def test_database_of_a_newer_version_is_reported_and_kept():
    async def run():
        async with watched(_outage()[0].batch()) as stack:
            await stack.body(200)
            stack.restart()
            with closing(sqlite3.connect(stack.directory / INCIDENTS_FILE)) as newer:
                newer.execute("pragma user_version = 99")
            assert (await stack.listing.incidents((0, 2**62)))["state"] == "failed"
            assert b"refused" in stored(stack)

    asyncio.run(run())


def test_incidents_without_spans_survive_damage_that_shows_later(monkeypatch):
    monkeypatch.setattr(archive, "_CACHE_BYTES", 1)
    spans, traces = _outage()

    async def run():
        async with watched(spans.batch()) as stack:
            [incident] = await stack.incidents(400)
            await expire(stack, traces.values())
            await stack.body(500)
            _damage(stack.directory / INCIDENTS_FILE, "summaries")
            await stack.store.write(Recording().serve("web GET", [590]).batch())
            assert await stack.incidents(700) == [incident]
            stack.restart()
            assert await stack.incidents(800) == [incident]

    asyncio.run(run())


def _other_listing(stack, database, retention=None):
    """Return the incidents of a stack that is not told what arrives in the store."""
    sources = Sources(
        samples=stack.store.reader.samples,
        analysis=stack.store.reader.analysis,
        triage=TriageStore(None),
    )
    return IncidentListing(
        Evaluator(DerivedData(sources, stack.clock, database, retention))
    )


async def _listed(listing):
    assert await listing.evaluator.catch_up(inf)
    return briefs((await listing.incidents((0, 2**62)))["incidents"])


@pytest.mark.parametrize(("keep_s", "expected"), [(5_000, []), (300, [_OUTAGE])])
def test_shared_store_loses_recent_spans_by_deletion_and_old_ones_by_expiry(
    keep_s, expected
):
    spans, traces = _outage()

    async def run():
        async with watched(spans.batch()) as stack:
            listing = _other_listing(stack, Database(None), Retention(keep_s, 5_000))
            stack.clock.now_s = 400
            assert await _listed(listing) == [_OUTAGE]
            await erase(stack, traces.values())
            stack.clock.now_s = 600
            assert await _listed(listing) == expected

    asyncio.run(run())


def test_read_only_evaluator_leaves_the_database_unchanged():
    spans, _ = _outage()

    async def run():
        async with watched(spans.batch(end_s=130)) as stack:
            await stack.body(130)
            stack.listing.evaluator.data.close()
            contents = stored(stack)
            await stack.store.write(spans.batch(130))
            stack.clock.now_s = 200
            listing = _other_listing(
                stack, Database(stack.directory, is_read_only=True)
            )
            assert await _listed(listing) == [_OUTAGE]
            listing.evaluator.data.close()
            assert stored(stack) == contents

    asyncio.run(run())


def test_replay_keeps_an_incident_whose_spans_have_expired():
    spans, traces = _outage()

    async def run():
        async with watched(spans.batch()) as stack:
            [incident] = await stack.incidents(400)
            await expire(stack, traces.values())
            await stack.body(500)
            await stack.store.write(Recording().serve("shop GET", [-100]).batch())
            assert await stack.incidents(510) == [incident]

    asyncio.run(run())


def test_deletion_reaches_a_minute_that_gained_as_many_spans():
    spans = Recording().serve("web GET", range(0, 130, 2))
    secret = spans.add("web GET /users/alice", 125)
    spans.add("web GET", 135)

    async def run():
        async with watched(spans.batch(end_s=130)) as stack:
            await stack.body(130)
            assert b"alice" in stored(stack)
            await stack.store.write(spans.batch(130))
            await erase(stack, [secret.trace_id])
            stack.clock.now_s = 140
            await stack.listing.evaluator.erase_deleted()
            return stored(stack)

    assert b"alice" not in asyncio.run(run())


def test_round_during_a_deletion_does_not_take_it_for_expiry():
    def fields_at(at):
        error = "no account for alice" if 135 <= at < 165 else "refused"
        return {"error": error} if 125 <= at < 175 else {}

    spans, traces = _queries(fields_at, range(200))

    async def run():
        async with watched(spans.batch(end_s=170)) as stack:
            await stack.body(170)
            stack.listing.evaluator.data.feed.is_deleting = lambda: True
            await erase(stack, [traces[at] for at in range(135, 165)])
            await stack.store.write(spans.batch(170, 175))
            await stack.body(300)
            await stack.body(400)
            await stack.listing.evaluator.erase_deleted()
            return stored(stack)

    assert b"alice" not in asyncio.run(run())


def test_deletion_drops_the_summaries_of_evicted_spans_but_not_their_incidents():
    spans, traces = _outage()
    secret, other = spans.add("web GET /users/alice", 50), spans.add("shop GET", 9_000)

    async def run():
        async with watched(spans.batch(), retention=Retention(10**5, 10**6)) as stack:
            await stack.store.logs.write_protobuf(records("failed", range(100, 140)))
            await stack.body(9_100)
            logs = await stack.store.eraser.find_logs(LogQuery(), 1_000)
            await expire(stack, [*traces.values(), secret.trace_id], logs.counts)
            await stack.body(9_900)
            await erase(stack, [other.trace_id])
            await stack.listing.evaluator.erase_deleted()
            assert b"alice" not in stored(stack)
            return await stack.incidents(10_000)

    [incident] = asyncio.run(run())

    assert brief(incident) == _OUTAGE
    assert "failed with refused" in incident["summary"]


def test_late_span_does_not_replace_the_summary_of_an_evicted_minute():
    spans, traces = _outage()
    spans.add("batch job", 125, 600)

    async def run():
        async with watched(spans.batch(end_s=200), retention=Retention(10**5)) as stack:
            await stack.body(300)
            await expire(stack, traces.values())
            await stack.body(700)
            await stack.store.write(spans.batch(200))
            return await stack.incidents(800)

    assert briefs(asyncio.run(run())) == [_OUTAGE]
