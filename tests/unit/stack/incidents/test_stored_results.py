"""Errors and findings from stored results equal those from the spans, and save their work."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.stack.incidents import erase
from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.diagnosis import findings
from zerostate.stack.diagnosis.error_groups import error_groups
from zerostate.stack.diagnosis.error_search import FailureSearch
from zerostate.stack.diagnosis.findings import FindingRanker
from zerostate.stack.diagnosis.trace_sample import Window, condition_of
from zerostate.stack.incidents import result_table
from zerostate.stack.incidents.database import INCIDENTS_FILE, Database
from zerostate.stack.incidents.error_triage import ErrorTriage
from zerostate.stack.incidents.evaluator import Evaluator
from zerostate.stack.incidents.overview import OverviewAnalysis
from zerostate.stack.incidents.sources import Sources
from zerostate.stack.otlp import SpanKind
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet
from zerostate.stack.store.capabilities.stored_results import Result, periods
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.stack.store.queries import analysis
from zerostate.stack.store.queries.analysis import SqlAnalysis
from zerostate.stack.store.segments.read.snapshot import Snapshot
from zerostate.stack.triage.store import TriageStore
from zerostate.testing.clocks import FakeClock

_FIRST_MINUTE = T0_NS // MINUTE_NS
_HOUR = T0_NS + 150 * 10**9, T0_NS + 60 * MINUTE_NS + 150 * 10**9


def _request(number):
    """Return a request of one every 10 s. Some fail, and those of one tenant are slow."""
    is_slow = number % 4 == 0
    return span(
        number,
        1,
        "GET /",
        start_ms=number * 10_000,
        duration_ms=300 if is_slow else 10,
        kind=SpanKind.SERVER,
        attributes=(("tenant", "globex" if is_slow else "acme"),),
        error=number % 7 == 1,
    )


class _Stack:
    def __init__(self, path):
        self.store = open_sharing_duckdb(path)
        self.reader, self.clock = self.store.reader, FakeClock(_HOUR[1])
        sources = Sources(
            samples=self.reader.samples,
            analysis=self.reader.analysis,
            triage=TriageStore(None),
        )
        self.evaluator = Evaluator(sources, self.clock, Database(path))

    async def write(self, *spans):
        await self.store.write(batch(of_service("web", *spans)))
        await self.store._spans.flush()

    async def views(self, times=_HOUR, *, is_stored=True):
        window = await Window.load(self.reader, times)
        if is_stored:
            window = replace(window, results=await self.evaluator.stored.open())
        search = FailureSearch(self.reader, None, self.clock)
        errors = await error_groups(search, window)
        return errors.body, await FindingRanker(self.reader, self.clock).findings(
            window
        )

    async def failed_traces(self, spans):
        stored = spans._replace(results=await self.evaluator.stored.open())
        return (await self.reader.analysis.failed_traces(stored, 100, 60))[0]

    def stored_rows(self):
        return self.evaluator.database.rows("select count(*) from results")[0][0]


@asynccontextmanager
async def _opened(path):
    stack = _Stack(path)
    try:
        yield stack
    finally:
        stack.evaluator.close()
        await stack.store.aclose()


@pytest.fixture
def with_stack(tmp_path):
    def run(scenario, *, is_new=True):
        async def main():
            async with _opened(tmp_path) as stack:
                for first in range(1, 380, 100) if is_new else ():
                    last = min(first + 100, 380)
                    await stack.write(*map(_request, range(first, last)))
                return await scenario(stack)

        return asyncio.run(main())

    return run


@given(st.integers(0, 10**8), st.integers(30, 10**8))
def test_periods_are_few_and_cover_all_but_the_last_minutes(first, length):
    found = list(periods(range(first, first + length)))

    assert found[0].start <= first < found[0].stop
    assert first + length - 5 < found[-1].stop <= first + length
    assert [each.stop for each in found[:-1]] == [each.start for each in found[1:]]
    assert all(each.start % len(each) == 0 for each in found)
    assert len(found) <= 25 + 3 * 10


def test_stored_results_give_the_same_views_as_the_spans(with_stack):
    async def scenario(stack):
        for shift_s in (0, 45, 200):
            times = tuple(each + shift_s * 10**9 for each in _HOUR)
            errors, ranked = await stack.views(times, is_stored=False)
            assert errors["groups"]
            assert [each["subject"] for each in ranked["findings"]] == [
                "tenant = globex"
            ]
            stored_errors, stored = await stack.views(times)
            assert stored_errors == errors
            assert stored["analysedTraces"] == ranked["analysedTraces"]
            for name in ("subject", "affected", "analysed", "totalNano"):
                assert stored["findings"][0][name] == ranked["findings"][0][name]

    with_stack(scenario)


@pytest.mark.parametrize("limit", [3, 50, 1000])
def test_sample_from_periods_is_the_sample_of_the_range(with_stack, limit):
    async def scenario(stack):
        spans = SpanRange(condition_of("kind = server"), *_HOUR)
        expected = await stack.reader.analysis.sampled_traces(spans, limit)
        assert (len(expected.trace_ids), expected.is_complete) == (
            min(limit, 361),
            limit == 1000,
        )
        for _ in range(2):
            stored = spans._replace(results=await stack.evaluator.stored.open())
            assert await stack.reader.analysis.sampled_traces(stored, limit) == expected

    with_stack(scenario)


def test_overview_after_a_restart_reads_only_the_last_minutes(with_stack, monkeypatch):
    scanned, loaded = [], []
    scan, load = Snapshot.partial_results, SqlAnalysis.traces

    def record_scan(snapshot, spans, *others):
        scanned.append(spans.first_ns)
        return scan(snapshot, spans, *others)

    def record_load(analysis, trace_ids):
        loaded.extend(trace_ids)
        return load(analysis, trace_ids)

    async def prepare(stack):
        errors = ErrorTriage(stack.reader, stack.evaluator)
        await OverviewAnalysis(stack.reader, stack.evaluator, errors).analyse()
        return await stack.views()

    errors, ranked = with_stack(prepare)
    monkeypatch.setattr(Snapshot, "partial_results", record_scan)
    monkeypatch.setattr(SqlAnalysis, "traces", record_load)

    assert with_stack(_Stack.views, is_new=False) == (errors, ranked)
    assert min(scanned) >= _HOUR[1] - 6 * MINUTE_NS
    assert len(loaded) == errors["groups"][0]["count"]


def test_late_span_changes_the_results_of_its_period(with_stack):
    async def scenario(stack):
        [before] = (await stack.views())[0]["groups"]
        await stack.write(replace(_request(99), trace_id=trace_id(1000)))
        [after] = (await stack.views())[0]["groups"]
        assert after["count"] == before["count"] + 1

    with_stack(scenario)


def test_period_that_has_lost_spans_is_computed_again(with_stack):
    async def scenario(stack):
        spans = SpanRange(condition_of("status = error"), *_HOUR)
        before = await stack.failed_traces(spans)
        await erase(stack, [trace_id(99)])
        assert len(await stack.failed_traces(spans)) == len(before) - 1

    with_stack(scenario)


def test_span_at_the_start_of_a_period_belongs_only_to_that(with_stack):
    start_ns = (_FIRST_MINUTE + 30) // 5 * 5 * MINUTE_NS
    failed = replace(_request(1002), start_ns=start_ns, end_ns=start_ns + 1)

    async def scenario(stack):
        await stack.write(failed)
        spans = SpanRange(condition_of("status = error"), *_HOUR)
        expected, _ = await stack.reader.analysis.failed_traces(spans, 100, 60)
        assert failed.trace_id in expected["trace_id"].to_pylist()
        table = await stack.failed_traces(spans)
        assert table.sort_by("trace_id") == expected.sort_by("trace_id")

    with_stack(scenario)


def test_span_that_fails_after_its_unfinished_copy_is_counted(with_stack):
    failed = replace(_request(99), trace_id=trace_id(1000))
    unfinished = replace(failed, end_ns=0, status=_request(100).status)

    async def scenario(stack):
        await stack.store.write(batch(of_service("web", unfinished)))
        [before] = (await stack.views())[0]["groups"]
        await stack.write(failed)
        [after] = (await stack.views())[0]["groups"]
        assert after["count"] == before["count"] + 1

    with_stack(scenario)


def test_late_span_that_arrives_during_a_request_is_counted_by_the_next(with_stack):
    late = replace(_request(99), trace_id=trace_id(1000))

    async def scenario(stack):
        await stack.store.write(batch(of_service("web", _request(380))))
        with repeatable_reads():
            [before] = (await stack.views(is_stored=False))[0]["groups"]
            await stack.store.write(batch(of_service("web", late)))
            await stack.views()
        [after] = (await stack.views())[0]["groups"]
        assert after["count"] == before["count"] + 1

    with_stack(scenario)


def test_trace_that_fails_in_two_periods_counts_once(with_stack):
    async def scenario(stack):
        [before] = (await stack.views())[0]["groups"]
        await stack.write(
            span(99, 2, "retry", parent=1, start_ms=2_000_000, error=True)
        )
        groups = (await stack.views())[0]["groups"]
        assert sum(each["count"] for each in groups) == before["count"]

    with_stack(scenario)


def test_truncated_period_is_not_stored_as_complete(with_stack):
    async def scenario(stack):
        async def failed(limit, timeout_s=60):
            results = await stack.evaluator.stored.open()
            spans = SpanRange(condition_of("status = error"), *_HOUR, results)
            table, is_truncated = await stack.reader.analysis.failed_traces(
                spans, limit, timeout_s
            )
            return len(table), is_truncated

        assert await failed(3) == (3, True)
        assert (await failed(100, timeout_s=-1))[1]
        assert await failed(100) == (52, False)
        assert await failed(20) == (20, True)

    with_stack(scenario)


def test_overview_does_not_store_an_investigation_that_timed_out(
    with_stack, monkeypatch
):
    async def scenario(stack):
        errors = ErrorTriage(stack.reader, stack.evaluator)
        with monkeypatch.context() as patch:
            patch.setattr(analysis, "DEFAULT_TIMEOUT_S", -1)
            await OverviewAnalysis(stack.reader, stack.evaluator, errors).analyse()
        [finding] = (await stack.views())[1]["findings"]
        assert finding["subject"] == "tenant = globex"

    with_stack(scenario)


def test_overview_reserves_memory_like_a_request(with_stack, monkeypatch):
    load, reserved = SqlAnalysis.traces, []

    async def record_load(analysis, trace_ids):
        traces = await load(analysis, trace_ids)
        reserved.append(MEMORY.results.reserved_bytes)
        return traces

    async def scenario(stack):
        errors = ErrorTriage(stack.reader, stack.evaluator)
        await OverviewAnalysis(stack.reader, stack.evaluator, errors).analyse()

    monkeypatch.setattr(SqlAnalysis, "traces", record_load)
    before_bytes = MEMORY.results.reserved_bytes

    with_stack(scenario)

    assert min(reserved) > before_bytes == MEMORY.results.reserved_bytes


def test_deletion_removes_all_results_and_those_under_way(with_stack):
    async def scenario(stack):
        await stack.views()
        under_way = await stack.evaluator.stored.open()
        deletion = Deletion(KeySet([trace_id(40)]))
        await stack.store.eraser.locate(deletion)
        await stack.store.eraser.erase(deletion)
        assert stack.stored_rows()
        await stack.evaluator.erase_deleted()
        under_way.save({"late": Result("globex", range(_FIRST_MINUTE + 60))})
        assert stack.stored_rows() == 0

    with_stack(scenario)


def test_deletion_rebuilds_a_database_whose_results_are_damaged(with_stack, tmp_path):
    async def locate(stack):
        await stack.views()
        return stack.evaluator.database.rows(
            "select rootpage, page_size from sqlite_master, pragma_page_size"
            " where name = 'results'"
        )

    async def delete(stack):
        stack.evaluator.is_deleting = lambda: True
        await stack.evaluator.erase_deleted()
        assert stack.stored_rows() == 0

    [(page, page_bytes)] = with_stack(locate)
    with (tmp_path / INCIDENTS_FILE).open("r+b") as file:
        file.seek((page - 1) * page_bytes)
        file.write(b"\xff" * page_bytes)
    with_stack(delete, is_new=False)


def test_results_expire_with_their_spans_and_beyond_the_size_limit(
    with_stack, monkeypatch
):
    async def scenario(stack):
        table, keys = stack.evaluator.stored, range(_FIRST_MINUTE, _FIRST_MINUTE + 4)
        results = await table.open()
        results.save({key: Result("text", range(key, key + 1)) for key in keys})
        counts = dict(await stack.reader.samples.minute_counts())
        assert not table.expire(counts | {keys[0]: 99})
        assert table.expire(counts | {keys[3]: 5})
        assert set(results.load(keys, str)) == set(keys[:3])
        monkeypatch.setattr(result_table, "MAX_STORED_BYTES", 250)
        table.expire(counts)
        assert set(results.load(keys, str)) == set(keys[1:3])

    with_stack(scenario)


def test_evaluator_removes_expired_results_from_the_files(with_stack, tmp_path):
    def contents():
        return b"".join(map(Path.read_bytes, tmp_path.glob(f"{INCIDENTS_FILE}*")))

    async def scenario(stack):
        row = "name", _FIRST_MINUTE - 9, _FIRST_MINUTE - 8, 1, b"expired text"
        stack.evaluator.database.write("insert into results values (?,?,?,?,?)", [row])
        assert b"expired text" in contents()
        await stack.evaluator.catch_up()
        assert stack.stored_rows() == 0
        assert b"expired text" not in contents()

    with_stack(scenario)


def test_views_survive_damaged_results_and_a_closed_database(with_stack, monkeypatch):
    monkeypatch.setattr(findings, "SAMPLED_TRACES", 20)

    async def scenario(stack):
        expected = await stack.views()
        stack.evaluator.database.rows("update results set content = x'00'")
        assert await stack.views() == expected
        stack.evaluator.close()
        assert await stack.views() == expected

    with_stack(scenario)
