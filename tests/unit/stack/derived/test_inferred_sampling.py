"""The views estimate the traffic of a service whose spans do not record their sampling."""

import asyncio
import random
from math import inf

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.head_samplers import python
from kit.stack.incidents import watched
from kit.stack.recording import JOBS, Recording
from kit.stack.spans import T0_NS
from zerostate.stack.api.routes import query_routes
from zerostate.stack.otlp import SpanKind


def add_traffic(recording, name, times_s, ratio, failing_s=(), **fields):
    """Record the requests that a sampler keeps, and return their times."""
    rng = random.Random(f"{name} {times_s}")
    kept_s = []
    for at_s in times_s:
        if python(trace_id := rng.getrandbits(128), ratio):
            error = "deadlock" if at_s in failing_s else None
            recording.query(name, at_s, error=error, trace=trace_id, **fields)
            kept_s.append(at_s)
    return kept_s


async def get(stack, view, first_s=0, end_s=1_200, **params):
    assert await stack.analyses.evaluator.catch_up(inf)
    await stack.analyses.scheduler.advance()
    routes = query_routes(stack.store.reader, stack.clock, analyses=stack.analyses)
    transport = httpx.ASGITransport(Starlette(routes=routes))
    times = {"start": T0_NS + first_s * 10**9, "end": T0_NS + end_s * 10**9}
    async with httpx.AsyncClient(transport=transport) as http:
        response = await http.get(f"http://stack/api/zs/{view}", params=times | params)
    return response.raise_for_status().json()


def figures(row):
    return row["calls"], row["errors"], row.get("estimated", False)


def test_all_views_weight_only_the_service_that_samples():
    recording = Recording()
    failing_s = range(600, 780)
    kept_s = add_traffic(recording, "web GET /", range(1_200), 0.25, failing_s)
    add_traffic(recording, "admin GET /", range(0, 1_200, 10), 1)
    calls, errors = 4 * len(kept_s), 4 * sum(each in failing_s for each in kept_s)

    async def run():
        async with watched(recording.batch()) as stack:
            [incident] = await stack.incidents(1_230)
            views = "service-graph", "endpoints", "errors", "queries", "gaps"
            return incident, *[await get(stack, each) for each in views]

    incident, graph, endpoints, groups, queries, gaps = asyncio.run(run())

    assert (incident["failedRequests"], incident["estimated"]) == (errors, True)
    for rows in graph["services"], graph["calls"], endpoints["operations"]:
        assert list(map(figures, rows)) == [(120, 0, False), (calls, errors, True)]
    [group] = groups["groups"]
    assert (group["count"], group["precision"]) == (errors, "estimated")
    assert sum(each["calls"] for each in queries["queries"]) == 120 + calls
    [gap] = (each for each in gaps["gaps"] if each["kind"] == "sampling")
    assert gap["text"].startswith("web keeps about 25 % of its traces")
    assert f"about {len(kept_s) / 20:.2g} stored requests per minute" in gap["text"]
    assert "OTEL_TRACES_SAMPLER_ARG=1." in gap["remedy"]


@pytest.mark.parametrize("step", [None, "7m"])
def test_each_period_has_its_own_weight(step):
    recording = Recording()
    add_traffic(recording, "web GET /", range(0, 600, 2), 1)
    kept_s = add_traffic(recording, "web GET /", range(600, 1_200), 0.1)

    async def run():
        async with watched(recording.batch()) as stack:
            stack.clock.now_s = 1_300
            params = {"step": step} if step else {}
            views = "service-graph", "operations"
            return [await get(stack, each, **params) for each in views]

    graph, operations = asyncio.run(run())

    for rows in graph["services"], graph["calls"], operations["operations"]:
        assert {figures(each) for each in rows} == {(300 + 10 * len(kept_s), 0, True)}


def test_environments_have_separate_rates():
    recording = Recording()
    staging = {"deployment.environment.name": "staging"}
    kept_s = add_traffic(recording, "web GET /", range(600), 0.25)
    add_traffic(recording, "web GET /", range(0, 600, 6), 1, resource=staging)

    async def run():
        async with watched(recording.batch()) as stack:
            stack.clock.now_s = 700
            return [
                await get(stack, "service-graph", **params)
                for params in ({}, {"environment": "staging"})
            ]

    both, own = asyncio.run(run())

    for name in "services", "calls":
        assert figures(*both[name]) == (100 + 4 * len(kept_s), 0, True)
        assert figures(*own[name]) == (100, 0, False)


def test_first_minutes_are_weighted_once_later_ones_show_the_rate():
    recording = Recording()
    kept_s = add_traffic(recording, "web GET /", range(0, 600, 3), 0.25)

    async def run():
        async with watched() as stack:
            counts = []
            for end_s in range(120, 601, 120):
                await stack.store.write(recording.batch(end_s - 120, end_s))
                stack.clock.now_s = end_s + 50
                counts.append(figures(*(await get(stack, "services"))["services"]))
            return counts

    first, *_, last = asyncio.run(run())

    assert first == (sum(each < 120 for each in kept_s), 0, False)
    assert last == (4 * len(kept_s), 0, True)


def test_rate_survives_a_restart_and_is_stored_without_names():
    recording = Recording()
    kept_s = add_traffic(recording, "web GET /", range(660), 0.25)

    async def run():
        async with watched(recording.batch(end_s=600)) as stack:
            await stack.body(600)
            database = stack.analyses.data.database
            keys = database.rows("select key from facts where kind = 'sampling'")
            stack.restart()
            await stack.store.write(recording.batch(600, 660))
            stack.clock.now_s = 720
            return keys, await get(stack, "services", first_s=600)

    [(key,)], services = asyncio.run(run())

    assert "web" not in key
    assert figures(*services["services"]) == (
        4 * sum(e >= 600 for e in kept_s),
        0,
        True,
    )


def test_traces_that_another_sampler_kept_count_once():
    recording = Recording()
    add_traffic(recording, "web GET /", range(1_200), 0.25)
    rng = random.Random(0)
    for at_s in range(0, 1_200, 60):
        above_the_ratio = rng.getrandbits(128) | 1 << 63
        recording.query("web POST /refund", at_s, error="no", trace=above_the_ratio)

    async def run():
        async with watched(recording.batch()) as stack:
            stack.clock.now_s = 1_300
            return await get(stack, "endpoints"), await get(stack, "errors")

    endpoints, errors = asyncio.run(run())

    sampled, unsampled = map(figures, endpoints["operations"])
    assert (sampled[2], unsampled) == (True, (20, 20, False))
    assert [each["count"] for each in errors["groups"]] == [20]


def test_rate_ends_even_if_later_requests_are_hours_apart():
    recording = Recording()
    add_traffic(recording, "web GET /", range(600), 0.1)
    later_s = range(7_200, 14 * 7_200, 7_200)
    add_traffic(recording, "web GET /", later_s, 1)

    async def run():
        async with watched() as stack:
            for end_s in range(600, later_s.stop, 7_200):
                await stack.store.write(recording.batch(end_s - 7_200, end_s))
                await stack.body(end_s)
            return await get(stack, "services", 3_600, later_s.stop)

    assert figures(*asyncio.run(run())["services"]) == (len(later_s), 0, False)


def test_trace_that_enters_a_service_repeatedly_is_evidence_once():
    recording = Recording()
    rng = random.Random(0)
    for first_s in range(14):
        trace_id = rng.getrandbits(128) & ~(1 << 63)
        recording.serve("web GET /", range(first_s, 600, 20), trace=trace_id)

    async def run():
        async with watched(recording.batch()) as stack:
            stack.clock.now_s = 700
            return await get(stack, "services")

    assert figures(*asyncio.run(run())["services"]) == (14 * 30, 0, False)


def test_edge_from_a_topic_has_the_weight_of_its_consumer():
    recording = Recording()
    rng = random.Random(0)
    for at_s in range(100):
        fields = {"kind": SpanKind.CONSUMER, "facts": JOBS}
        trace_id = rng.getrandbits(128) & ~(3 << 62)
        recording.add("worker process", at_s, trace=trace_id, **fields)

    async def run():
        async with watched(recording.batch()) as stack:
            stack.clock.now_s = 700
            return await get(stack, "service-graph")

    assert figures(*asyncio.run(run())["calls"]) == (400, 0, True)
