"""A busy stack answers live views with the responses that it publishes between its rounds."""

import asyncio

import httpx
import pytest
from starlette.applications import Starlette
from starlette.responses import JSONResponse
from starlette.routing import Route

from kit.stack.incidents import Clock, watched
from kit.stack.recording import Recording
from kit.stack.spans import T0_NS
from zerostate.stack.api.live_views import DEFAULT_VIEWS
from zerostate.stack.api.partial_results import PartialResults
from zerostate.stack.api.routes import query_routes
from zerostate.stack.api.shared_views import SharedViews
from zerostate.stack.api.time_range import bounds_ns
from zerostate.stack.derived import data
from zerostate.stack.store.context.omissions import report_omission

ERRORS, INCIDENTS = "/api/zs/errors", "/api/zs/incidents"
WEB = {"service": "web", "since": "15m", "wait": "false"}


def _client(app):
    return httpx.AsyncClient(transport=httpx.ASGITransport(app), base_url="http://s")


class _Stack:
    """One route, whose response has the number of its computation and its range."""

    def __init__(self, path=ERRORS, cost_s=0):
        self.clock, self.version, self.is_busy = Clock(10), 0, True
        self.path, self.cost_s, self.status = path, cost_s, 200
        self.computed = []
        self.views = SharedViews(self.clock, lambda: self.version, lambda: self.is_busy)
        routes = self.views.routes([Route(path, self._compute)])
        self.client = _client(PartialResults(Starlette(routes=routes), dict))

    async def _compute(self, request):
        times_ns = bounds_ns(request.query_params, self.clock.wall_ns())
        self.computed.append(request.query_params.get("service"))
        await asyncio.sleep(0)
        self.clock.now_s += self.cost_s
        report_omission("test", "something is missing")
        times_s = [(each - T0_NS) // 10**9 for each in times_ns]
        return JSONResponse([len(self.computed), *times_s], self.status)

    def get(self, **params):
        return asyncio.run(self.client.get(self.path, params=params))

    def number(self, **params):
        return self.get(**params).json()[0]

    def round(self, after_s=20):
        """End a round, and return the services whose views are then published."""
        self.clock.now_s += after_s
        round_s, before = self.clock.wall_ns() / 10**9, len(self.computed)
        while asyncio.run(self.views.publish_next(round_s)):
            pass
        return self.computed[before:]

    def last_minutes(self, minutes):
        start_ns = T0_NS + (int(self.clock.now_s) // 60 - minutes) * 60 * 10**9
        return {"start": start_ns, "end": self.clock.wall_ns(), "wait": "false"}


def test_viewers_get_the_response_of_the_last_round_with_its_age_and_warnings():
    stack = _Stack()
    first = stack.number(**WEB)
    stack.clock.now_s += 15

    assert stack.number(**WEB) == stack.number(**WEB, maxAge="5s") == first
    assert stack.round().count("web") == 1
    stack.clock.now_s += 7
    response = stack.get(**WEB)
    assert response.json()[1:] == [45 - 900, 45]
    assert response.headers["Age"] == "7"
    assert "something is missing" in response.headers["ZeroState-Partial"]


def test_range_of_the_web_ui_moves_by_whole_minutes():
    stack = _Stack()
    first = stack.number(**stack.last_minutes(15))
    stack.clock.now_s = 65

    assert stack.number(**stack.last_minutes(15)) == first
    stack.round(5)
    assert stack.get(**stack.last_minutes(15)).json()[1:] == [60 - 900, 70]
    assert stack.get(**stack.last_minutes(16)).json()[1:] == [60 - 960, 70]


@pytest.mark.parametrize(
    "params",
    [
        {"wait": "true"},
        {"maxAge": "0s"},
        {"start": T0_NS - 900 * 10**9, "end": T0_NS - 60 * 10**9},
        {"start": T0_NS - 899 * 10**9},
        {"start": T0_NS - 900 * 10**9, "end": T0_NS},
        {"start": T0_NS - 900 * 10**9, "end": T0_NS - 1000},
    ],
)
def test_other_requests_are_computed(params):
    stack = _Stack()

    assert [stack.number(**WEB | params) for _ in range(2)] == [1, 2]


def test_max_age_limits_a_published_response_to_a_minute():
    stack = _Stack()
    stack.number(**WEB)
    stack.clock.now_s += 61

    assert [stack.number(**WEB), stack.number(**WEB, maxAge="5s")] == [1, 2]


def test_quiet_stack_publishes_nothing():
    stack = _Stack()
    stack.number(**WEB)
    stack.is_busy = False

    assert stack.number(**WEB) == 2
    assert stack.round() == []


def test_simultaneous_first_viewers_share_one_computation():
    stack = _Stack()

    async def run():
        await asyncio.gather(*(stack.client.get(ERRORS, params=WEB) for _ in range(10)))

    asyncio.run(run())

    assert stack.computed == ["web"]


def test_waiting_viewers_share_a_failure_but_later_ones_do_not():
    stack = _Stack()
    stack.status = 503

    async def run():
        await asyncio.gather(*(stack.client.get(ERRORS, params=WEB) for _ in range(10)))

    asyncio.run(run())

    assert stack.computed == ["web"]
    assert stack.number(**WEB) == 2


def test_view_is_published_once_per_round_although_the_clock_was_set_back():
    stack = _Stack(INCIDENTS)
    round_s = stack.clock.wall_ns() / 10**9 + 3600

    results = [asyncio.run(stack.views.publish_next(round_s)) for _ in range(3)]

    assert results == [True, True, False]


def test_excessive_max_age_is_rejected_although_the_view_is_published():
    stack = _Stack()
    stack.number(**WEB)

    assert stack.get(**WEB, maxAge="2m").status_code == 400


def test_deletion_or_triage_invalidates_at_once():
    stack = _Stack()
    stack.number(**WEB)
    stack.version += 1

    assert stack.number(**WEB) == 2


def test_preview_is_served_by_a_complete_response_but_never_replaces_one():
    stack = _Stack()

    previews = [stack.number(**WEB, preview=each) for each in ("true", "", "true")]

    assert previews == [1, 2, 2]


def test_view_without_viewers_is_dropped_and_a_default_is_published_less_often():
    stack = _Stack()
    stack.number(**WEB)

    rounds = [stack.round() for _ in range(14)]

    assert [at for at, each in enumerate(rounds) if "web" in each] == [0, 1, 2]
    assert [at for at, each in enumerate(rounds) if None in each] == [0, 12]
    assert stack.get(**stack.last_minutes(60)).headers["Age"] == "20"
    assert stack.round() == [None]


def test_incidents_are_published_after_every_round_and_expire_sooner():
    stack = _Stack(INCIDENTS, cost_s=6)
    hour = stack.last_minutes

    assert [len(stack.round()) for _ in range(3)] == [2, 2, 2]
    assert stack.number(**hour(60)) <= 6
    stack.clock.now_s += 41
    assert stack.number(**hour(60)) == 7


def test_costly_views_take_turns_within_the_budget():
    stack, names = _Stack(cost_s=5), "abcd"
    published, start_s = [], stack.clock.now_s
    for _ in range(20):
        for name in names:
            stack.number(**WEB | {"service": name})
        published += stack.round(15)

    assert 5 * len(published) <= 0.25 * (stack.clock.now_s - start_s) + 10
    assert min(map(published.count, names)) >= 3


def test_failure_leaves_the_last_response_until_it_is_too_old():
    stack = _Stack()
    first = stack.number(**WEB)
    stack.status = 503

    for _ in range(15):
        stack.round()
        assert stack.number(**WEB) == first
    stack.round()
    assert stack.get(**WEB).status_code == 503


def test_too_many_views_are_computed_on_request():
    stack = _Stack()
    for number in range(100):
        stack.number(**WEB | {"service": str(number)})

    assert stack.number(**WEB | {"service": "0"}) == 1
    assert stack.number(**WEB | {"service": "99"}) == 101


def test_default_views_equal_the_responses_of_their_routes(monkeypatch):
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", 5)
    spans = Recording().serve("api GET /", range(9), error="KeyError")

    async def run():
        async with watched(spans.batch()) as stack:
            analyses, stack.clock.now_s = stack.analyses, 110
            routes = query_routes(stack.store.reader, stack.clock, analyses=analyses)
            client = _client(Starlette(routes=routes))
            await analyses.scheduler.advance()
            while await analyses.scheduler.publish_next(analyses.data.now_s()):
                pass
            published_ns, stack.clock.now_s = stack.clock.wall_ns(), 113
            for view in {each for own in DEFAULT_VIEWS.values() for each in own}:
                response = await client.get(
                    str(view.request(stack.clock.wall_ns()).url)
                )
                assert response.headers["Age"] == "3"
                stack.clock.now_s = 110
                direct = await client.get(f"{view.request(published_ns).url}&maxAge=0s")
                stack.clock.now_s = 113
                assert response.json() == direct.json()

    asyncio.run(run())


@pytest.mark.parametrize("name", ["environment", "service", "step", "limit"])
def test_each_filter_has_its_own_response(name):
    stack = _Stack()

    assert [stack.number(**WEB | {name: each}) for each in "121"] == [1, 2, 1]


def test_response_that_began_before_a_deletion_is_not_served_after_it():
    computed = []

    async def overtaken(_request):
        computed.append(len(computed))
        return JSONResponse(computed[-1])

    views = SharedViews(Clock(10), lambda: bool(computed), lambda: True)
    client = _client(Starlette(routes=views.routes([Route(ERRORS, overtaken)])))

    numbers = [asyncio.run(client.get(ERRORS, params=WEB)).json() for _ in range(3)]

    assert numbers == [0, 1, 1]


def test_each_stage_of_a_deletion_invalidates_the_routes_responses(monkeypatch):
    monkeypatch.setattr(data, "MAX_UNSAMPLED_SPANS", 5)
    spans = Recording().serve("api GET /", range(9), error="KeyError")

    async def run():
        async with watched(spans.batch()) as stack:
            analyses, stack.clock.now_s = stack.analyses, 100
            routes = query_routes(stack.store.reader, stack.clock, analyses=analyses)
            client = _client(Starlette(routes=routes))
            await analyses.scheduler.advance()

            async def age():
                stack.clock.now_s += 1
                return (await client.get(ERRORS, params=WEB)).headers["Age"]

            assert [await age(), await age()] == ["0", "1"]
            analyses.data.feed.is_deleting = lambda: True
            assert await age() == "0"
            stack.store.reader.invalidate()
            assert await age() == "0"
            analyses.data.feed.is_deleting = lambda: False
            assert await age() == "0"

    asyncio.run(run())
