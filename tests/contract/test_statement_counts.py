"""The ranking of statements equals a count of the spans, on every backend."""

from collections import Counter
from contextlib import closing

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.deletion import deletion_of, files_with, run_deletion
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.analyses import Analyses
from zerostate.stack.api.native.statements import queries_route
from zerostate.stack.derived import counters, counting
from zerostate.stack.derived.data import DerivedData
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.sources import Sources
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.otlp import SpanKind
from zerostate.stack.statements import stored as statements
from zerostate.stack.store.capabilities import window_sample
from zerostate.stack.store.queries.backend import TooManySpansError
from zerostate.stack.store.queries.span_samples import SqlSamples
from zerostate.stack.triage.store import TriageStore
from zerostate.testing.clocks import FakeClock
from zerostate.trace_analysis.incidents.measure import statement_counts
from zerostate.trace_analysis.incidents.shared.isolation import Problems

DAY_S = 86_400
BOOKS = "SELECT title FROM books WHERE id = ?"
SECRET = "SELECT a FROM secret_table"
LINE = {"code.filepath": "shop/views.py", "code.lineno": 7, "code.function": "index"}


def call(recording, parent, at_s, text, time_s=0.01, *, facts=(), **fields):
    facts = {"db.system": "postgresql", "db.statement": text, **dict(facts)}
    fields |= {"parent": parent, "kind": SpanKind.CLIENT, "facts": facts}
    return recording.add("web SELECT", at_s, time_s, **fields)


def analyses_of(store, database=None):
    reader = store.reader
    sources = Sources(
        samples=reader.samples, analysis=reader.analysis, triage=TriageStore(None)
    )
    clock = FakeClock(T0_NS + DAY_S * 10**9)
    return Analyses(reader, DerivedData(sources, clock, database))


async def ranked(analyses, first_s=0, end_s=DAY_S, **params):
    params |= {"start": T0_NS + first_s * 10**9, "end": T0_NS + end_s * 10**9}
    app = Starlette(routes=[queries_route(analyses.statements)])
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as http:
        return (await http.get("http://stack/api/zs/queries", params=params)).json()


async def too_many_spans(*_):
    raise TooManySpansError("too many spans")


def calls_of(body):
    return {each["statement"]: each["calls"] for each in body["queries"]}


def test_statements_are_ranked_with_endpoints_and_lines(with_store):
    recording = Recording({"deployment.environment.name": "prod"})
    page, other = recording.add("web GET /", 59, 3), recording.add("web POST /", 70, 9)
    for number in range(3):
        call(
            recording,
            page,
            59 + number,
            BOOKS.replace("?", str(number)),
            0.5,
            facts=LINE,
        )
    orm = call(recording, other, 70, BOOKS, 1)
    slowest = call(recording, orm, 70, BOOKS, 0.9, error="timeout")
    long = "SELECT a FROM b WHERE " + "c = d AND " * 600
    inserts = [
        f"INSERT INTO b VALUES (1, 'it''s'){', (-2, NULL)' * n}" for n in range(3)
    ]
    for text in (f"{long}e", f"{long}f", 'SAVEPOINT "s1"', 'SAVEPOINT "s2"', *inserts):
        call(recording, other, 72, text)
    call(recording, other, 73, "BLPOP jobs", 5, facts={"db.system": "redis"})

    async def scenario(store):
        await store.write(recording.batch())
        analyses = analyses_of(store)
        with closing(analyses.data):
            filters = {
                "service": "web",
                "environment": "prod",
                "database": "postgresql",
            }
            for name in filters:
                assert calls_of(await ranked(analyses, **{name: "other"})) == {}
            # The ten minutes before the first call are not part of the trend.
            return await ranked(analyses, -600, 180, **filters)

    body = with_store(scenario)

    assert list(calls_of(body).values()) == [4, 3, 2, 1, 1]
    assert len({each["fingerprint"] for each in body["queries"]}) == 5
    top = body["queries"][0]
    assert (top["statement"], top["errors"], top["callsPerRequest"]) == (BOOKS, 1, 2)
    assert top["trend"] == [500_000_000, 1_900_000_000, 0]
    assert top["locations"] == [{"location": "shop/views.py:7 in index", "calls": 3}]
    endpoints = [(e["operation"], e["callsPerRequest"]) for e in top["endpoints"]]
    assert endpoints == [("GET /", 3), ("POST /", 1)]
    assert top["traceId"] + top["spanId"] == (slowest.trace_id + slowest.span_id).hex()


@pytest.mark.parametrize(("max_pending", "requests"), [(1_000, 1), (1, 2)])
def test_calls_of_a_huge_trace_are_counted(
    with_store, monkeypatch, max_pending, requests
):
    monkeypatch.setattr(window_sample, "STEP_SPANS", 20)
    monkeypatch.setattr(counting, "_MAX_PENDING_SPANS", max_pending)
    recording = Recording()
    export = recording.add("web GET /export", 49, 22)
    for number in range(40):
        at_s = 50 + number / 2
        call(recording, call(recording, export, at_s, BOOKS), at_s, BOOKS)
    call(recording, recording.add("web GET /", 55, 1), 55, SECRET)

    async def scenario(store):
        await store.write(recording.batch())
        analyses = analyses_of(store)
        with closing(analyses.data):
            return await ranked(analyses)

    body = with_store(scenario)

    assert (calls_of(body), body["estimated"]) == ({BOOKS: 40, SECRET: 1}, False)
    [endpoint] = body["queries"][0]["endpoints"]
    assert endpoint["operation"] == "GET /export"
    assert endpoint["callsPerRequest"] == 40 / requests


def test_counters_follow_late_spans_and_deletions(with_store, tmp_path, monkeypatch):
    recording, written = Recording(), []
    (directory := tmp_path / "derived").mkdir()

    async def write(store, text, *times_s):
        for at_s in times_s:
            call(recording, recording.add("web GET /", at_s, 0.1), at_s, text)
            await store.write(recording.batch(at_s, at_s + 1))
            written.append((at_s, text))

    async def check(analyses):
        for first_s, end_s in ((0, DAY_S), (60, 9060)):
            body = await ranked(analyses, first_s, end_s)
            assert calls_of(body) == Counter(
                t for at, t in written if first_s <= at < end_s
            )
            assert (body["complete"], body["estimated"]) == (True, False)

    async def check_each_stage(store, analyses):
        await check(analyses)
        await analyses.evaluator.advance()
        with monkeypatch.context() as patch:
            # The summariser's pass suffices, also after a restart.
            patch.delattr(SpanReader, "read")
            patch.delattr(SpanReader, "count")
            await check(analyses)
            await analyses.statements.advance()
            await check(analyses)
            await check(analyses_of(store, analyses.data.database))

    async def scenario(store):
        database = Database(directory / "incidents.db")
        analyses = analyses_of(store, database)
        with closing(analyses.data):
            await write(store, BOOKS, 5, 65, 9001, 9045, 9900, 30_000)
            await check_each_stage(store, analyses)
            await write(store, SECRET, 9050, 30_055)
            await check_each_stage(store, analyses)
            assert files_with(directory, "secret_table")

            deletion = await deletion_of(store, f'{{ span.db.statement = "{SECRET}" }}')
            await run_deletion(store, tmp_path, deletion)
            await analyses.erase_deleted(erases_history=False)
            del written[-2:]
            assert not files_with(directory, "secret_table")
            await check_each_stage(store, analyses)

    with_store(scenario)


def test_summed_slot_stays_exact(with_store, tmp_path, monkeypatch):
    monkeypatch.setattr(statements, "_MIN_SUMMED_ROWS", 0)
    recording, written = Recording(), []
    start_s = -(T0_NS // 10**9) % 600

    async def write(store, text, *minutes):
        for at_s in (start_s + each * 60 + 5 for each in minutes):
            call(recording, recording.add("web GET /", at_s, 0.1), at_s, text)
            await store.write(recording.batch(at_s, at_s + 1))
            written.append((at_s, text))

    async def check(analyses):
        for first_s in (0, start_s + 120):
            body = await ranked(analyses, first_s)
            assert calls_of(body) == Counter(t for at, t in written if at >= first_s)
        body = await ranked(analyses, start_s, start_s + 600)
        trend = body["queries"][0]["trend"]
        assert [minute for minute, ns in enumerate(trend, 1) if ns] == [1, 4, 8]

    async def check_each_stage(store, analyses):
        await check(analyses)
        await analyses.evaluator.advance()
        await analyses.statements.advance()
        await check(analyses)
        await check(analyses_of(store, analyses.data.database))
        await analyses.statements.advance()
        await check(analyses)
        with monkeypatch.context() as patch:
            patch.delattr(SpanReader, "read")
            patch.delattr(SpanReader, "count")
            day = range(T0_NS // (60 * 10**9), (T0_NS // 10**9 + DAY_S) // 60)
            counts, _ = await analyses.statements.counts(day, 10, waits=True)
        assert len(counts.rows) == len({text for _, text in written})

    async def scenario(store):
        analyses = analyses_of(store)
        with closing(analyses.data):
            await write(store, BOOKS, 1, 4, 8)
            await check_each_stage(store, analyses)
            await write(store, SECRET, 6)
            await check_each_stage(store, analyses)
            deletion = await deletion_of(store, f'{{ span.db.statement = "{SECRET}" }}')
            await run_deletion(store, tmp_path, deletion)
            await analyses.scheduler.erase_deleted()
            written.pop()
            await check_each_stage(store, analyses)

    with_store(scenario)


def test_extended_minute_counts_each_call_once(with_store):
    recording, minute = Recording(), T0_NS // (60 * 10**9)
    for at_s in range(60):
        recording.query("web GET /", at_s)

    async def scenario(store):
        reader = SpanReader(store.reader.samples, Problems(), extends=True)
        for first_s, end_s in ((0, 35), (35, 60)):
            await store.write(recording.batch(first_s, end_s))
            reader.outdate(minute, minute * 60 + first_s)
            reading = await reader.read([minute], {})
        return reading.counts.statements.summed(0, stored_spans=120)

    counts = with_store(scenario)

    assert counts.rows[["calls", "requests"]].tolist() == [(60, 60)]
    assert not counts.inexact_s


@pytest.mark.parametrize(
    ("weight", "limits", "expected"),
    [
        (4, [], (8, True, True)),
        (
            1,
            [
                (window_sample, "STEP_SPANS", 2),
                (SqlSamples, "of_range", too_many_spans),
            ],
            (0, True, True),
        ),
        (1, [(statement_counts, "MAX_ROWS", 1)], (1, True, True)),
        (
            1,
            [(counters, "_MAX_AWAITED_SPANS", 0)],
            (0, False, False),
        ),
    ],
    ids=["sampled", "huge trace", "many statements", "backlog"],
)
def test_inexact_counts_are_marked(with_store, monkeypatch, weight, limits, expected):
    for limit in limits:
        monkeypatch.setattr(*limit)
    recording = Recording()
    request = recording.add("web GET /", 1, weight=weight)
    for text in (BOOKS, SECRET):
        call(recording, request, 1, text)

    async def scenario(store):
        await store.write(recording.batch())
        analyses = analyses_of(store)
        with closing(analyses.data):
            return await ranked(analyses)

    body = with_store(scenario)

    assert (
        sum(calls_of(body).values()),
        body["estimated"],
        body["complete"],
    ) == expected


def test_words_select_statements_before_the_limit(with_store, monkeypatch):
    monkeypatch.setattr("zerostate.stack.api.native.statements.MAX_QUERIES", 1)
    recording = Recording()
    page = recording.add("web GET /", 59, 3)
    call(recording, page, 59, BOOKS, 2)
    call(recording, page, 61, SECRET, 1)

    async def scenario(store):
        await store.write(recording.batch())
        analyses = analyses_of(store)

        found = await ranked(analyses, words="SECRET_table postgresql")

        assert [each["statement"] for each in found["queries"]] == [SECRET]
        assert (found["queryCount"], found["totalNano"]) == (1, 3 * 10**9)
        assert not (await ranked(analyses, words="books mysql"))["queries"]

    with_store(scenario)
