"""The findings of a large store come from stored tallies, which follow the spans."""

import asyncio
import math
import random
from statistics import NormalDist

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.incidents import erase, expire, stored, watched
from kit.stack.spans import T0_NS, batch, of_service, span, trace_id
from zerostate.stack.api.routes import query_routes
from zerostate.stack.derived import data, follower
from zerostate.stack.derived.span_reader import SpanReader
from zerostate.stack.findings import ranking, sampling
from zerostate.stack.otlp import SpanKind
from zerostate.stack.store.queries.analysis import SqlAnalysis

_END_S = 6 * 3_600


@pytest.fixture(autouse=True)
def _small_limits(monkeypatch):
    monkeypatch.setattr(follower, "MAX_DIRECT_SPANS", 50)
    monkeypatch.setattr(sampling, "SPANS_PER_TRACE", 1)
    monkeypatch.setattr(ranking, "RECENT_TRACES", 1)


def _requests(times_s, table="", service="web", **attributes):
    """Return a request for each time, which is also its id. With a table, its query is slow."""
    query = ("db.system", "mysql"), ("db.statement", f"SELECT a FROM {table or 'fast'}")
    spans = []
    for at in times_s:
        times = {"start_ms": at * 1_000, "duration_ms": 900 if table else 5}
        own = tuple(attributes.items())
        spans += [
            span(at, 1, "GET /", kind=SpanKind.SERVER, attributes=own, **times),
            span(
                at,
                2,
                "SELECT",
                parent=1,
                kind=SpanKind.CLIENT,
                attributes=query,
                **times,
            ),
        ]
    return batch(of_service(service, *spans))


async def _evaluate(stack):
    scheduler = stack.analyses.scheduler
    await scheduler.advance()
    while scheduler._has_backlog:
        await scheduler.advance()


async def _body(stack, first_s=0, end_s=_END_S, **params):
    routes = query_routes(stack.store.reader, stack.clock, analyses=stack.analyses)
    params |= {"start": T0_NS + first_s * 10**9, "end": T0_NS + end_s * 10**9}
    transport = httpx.ASGITransport(Starlette(routes=routes))
    async with httpx.AsyncClient(transport=transport, base_url="http://s") as client:
        return (await client.get("/api/zs/findings", params=params)).json()


async def _counts(stack, *times_s, **params):
    return {
        each["subject"].split()[-1]: each["count"]
        for each in (await _body(stack, *times_s, **params))["findings"]
        if each["kind"] == "slow_query"
    }


def _run(scenario, *batches):
    async def run():
        async with watched(_requests(range(100, _END_S, 200)), *batches) as stack:
            stack.clock.now_s = _END_S + 600
            await _evaluate(stack)
            await scenario(stack)

    asyncio.run(run())


def test_any_range_and_service_needs_no_scan_after_a_restart(monkeypatch):
    async def scenario(stack):
        stack.restart()
        monkeypatch.delattr(SpanReader, "_read")
        monkeypatch.delattr(SqlAnalysis, "sampled_traces")
        await _evaluate(stack)
        assert await _counts(stack) == {"carts": 3, "mails": 1}
        assert await _counts(stack, 1_020, 14_940) == {"carts": 1, "mails": 1}
        assert await _counts(stack, service="mail") == {"mails": 1}
        assert not stack.listing.evaluator.results.problems

    _run(
        scenario,
        _requests([1_001, 9_001, 14_951], "carts"),
        _requests([9_002], "mails", "mail"),
    )


def test_sample_is_weighted_by_the_traffic_of_its_minute(monkeypatch):
    monkeypatch.setattr(sampling, "_MAX_TRACES", 10)

    async def scenario(stack):
        # Without weights, about half of all requests would seem to be slow.
        assert (await _counts(stack))["carts"] == pytest.approx(594, rel=0.1)

    _run(scenario, _requests([at for at in range(600, 1_200) if at % 100], "carts"))


def _repeated_query(name="GET /rare", kind=SpanKind.SERVER):
    query = (("db.statement", "SELECT a FROM t WHERE id = ?"),)
    fields = {
        "parent": 1,
        "kind": SpanKind.CLIENT,
        "attributes": query,
        "duration_ms": 9,
    }
    spans = [span(9_001, 1, name, kind=kind, start_ms=9_001_000, duration_ms=300)]
    spans += [
        span(9_001, n, start_ms=9_001_000 + n * 10, **fields) for n in range(2, 22)
    ]
    return batch(of_service("web", *spans))


@pytest.mark.parametrize(
    ("name", "kind"),
    [
        ("GET /rare", SpanKind.SERVER),
        ("GET /", SpanKind.SERVER),
        ("job", SpanKind.INTERNAL),
    ],
)
def test_long_range_has_the_rare_finding_of_its_part(monkeypatch, name, kind):
    monkeypatch.setattr(sampling, "_MAX_TRACES", 0.1)

    async def scenario(stack):
        assert b"n_plus_one" not in stored(stack)
        for times_s in ((9_000, 9_060), (0, _END_S)):
            body = await _body(stack, *times_s)
            assert [each["kind"] for each in body["findings"]] == ["n_plus_one_query"]

    _run(scenario, _repeated_query(name, kind))


def test_preview_reads_no_trace_of_an_evaluated_minute(monkeypatch):
    monkeypatch.setattr(sampling, "_MAX_TRACES", 0.1)

    async def scenario(stack):
        with monkeypatch.context() as patch:
            patch.delattr(SqlAnalysis, "traces")
            body = await _body(stack, wait="false", preview="true")
        assert (body["preview"], body["findings"]) == (True, [])
        body = await _body(stack, wait="false")
        assert (body["preview"], len(body["findings"])) == (False, 1)

    _run(scenario, _repeated_query())


def test_busy_stack_reads_traces_only_for_a_request_that_waits(monkeypatch):
    monkeypatch.setattr(sampling, "_MAX_TRACES", 0.1)
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", 1)

    async def scenario(stack):
        await stack.store.write(_requests([_END_S + 590]))
        await _evaluate(stack)
        times_s = 0, _END_S + 600
        with monkeypatch.context() as patch:
            patch.delattr(SqlAnalysis, "traces")
            body = await _body(stack, *times_s, wait="false", preview="true")
            assert (body["preview"], body["findings"]) == (False, [])
            assert (await _body(stack, *times_s, wait="false"))["findings"] == []
        assert len((await _body(stack, *times_s))["findings"]) == 1

    _run(scenario, _repeated_query())


@pytest.mark.parametrize(
    ("max_traces", "end_s", "wait", "expected"),
    [
        (0.1, _END_S + 600, "false", {"operations": 2, "end_s": 21_540}),
        (0.1, _END_S + 600, "true", {}),
        (40, 9_060, "false", {}),
    ],
)
def test_busy_stack_states_what_its_stored_sample_lacks(
    monkeypatch, max_traces, end_s, wait, expected
):
    monkeypatch.setattr(sampling, "_MAX_TRACES", max_traces)
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", 1)

    async def scenario(stack):
        await stack.store.write(_requests([_END_S + 590]))
        await _evaluate(stack)
        body = await _body(stack, 0, end_s, wait=wait)
        assert body.get("undersampledOperations") == expected.get("operations")
        end_ns = expected and str(T0_NS + expected["end_s"] * 10**9)
        assert body.get("sampleEndUnixNano", {}) == end_ns

    inner = span(9_001, 30, "render", parent=1, start_ms=9_001_000)
    other = span(9_002, 1, "GET /other", start_ms=9_002_000, kind=SpanKind.SERVER)
    _run(scenario, _repeated_query(), batch(of_service("web", inner, other)))


def test_late_trace_reaches_a_merged_tally_across_a_restart():
    async def scenario(stack):
        await stack.store.write(_requests([9_001], "carts"))
        await stack.body()
        stack.restart()
        await _evaluate(stack)
        assert await _counts(stack) == {"carts": 1}

    _run(scenario)


def test_backlog_is_sampled_on_request():
    async def scenario(stack):
        await stack.store.write(_requests(range(1, 31), "carts"))
        assert await _counts(stack) == {"carts": 30}

    _run(scenario)


@pytest.mark.parametrize("remove", [erase, expire])
def test_removed_trace_leaves_no_text_after_a_deletion(remove):
    async def scenario(stack):
        assert b"alice" in stored(stack)
        await remove(stack, [trace_id(9_001)])
        await stack.analyses.erase_deleted(erases_history=False)
        assert b"alice" not in stored(stack)
        await _evaluate(stack)
        assert await _counts(stack) == {"carts": 1}

    _run(scenario, _requests([9_001], "alice"), _requests([9_002], "carts"))


@pytest.mark.usefixtures("_without_slowest_traces")
def test_preview_omits_only_the_operations_that_need_an_investigation():
    async def scenario(stack):
        bodies = [
            await _body(stack, wait="false", preview=e) for e in ("true", "false")
        ]
        kinds = [(e["preview"], {f["kind"] for f in e["findings"]}) for e in bodies]
        assert kinds == [
            (True, {"slow_query"}),
            (False, {"slow_query", "slow_attribute"}),
        ]

    _run(scenario, _requests(range(1, _END_S, 600), "carts", tenant="b"))


@pytest.fixture
def _without_slowest_traces(monkeypatch):
    """Leave an omitted investigation as the only reason for a preview."""
    monkeypatch.setattr(ranking, "MAX_SLOWEST_TRACES", 0)


@pytest.mark.usefixtures("_without_slowest_traces")
@pytest.mark.parametrize("factor", [1, 10])
def test_long_tails_of_many_operations_need_no_investigation(factor):
    generator = random.Random(1)
    spans = []
    for number in range(2_000):
        is_affected = number % 200 == 0
        duration_ms = (
            40 * generator.lognormvariate(0, 0.7) * (factor if is_affected else 1)
        )
        fields = {"kind": SpanKind.SERVER, "duration_ms": round(duration_ms)}
        spans.append(span(10**6 + number, 1, f"GET /p{number % 40}", **fields))

    async def scenario(stack):
        body = await _body(stack, wait="false", preview="true")
        assert body["preview"] == (factor > 1)

    _run(scenario, batch(of_service("shop", *spans)))


def test_short_range_uses_the_stored_tallies(monkeypatch):
    async def scenario(stack):
        monkeypatch.delattr(SqlAnalysis, "sampled_traces")
        monkeypatch.delattr(SqlAnalysis, "newest_traces")
        assert await _counts(stack, 9_000, 9_060) == {"carts": 1}

    _run(scenario, _requests([9_001], "carts"))


def test_findings_are_incomplete_until_an_import_is_analysed():
    async def scenario(stack):
        await stack.store.write(_requests([9_001], "carts"))
        assert not (await _body(stack, wait="false"))["complete"]
        assert (await _body(stack, 0, 6_000, wait="false"))["complete"]
        await _evaluate(stack)
        assert (await _body(stack, wait="false"))["complete"]

    _run(scenario)


@pytest.mark.usefixtures("_without_slowest_traces")
def test_long_tail_of_a_single_operation_needs_no_investigation():
    logarithms = NormalDist(math.log(40), 0.8)
    spans = []
    for rank in range(1, 50):
        duration_ms = round(math.exp(logarithms.inv_cdf(rank / 50)))
        spans.append(
            span(10**6 + rank, 1, kind=SpanKind.SERVER, duration_ms=duration_ms)
        )

    async def scenario(stack):
        assert not (await _body(stack, wait="false", preview="true"))["preview"]

    _run(scenario, batch(of_service("shop", *spans)))


def test_busy_stack_reads_the_newest_traces_of_a_range_without_a_tally(monkeypatch):
    monkeypatch.setattr(ranking, "SAMPLED_TRACES", 1)
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", 1)

    async def run():
        async with watched(_requests(range(1, 21)), _requests([21], "carts")) as stack:
            stack.clock.now_s = 30
            await _evaluate(stack)
            assert stack.analyses.data.is_busy()
            return await _counts(stack, 0, 30, wait="false")

    assert list(asyncio.run(run())) == ["carts"]
