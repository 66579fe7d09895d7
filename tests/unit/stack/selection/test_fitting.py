"""Diagnoses in the background stay within the memory limit of a request."""

import asyncio
from dataclasses import replace
from math import inf
from types import SimpleNamespace

import pytest

from kit.stack.incidents import watched
from kit.stack.logs import log_request, text_record
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.comparison.log_changes import Periods, Scope, log_changes
from zerostate.stack.derived.request_counts import View
from zerostate.stack.error_groups.groups import error_groups
from zerostate.stack.error_groups.search import FailureSearch
from zerostate.stack.findings.ranking import FindingRanker
from zerostate.stack.incidents.error_logs import summarise_errors
from zerostate.stack.otlp.log_model import SEVERITY_NUMBERS
from zerostate.stack.selection import fitting
from zerostate.stack.selection.fitting import sample_traces
from zerostate.stack.selection.window import Window
from zerostate.stack.store import LogQuery
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.context.omissions import collect_omissions
from zerostate.stack.store.context.result_memory import ResultMemory, reserved_bytes
from zerostate.stack.store.queries import outlines
from zerostate.stack.store.queries.analysis import SqlAnalysis

_PROMPT = "word " * 20_000
_SHARE_BYTES = int(3.5 * len(_PROMPT))


@pytest.fixture(autouse=True)
def limit_of_three_prompts(monkeypatch):
    monkeypatch.setattr(fitting, "_TRACES_BYTES", _SHARE_BYTES)
    monkeypatch.setattr(fitting, "_PAGE_BYTES", _SHARE_BYTES)


def _chats(count):
    return (
        span(n, 1, f"chat {n}", attributes=(("prompt", f"{n}{_PROMPT}"),), error=True)
        for n in range(1, count + 1)
    )


def _run(scenario, *spans):
    async def run():
        async with watched(batch(of_service("api", *spans))) as stack:
            await stack.store._spans.flush()
            stack.clock.now_s = 100
            return await scenario(stack)

    return asyncio.run(run())


async def _errors(stack):
    errors = stack.analyses.errors
    assert await errors.history.catch_up(inf)
    window = await Window.load(stack.store.reader, (T0_NS, T0_NS + MINUTE_NS))
    return error_groups(await errors.search.search(window), window).body


def test_sample_has_the_first_traces_that_fit():
    ids = [trace_id(number) for number in range(1, 9)]

    traces = _run(lambda s: sample_traces(s.store.reader.analysis, ids), *_chats(8))

    assert [each.trace_id for each in traces] == ids[:3]


@pytest.mark.parametrize(("count", "causes"), [(3, []), (4, ["large traces"])])
def test_only_a_reduced_sample_is_marked(count, causes):
    ids = [trace_id(number) for number in range(1, 9)]

    with collect_omissions() as omissions:
        _run(lambda s: sample_traces(s.store.reader.analysis, ids), *_chats(count))

    assert list(omissions) == causes


@pytest.mark.parametrize(
    ("count", "limit", "causes"), [(3, 8, []), (8, 2, []), (8, 8, ["large logs"])]
)
def test_only_reduced_records_are_marked(count, limit, causes):
    records = (text_record(f"{n} {_PROMPT}", T0_NS + n) for n in range(count))

    async def scenario(stack):
        await stack.store.logs.write_protobuf(log_request(*records))
        await fitting.fitting_records(stack.store.logs, LogQuery(limit=limit))

    with collect_omissions() as omissions:
        _run(scenario, span(1, 1))

    assert list(omissions) == causes


def _oversized(number):
    return (
        span(number, n, "row", attributes=(("prompt", f"{n}{_PROMPT}"),), error=True)
        for n in range(1, 8)
    )


def test_sample_omits_only_the_trace_that_does_not_fit():
    ids = [trace_id(number) for number in range(1, 30)]
    small = (span(number, 1) for number in range(2, 30))

    traces = _run(
        lambda s: sample_traces(s.store.reader.analysis, ids), *_oversized(1), *small
    )

    assert [each.trace_id for each in traces] == ids[1:]


def test_findings_omit_only_the_trace_that_does_not_fit():
    async def scenario(stack):
        window = await Window.load(stack.store.reader, (T0_NS, T0_NS + MINUTE_NS))
        figures = await stack.analyses.requests.figures(
            window.query, View.ENDPOINT, waits=True
        )
        return await FindingRanker(stack.store.reader, stack.clock).findings(
            window, figures.served
        )

    with collect_omissions() as omissions:
        body = _run(scenario, *_oversized(1), *(span(n, 1) for n in range(2, 30)))

    assert (body["analysedTraces"], list(omissions)) == (28, ["large traces"])


def test_request_diagnoses_more_errors_than_fit_at_once():
    async def scenario(stack):
        reader = stack.store.reader
        window = await Window.load(reader, (T0_NS, T0_NS + MINUTE_NS))
        with ResultMemory(2 * _SHARE_BYTES).request():
            return await FailureSearch(reader, None).search(window)

    chats = (
        replace(each, name=name)
        for each, name in zip(_chats(12), "abcdefghijkl", strict=True)
    )

    assert len(_run(scenario, *chats).causes) == 12


def test_errors_of_traces_that_do_not_fit_are_still_counted(monkeypatch):
    load, counts = SqlAnalysis.traces, []

    async def traces(self, trace_ids):
        loaded = await load(self, trace_ids)
        counts.append(len(loaded))
        return loaded

    monkeypatch.setattr(SqlAnalysis, "traces", traces)

    with collect_omissions() as omissions:
        body = _run(_errors, *_chats(8))

    assert not omissions
    assert sum(each["count"] for each in body["groups"]) == 8
    assert 0 < max(counts) <= 3


def test_trace_with_too_many_spans_hides_no_other_error(monkeypatch):
    monkeypatch.setattr(outlines, "MAX_OUTLINES", 5)

    body = _run(_errors, span(1, 1, "GET /", error=True), *_oversized(9))

    assert [each["count"] for each in body["groups"]] == [1]


def test_logged_errors_that_do_not_fit_are_read_in_pages():
    minute = T0_NS // MINUTE_NS
    records = (
        text_record(
            f"{n} {_PROMPT}",
            (minute + n % 2) * MINUTE_NS + n,
            severity_number=SEVERITY_NUMBERS["ERROR"],
        )
        for n in range(8)
    )

    async def scenario(stack):
        logs = stack.store.logs
        await logs.write_protobuf(log_request(*records))
        page = await fitting.fitting_page(logs, LogQuery(limit=8))
        assert (len(page.logs), page.after is not None) == (2, True)
        counts = {minute: 4, minute + 1: 4}
        return await summarise_errors(logs, list(counts), counts)

    summaries = _run(scenario, span(1, 1))

    assert [each.cells["count"].sum() for each in summaries.values()] == [4, 4]


@pytest.mark.parametrize("large_count", [4, 20])
def test_pages_end_at_the_limit_of_the_query_and_leave_nothing_reserved(large_count):
    records = (
        text_record(f"{n} {_PROMPT if n < large_count else ''}", T0_NS + n)
        for n in range(20)
    )

    async def scenario(stack):
        logs = stack.store.logs
        await logs.write_protobuf(log_request(*records))
        query = LogQuery(limit=9, oldest_first=True)
        with ResultMemory(2 * _SHARE_BYTES).request():
            pages = [page async for page in fitting.fitting_pages(logs, query)]
            return pages, reserved_bytes()

    pages, held_bytes = _run(scenario, span(1, 1))

    times_ns = [log.record.time_ns - T0_NS for page in pages for log in page.logs]
    assert (times_ns, held_bytes) == (list(range(9)), 0)
    assert len(pages[0].logs) <= 3


@pytest.mark.parametrize(("large_count", "max_reads"), [(32, 2 * 32), (4, 14)])
def test_pages_keep_a_size_that_fits_and_grow_again(large_count, max_reads):
    records = (
        text_record(f"{n} {_PROMPT if n < large_count else ''}", T0_NS + n)
        for n in range(40)
    )
    limits = []

    async def scenario(stack):
        await stack.store.logs.write_protobuf(log_request(*records))

        async def find(query):
            limits.append(query.limit)
            return await stack.store.logs.find(query)

        query = LogQuery(limit=64, oldest_first=True)
        pages = fitting.fitting_pages(SimpleNamespace(find=find), query)
        return sum([len(page.logs) async for page in pages])

    assert _run(scenario, span(1, 1)) == 40
    assert len(limits) <= max_reads


def test_request_reads_both_periods_of_both_severities():
    records = (
        text_record(
            f"{'new' if n >= 8 else 'old'} {_PROMPT}",
            T0_NS + n * 10**9,
            severity_number=SEVERITY_NUMBERS["ERROR"],
        )
        for n in range(16)
    )
    middle_ns = T0_NS + 8 * 10**9
    periods = Periods((T0_NS, middle_ns), (middle_ns, T0_NS + 16 * 10**9))

    async def scenario(stack):
        logs = stack.store.logs
        await logs.write_protobuf(log_request(*records))
        scope = Scope("api", LogQuery(), lambda _log: True)
        with ResultMemory(2 * _SHARE_BYTES).request():
            return (await log_changes(logs, scope, periods))[1], reserved_bytes()

    assert _run(scenario, span(1, 1)) == (True, 0)
