"""Viewers share responses, which are stale only on request and only within its bound."""

import asyncio
from contextlib import asynccontextmanager

import httpx
import pytest
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from kit.stack.spans import MS_NS, T0_NS, batch, of_service, span
from kit.stack.temp_store import async_temporary_store
from zerostate.stack.api.partial_results import PartialResults
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.shared_views import SharedViews
from zerostate.stack.store.capabilities.analysis import TIMEOUT
from zerostate.stack.store.context.omissions import report_omission
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.testing.clocks import FakeClock

MINUTE_START_NS = T0_NS // (60_000 * MS_NS) * 60_000 * MS_NS + 120_000 * MS_NS
ERRORS = "/api/zs/errors"


class _View:
    """A view whose response is the number of its computation, once `is_released`."""

    def __init__(self):
        self.clock, self.count, self.status = FakeClock(MINUTE_START_NS), 0, 200
        self.omission = "test"
        self.is_released = asyncio.Event()
        self.is_released.set()
        self.rejections_s = []
        views = SharedViews(self.clock, int, lambda: False, self.rejections_s)
        routes = views.routes([Route(ERRORS, self._compute)])
        self.client = _client(PartialResults(Starlette(routes=routes), dict))

    async def _compute(self, _request):
        number = self.count = self.count + 1
        await self.is_released.wait()
        report_omission(self.omission, "something is missing")
        return JSONResponse([number], self.status)

    async def number(self, **params):
        return (await self.client.get(ERRORS, params=params)).json()[0]

    async def waiting(self, count, pause_s=0, **params):
        self.is_released.clear()
        tasks = []
        for _ in range(count):
            tasks.append(asyncio.create_task(self.number(**params)))
            for _ in range(20):
                await asyncio.sleep(0)
            self.clock.advance(pause_s)
        assert self.count == 1
        return tasks


def _client(app):
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://s")


def _failure(number):
    return batch(of_service("web", span(number, 1, "order", error=True)))


@asynccontextmanager
async def _stack():
    async with async_temporary_store() as store:
        routes = query_routes(store.reader, FakeClock(MINUTE_START_NS))
        yield store, _client(Starlette(routes=routes))


def test_waiting_requests_share_a_computation_that_began_after_them():
    async def run():
        view = _View()
        tasks = await view.waiting(5)
        view.is_released.set()
        assert await asyncio.gather(*tasks) == [1, 2, 2, 2, 2]
        assert await view.number() == 3

    asyncio.run(run())


def test_cancelled_request_does_not_fail_those_that_wait_for_it():
    async def run():
        view = _View()
        first, *others = await view.waiting(3)
        first.cancel()
        view.is_released.set()
        assert await asyncio.gather(*others) == [2, 2]

    asyncio.run(run())


def test_shared_response_has_its_age_and_warnings_until_it_exceeds_max_age():
    async def run():
        view = _View()
        await view.number(maxAge="5s")
        view.clock.advance(4)
        response = await view.client.get(ERRORS, params={"maxAge": "5s"})
        assert (response.json(), response.headers["Age"]) == ([1], "4")
        assert "something is missing" in response.headers["ZeroState-Partial"]
        assert await view.number(maxAge="3s") == 2
        view.clock.advance(6)
        assert await view.number(maxAge="5s") == 3

    asyncio.run(run())


@pytest.mark.parametrize(
    ("params", "is_shared"),
    [
        ({"since": "3598s"}, True),
        ({"since": "3590s"}, False),
        ({"since": "3601s"}, False),
        ({"service": "web"}, False),
        ({"maxAge": ""}, False),
    ],
)
def test_response_is_shared_only_with_a_similar_request(params, is_shared):
    async def run():
        view = _View()
        await view.number(maxAge="5s")
        assert (await view.number(**{"maxAge": "5s"} | params) == 1) == is_shared

    asyncio.run(run())


@pytest.mark.parametrize("max_age", ["", "5s"])
@pytest.mark.parametrize(("status", "omission"), [(400, "test"), (200, TIMEOUT)])
def test_timeout_is_shared_only_with_the_waiting_requests(max_age, status, omission):
    async def run():
        view = _View()
        view.status, view.omission = status, omission
        tasks = await view.waiting(5, pause_s=6, maxAge=max_age)
        view.is_released.set()
        assert await asyncio.gather(*tasks) == [1] * 5
        assert await view.number(maxAge=max_age) == 2

    asyncio.run(run())


def test_error_of_an_empty_range_is_not_shared_with_a_valid_one():
    async def run():
        view, start_s = _View(), MINUTE_START_NS // 10**9
        view.status = 400
        [empty] = await view.waiting(1, maxAge="5s", start=start_s, end=start_s)
        valid = asyncio.create_task(
            view.number(maxAge="5s", start=start_s, end=start_s + 30)
        )
        for _ in range(20):
            await asyncio.sleep(0)
        view.is_released.set()
        assert await asyncio.gather(empty, valid) == [1, 2]

    asyncio.run(run())


def test_slow_view_is_computed_once_more_for_all_waiting_viewers():
    async def run():
        view = _View()
        tasks = await view.waiting(5, pause_s=6, maxAge="5s")
        view.is_released.set()
        assert await asyncio.gather(*tasks) == [1, 2, 2, 2, 2]

    asyncio.run(run())


def test_error_response_is_not_shared():
    async def run():
        view = _View()
        view.status = 503
        assert [await view.number(maxAge="5s") for _ in range(2)] == [1, 2]

    asyncio.run(run())


@pytest.mark.parametrize("text", ["61s", "soon"])
def test_invalid_max_age_is_rejected(text):
    response = asyncio.run(_View().client.get(ERRORS, params={"maxAge": text}))

    assert response.status_code == 400
    assert "maxAge" in response.json()["error"]["message"]


def test_triage_and_deletion_replace_a_shared_response():
    async def run():
        async with _stack() as (store, client):

            async def group():
                [found] = (await client.get(f"{ERRORS}?maxAge=5s")).json()["groups"]
                return found

            await store.write(_failure(1))
            key = (await group())["id"]
            await store.write(_failure(2))
            assert (await group())["count"] == 1
            store.reader.invalidate()
            assert (await group())["count"] == 2
            await client.post(f"/api/zs/triage/errors/{key}?status=ignored")
            assert (await group())["status"] == "ignored"

    asyncio.run(run())


def test_repeatable_reads_keep_their_first_view_of_the_memtable():
    async def run():
        async with async_temporary_store() as store:

            async def count():
                return len(await store.reader.trace_ids("", 9))

            await store.write(_failure(1))
            with repeatable_reads():
                assert await count() == 1
                await store.write(_failure(2))
                assert await count() == 1
                await store._spans.flush()
                assert await count() == 2
            await store.write(_failure(3))
            assert await count() == 3

    asyncio.run(run())


@pytest.mark.parametrize(
    ("period_s", "is_marked"),
    [((-900, -500), True), ((-900, -700), False), ((-10, 50), True), ((10, 50), False)],
)
def test_range_that_overlaps_an_overload_is_marked(period_s, is_marked):
    view = _View()
    view.rejections_s.append([MINUTE_START_NS / 1e9 + each for each in period_s])

    response = asyncio.run(view.client.get(ERRORS, params={"since": "10m"}))

    assert ("overloaded" in response.headers["ZeroState-Partial"]) == is_marked
