"""Deletion from the files of the embedded store."""

import asyncio
import shutil
import sqlite3
from contextlib import closing

import pytest

from kit.stack.deletion import MARKER, call, files_with, fill, run_deletion
from kit.stack.spans import trace_id
from kit.stack.stores import with_store
from zerostate.stack.bounds import StoreBounds
from zerostate.stack.deletion import Deleter, Intent, Tombstones
from zerostate.stack.store import LogQuery, MetricsQuery, TraceQuery
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.segments import eraser
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.manifest import Manifest
from zerostate.testing import FakeClock


def of_traces(*numbers):
    return Deletion(traces=KeySet(map(trace_id, numbers)))


async def flush(store):
    await store.eraser.locate(Deletion())


async def contents(store):
    traces = await store.reader.find_traces(TraceQuery())
    page = await store.logs.find(LogQuery())
    return {trace.trace_id: trace for trace in traces}, set(map(repr, page.logs))


def test_deletion_erases_memtables_segments_and_compaction_inputs(tmp_path):
    async def work(store):
        for texts in ({1: "ann", 2: MARKER}, {3: MARKER}):
            await fill(store, texts)
            await flush(store)
        await store.tidy()
        await fill(store, {4: MARKER})
        await flush(store)
        await fill(store, {5: "bob", 6: MARKER})
        traces, logs = await contents(store)
        assert len(files_with(tmp_path)) >= 15

        await run_deletion(store, tmp_path, of_traces(2, 3, 4, 6))

        assert files_with(tmp_path) == []
        assert files_with(tmp_path / "metrics", "bob")
        kept = {key: traces[key] for key in map(trace_id, (1, 5))}
        expected = kept, {log for log in logs if MARKER not in log}
        assert await contents(store) == expected
        assert store.metric_segments.counters.spans == 4
        return expected

    expected = with_store(tmp_path, work)
    assert with_store(tmp_path, contents) == expected


def test_rewritten_segment_keeps_its_age(tmp_path):
    clock = FakeClock()

    async def work(store):
        await fill(store, {1: "ann", 2: MARKER})
        await flush(store)
        clock.advance(90)
        await run_deletion(store, tmp_path, of_traces(2))
        clock.advance(20)
        await store.tidy()
        return store.counters.spans

    assert with_store(tmp_path, work, StoreBounds(keep_s=100), clock) == 0


@pytest.mark.parametrize("age_s", [0, 3 * 3600, 9 * 3600])
def test_calls_between_segments_survive_a_rewrite(tmp_path, age_s):
    clock = FakeClock()

    async def calls(store):
        return list(await store.reader.call_metrics(MetricsQuery()))

    async def work(store):
        for side in zip(call(1, "ann"), call(2, MARKER), call(3, "bob"), strict=True):
            await store.write_protobuf(b"".join(part.payload for part in side))
            await flush(store)
        clock.advance(age_s)
        for _ in range(2):
            await store.tidy()
        expected = [row for row in await calls(store) if MARKER not in repr(row)]
        assert [row.server for row in expected] == ["api-ann", "api-bob"]

        await run_deletion(store, tmp_path, of_traces(2))

        assert await calls(store) == expected
        clock.advance(9 * 3600)
        for _ in range(2):
            await store.tidy()
        assert await calls(store) == expected

    with_store(tmp_path, work, StoreBounds(generation_spans=4), clock)


@pytest.mark.parametrize("reader", ["query", "backup"])
def test_deletion_stays_incomplete_while_old_data_is_read(
    tmp_path, monkeypatch, reader
):
    monkeypatch.setattr(eraser, "_READER_WAIT_S", 0)
    clock = FakeClock()

    async def work(store):
        for part in (*call(1, "ann"), *call(2, MARKER)):
            await store.write(part)
        await flush(store)
        deleter = Deleter(tmp_path, store.eraser, Tombstones(), clock=clock)
        progress = await deleter.submit(deleter.new_intent(of_traces(2)))
        with closing(sqlite3.connect(tmp_path / "catalog.db")) as db:
            if reader == "backup":
                db.executescript("begin; select * from segment")
                await deleter.run_due()
            else:
                with store._spans.segment_set.pin():
                    await deleter.run_due()
        assert "another program reads them" in progress.problem
        assert not progress.completed.is_set()

        clock.advance(await deleter.run_due())
        await deleter.run_due()

        assert progress.completed.is_set()
        assert files_with(tmp_path) == []

    with_store(tmp_path, work)


@pytest.mark.threat("deleted-data")
def test_damaged_and_quarantined_files_are_reported(tmp_path):
    async def work(store):
        await store.write(call(2, MARKER)[0])
        await flush(store)
        [path] = tmp_path.glob("*.parquet")
        path.write_bytes(path.read_bytes()[:-1] + b"x")
        (tmp_path / "quarantine").mkdir()
        (tmp_path / "quarantine" / "1-catalog.db").touch()
        await run_deletion(store, tmp_path, of_traces(2))
        return store.eraser.unsearched_files()

    damaged, quarantined = with_store(tmp_path, work)
    assert "000000000001.parquet is damaged; run `zerostate repair" in damaged
    assert quarantined.endswith("quarantine has damaged files; remove it")


def test_files_of_the_desktop_are_not_reported_as_damaged(tmp_path):
    async def work(store):
        (tmp_path / "quarantine").mkdir()
        for name in (".DS_Store", "._1-catalog.db", "desktop.ini"):
            (tmp_path / "quarantine" / name).touch()
        return store.eraser.unsearched_files()

    assert with_store(tmp_path, work) == []


def test_deletion_during_ingestion_and_compaction_loses_nothing_else(tmp_path):
    async def work(store):
        deleted = Tombstones()
        writer = deleted.guard(store, "traces")

        async def ingest(first):
            for number in range(first, first + 8):
                await writer.write(call(number, "ann")[0])
                await writer.write(call(2, MARKER, start_ms=number)[0])
                await store.tidy()

        await ingest(10)
        await asyncio.gather(
            ingest(20), run_deletion(store, tmp_path, of_traces(2), deleted), ingest(30)
        )
        assert files_with(tmp_path) == []
        return (await contents(store))[0].keys()

    kept = with_store(tmp_path, work, StoreBounds(generation_spans=6))
    assert kept == {
        trace_id(n) for first in (10, 20, 30) for n in range(first, first + 8)
    }


_DURABLE_STEPS = (
    (Intent, "save"),
    (Manifest, "write"),
    *((Catalog, name) for name in ("replace", "vacuum", "erase_deleted")),
    *(
        (SegmentFiles, name)
        for name in ("write", "mark_disposable", "unmark_disposable", "remove")
    ),
)


@pytest.mark.parametrize("stride", [37, pytest.param(5, marks=pytest.mark.slow)])
@pytest.mark.threat("deleted-data")
def test_restart_completes_a_deletion_after_a_crash_at_any_step(
    tmp_path, monkeypatch, stride
):
    data, crashes = tmp_path / "data", []

    def followed_by_a_copy(method):
        def patched(*arguments, **options):
            result = method(*arguments, **options)
            # The files as a killed process would leave them.
            crashes.append(shutil.copytree(data, tmp_path / str(len(crashes))))
            return result

        return patched

    async def work(store):
        await fill(store, {2: MARKER})
        await flush(store)
        await fill(store, {1: "ann", 3: MARKER})
        with monkeypatch.context() as patches:
            for owner, name in _DURABLE_STEPS:
                patches.setattr(owner, name, followed_by_a_copy(getattr(owner, name)))
            await run_deletion(store, data, of_traces(2, 3))
        return await contents(store)

    async def restart(store, directory):
        deleter = Deleter(directory, store.eraser, Tombstones())
        await deleter.run_due()
        [progress] = deleter.progress.values()
        assert progress.completed.is_set(), progress.problem
        assert store.eraser.unsearched_files() == []
        assert files_with(directory) == []
        assert store.metric_segments.counters.spans == 2
        return await contents(store)

    expected = with_store(data, work)

    assert list(expected[0]) == [trace_id(1)]
    assert len(crashes) > 50
    for directory in crashes[stride - 1 :: stride]:
        assert with_store(directory, lambda s, d=directory: restart(s, d)) == expected
