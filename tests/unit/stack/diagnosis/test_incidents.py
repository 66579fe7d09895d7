"""Tests for ``/api/zs/incidents``: time ranges, ids, caches and screening."""

import asyncio
from contextlib import asynccontextmanager

import httpx
from starlette.applications import Starlette

from kit.stack.shared_duckdb import open_sharing_duckdb
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.traffic import DATABASE, during, traffic
from zerostate.cli.stack.incidents import incident_lines
from zerostate.stack.api.routes import query_routes
from zerostate.stack.diagnosis import incidents
from zerostate.stack.store import StoreBounds
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet

_SLOW = during(100, 140, query=400)


class _Clock:
    now_s = 10_000

    def wall_ns(self):
        return T0_NS + self.now_s * 10**9


@asynccontextmanager
async def _stack(path, *batches, clock=None):
    store = open_sharing_duckdb(path, StoreBounds())
    app = Starlette(routes=query_routes(store.reader, clock or _Clock()))

    async def get(first_s=0, last_s=3_600, suffix="", **params):
        params |= {"start": T0_NS + first_s * 10**9, "end": T0_NS + last_s * 10**9}
        transport = httpx.ASGITransport(app)
        async with httpx.AsyncClient(
            transport=transport, base_url="http://s"
        ) as client:
            return (
                await client.get(f"/api/zs/incidents{suffix}", params=params)
            ).json()

    try:
        for each in batches:
            await store.write(each)
        yield store, get
    finally:
        await store.aclose()


def test_incident_is_the_same_in_every_range_and_after_a_restart(tmp_path):
    async def run():
        async with _stack(tmp_path, traffic(_SLOW, rate=1)) as (_, get):
            [incident] = (await get())["incidents"]
            for times in ((0, 105), (120, 121), (135, 900)):
                assert (await get(*times))["incidents"] == [incident]
            assert (await get(200, 300))["incidents"] == []
            assert (await get(service="web"))["incidents"] == [incident]
            assert (await get(service="worker"))["incidents"] == []
            assert (await get(environment="prod"))["incidents"] == []
            lines = list(incident_lines(await get()))
            assert lines[0] == incident["summary"]
            assert lines[2] == f"  causes, most likely first: {DATABASE}"
        async with _stack(tmp_path) as (_, get):
            assert await get(suffix=f"/{incident['id']}") == incident
            assert (await get(suffix="/nonsense"))["error"]["httpCode"] == 404

    asyncio.run(run())


def test_id_survives_late_spans_that_revise_the_cause(tmp_path):
    fault, clock = during(100, 140, query_fails=True), _Clock()
    groups = traffic(fault, rate=1, length_s=130).resource_spans
    web = groups[0]
    early = traffic(fault, rate=1, length_s=100).resource_spans

    async def run():
        clock.now_s = 135
        async with _stack(tmp_path, batch(web, *early[1:]), clock=clock) as (
            store,
            get,
        ):
            [first] = (await get())["incidents"]
            await store.write(batch(*groups[1:]))
            [second] = (await get())["incidents"]
            clock.now_s = 1_000
            [last] = (await get())["incidents"]
        assert [each["causes"][0]["name"] for each in (first, second)] == [
            "api",
            DATABASE,
        ]
        assert first["id"] == second["id"] == last["id"]
        assert (second["status"], second["endTimeUnixNano"]) == ("ongoing", None)
        assert last["status"] == "no_data"

    asyncio.run(run())


def test_request_from_a_clock_that_is_ahead_is_no_incident(tmp_path):
    clock = _Clock()
    clock.now_s = 125
    # The worker has not yet exported its last five seconds.
    spans = traffic(during(120, 125, is_consumed=False), rate=1, length_s=125)
    ahead = batch(of_service("browser", span(7, 1, "click", start_ms=170_000)))

    async def run():
        async with _stack(tmp_path, spans, ahead, clock=clock) as (_, get):
            assert (await get(0, 125))["incidents"] == []

    asyncio.run(run())


def test_deleted_traces_leave_no_incident(tmp_path):
    ids = [((number + 1) * 40_503).to_bytes(16) for number in range(100, 140)]

    async def run():
        async with _stack(tmp_path, traffic(_SLOW, rate=1)) as (store, get):
            assert len((await get())["incidents"]) == 1
            deletion = Deletion(KeySet(ids))
            await store.eraser.locate(deletion)
            await store.eraser.erase(deletion)
            assert (await get())["incidents"] == []

    asyncio.run(run())


def test_range_with_too_little_data_says_so(tmp_path):
    async def run():
        async with _stack(tmp_path, traffic(rate=0.05)) as (_, get):
            sparse, empty = await get(), await get(1_000, 2_000)
        assert not sparse["enoughData"]
        assert sparse["sparseServices"] == ["api", "web", "worker"]
        assert "needs 30 requests" in next(incident_lines(sparse))
        assert "has no requests" in empty["notice"]

    asyncio.run(run())


def test_screening_finds_the_incident_of_a_complete_analysis(tmp_path, monkeypatch):
    spans = traffic(during(900, 1_300, query=400), rate=0.3, length_s=3_000)

    async def run():
        async with _stack(tmp_path, spans) as (_, get):
            complete = await get()
        monkeypatch.setattr(incidents, "MAX_UNSCREENED_SPANS", 0)
        async with _stack(tmp_path) as (_, get):
            screened = await get()
        assert (complete["screenedMinutes"], screened["complete"]) == (0, True)
        assert screened["screenedMinutes"] > 0
        for field in ("id", "summary", "startTimeUnixNano", "endTimeUnixNano"):
            [found], [expected] = screened["incidents"], complete["incidents"]
            assert found[field] == expected[field]

    asyncio.run(run())
