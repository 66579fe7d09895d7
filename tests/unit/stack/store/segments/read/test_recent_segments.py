"""The evaluation reads segments that have just been sealed from memory."""

from types import SimpleNamespace

import pytest

from kit.stack.incidents import erase
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS
from kit.stack.stores import with_store
from zerostate.stack.store import TraceQuery
from zerostate.stack.store.queries import work_candidates
from zerostate.stack.store.segments.engine import Engine
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.read import (
    converted_rows,
    recent_segments,
    snapshot,
)
from zerostate.stack.traceql import parse
from zerostate.trace_analysis.reading.signs import Sign

_TIMES_NS = range(T0_NS, T0_NS + 600 * 10**9)


async def _write(store, spans, *statuses, at_s=1):
    written = [spans.add("api GET /", at_s, facts=http(each)) for each in statuses]
    await store.write(spans.batch())
    spans._groups.clear()
    return [each.trace_id for each in written]


def _window(store):
    return store.reader.samples.of_window(_TIMES_NS.start, _TIMES_NS.stop - 1)


@pytest.mark.parametrize("is_read_before", [False, True])
def test_sealed_spans_are_read_without_their_file(
    tmp_path, monkeypatch, is_read_before
):
    async def work(store):
        ids = await _write(store, Recording(), 200, 500)
        if is_read_before:
            await _window(store)
            monkeypatch.delattr(converted_rows, "convert_table")
        await store._spans.flush()
        monkeypatch.delattr(SegmentFiles, "read")
        monkeypatch.delattr(Engine, "_cursor")
        samples, analysis = store.reader.samples, store.reader.analysis
        assert len((await _window(store)).rows) == 2
        failed, _ = await samples.failed_traces(Sign.IMPLIED_FAILURE, _TIMES_NS, 9, 60)
        assert failed["trace_id"].to_pylist() == ids[1:]
        assert await analysis.sizes(ids) == dict.fromkeys(ids, (1, 10**7))
        assert (await analysis.traces(ids)).keys() == set(ids)

    with_store(tmp_path, work)


def test_deleted_spans_are_not_read_from_memory(tmp_path):
    async def work(store):
        ids = await _write(store, Recording(), 200, 500)
        await store._spans.flush()
        await erase(SimpleNamespace(store=store), ids[1:])
        assert (await store.reader.analysis.traces(ids)).keys() == {ids[0]}
        assert len((await _window(store)).rows) == 1

    with_store(tmp_path, work)


def test_memory_is_released_oldest_first_and_by_age(tmp_path, monkeypatch):
    now_s = 0
    monkeypatch.setattr(recent_segments, "monotonic", lambda: now_s)

    async def work(store):
        nonlocal now_s
        recent, spans = store._recent, Recording()
        for status in (200, 201):
            await _write(store, spans, status)
            await store._spans.flush()
        files = store._spans.segment_set.current.segments
        recent.shrink(recent.used_bytes - 1)
        assert [e.table is None for e in recent.substituted(files)] == [True, False]
        now_s = 119
        recent.expire()
        assert recent.used_bytes > 0
        now_s = 121
        await store.tidy()
        assert recent.used_bytes == 0

    with_store(tmp_path, work)


def test_read_releases_expired_tables_and_needs_no_sql(tmp_path, monkeypatch):
    now_s = 0
    monkeypatch.setattr(recent_segments, "monotonic", lambda: now_s)

    async def work(store):
        nonlocal now_s
        ids = await _write(store, Recording(), 200, 500)
        await store._spans.flush()
        monkeypatch.delattr(Engine, "_cursor")
        now_s = 121
        analysis = store.reader.analysis
        assert await analysis.sizes(ids) == dict.fromkeys(ids, (1, 10**7))
        assert (await analysis.traces(ids)).keys() == set(ids)
        assert store._recent.used_bytes == 0

    with_store(tmp_path, work)


@pytest.mark.parametrize(
    ("is_evaluated", "max_rare", "needs_sql"),
    [(True, 2, False), (True, 1, True), (False, 2, True)],
)
def test_search_for_rare_failures_uses_those_that_the_evaluation_has_seen(
    tmp_path, monkeypatch, is_evaluated, max_rare, needs_sql
):
    monkeypatch.setattr(snapshot, "_MAX_UNREAD_SPANS", 0)
    monkeypatch.setattr(snapshot, "_MAX_RARE_FAILURES", max_rare)
    divisions, division = [], work_candidates._Division
    monkeypatch.setattr(
        work_candidates, "_Division", lambda *a: divisions.append(a) or division(*a)
    )
    query = TraceQuery(traceql=parse("{ work:outcome = failed }").root, limit=9)

    async def work(store):
        ids = await _write(store, Recording(), 500, 200, 503)
        await store._spans.flush()
        if is_evaluated:
            await _window(store)
        store._recent.shrink(0)
        found = await store.reader.find_traces(query)
        assert {each.trace_id for each in found} == {ids[0], ids[2]}

    with_store(tmp_path, work)
    assert bool(divisions) == needs_sql
