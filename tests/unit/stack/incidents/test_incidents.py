"""Tests for ``/api/zs/incidents``: time ranges, filters, ids and the state of the evaluation."""

import asyncio

import httpx
import pytest
from starlette.applications import Starlette

from kit.stack.incidents import body_of, brief, briefs, causes, seconds, watched
from kit.stack.recording import Recording, http
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.traffic import DATABASE, during, traffic
from zerostate.cli.stack.incidents import incident_lines
from zerostate.errors import StoreUnavailableError
from zerostate.stack.api.routes import query_routes
from zerostate.stack.derived import consumer, span_reader
from zerostate.stack.incidents import listing
from zerostate.stack.otlp import SpanKind

_SLOW = during(100, 140, query=400)
_RANGE_NS = T0_NS, T0_NS + 3_600 * 10**9


async def _get(stack, first_s=0, last_s=3_600, suffix="", **params):
    routes = query_routes(stack.store.reader, stack.clock, analyses=stack.analyses)
    params |= {"start": T0_NS + first_s * 10**9, "end": T0_NS + last_s * 10**9}
    transport = httpx.ASGITransport(Starlette(routes=routes))
    async with httpx.AsyncClient(transport=transport, base_url="http://s") as client:
        return (await client.get(f"/api/zs/incidents{suffix}", params=params)).json()


def test_incident_is_the_same_in_every_range_and_after_a_restart():
    async def run():
        async with watched(traffic(_SLOW, rate=1)) as stack:
            stack.clock.now_s = 10_000
            [incident] = (await _get(stack))["incidents"]
            for times in ((0, 105), (120, 121), (135, 900)):
                assert (await _get(stack, *times))["incidents"] == [incident]
            for times in ((0, 99), (200, 300)):
                assert (await _get(stack, *times))["incidents"] == []
            assert (await _get(stack, service="web"))["incidents"] == [incident]
            assert (await _get(stack, service="worker"))["incidents"] == []
            assert (await _get(stack, environment="prod"))["incidents"] == []
            lines = list(incident_lines(await _get(stack)))
            assert lines[:2] == [incident["title"], f"  {incident['summary']}"]
            assert lines[3] == f"  causes, most likely first: {DATABASE}"
            stack.restart()
            assert await _get(stack, suffix=f"/{incident['id']}") == incident
            assert (await _get(stack, suffix="/nonsense"))["error"]["httpCode"] == 404

    asyncio.run(run())


def _failing(faults_s, times_s, resource=()):
    """Return the requests of services, which fail in the given ranges."""
    spans = Recording(resource)
    for service, fault_s in faults_s.items():
        for at in times_s:
            spans.add(f"{service} GET", at, error="" if at in fault_s else None)
    return spans.batch()


def test_ongoing_outage_is_in_every_later_range():
    async def run():
        spans = _failing({"web": range(600, 7_800)}, range(0, 7_800, 20))
        async with watched(spans) as stack:
            [incident] = await stack.incidents(7_900)
            assert brief(incident) == ("web", "ongoing", 600, None, 360, 360)
            for first_s in (590, 4_000, 7_850):
                times = {"first_s": first_s, "last_s": first_s + 50}
                assert await stack.incidents(**times) == [incident]
            assert await stack.incidents(9_000, first_s=8_000) == []

    asyncio.run(run())


_THREE = {"a": range(100, 400), "b": range(150, 190), "c": range(250, 290)}


def test_ongoing_incidents_come_first_and_then_the_newest():
    body = body_of(_failing(_THREE, range(0, 400, 2)), now_s=400)

    assert [causes(each) for each in body["incidents"]] == [["a"], ["c"], ["b"]]
    assert (body["state"], body["notice"], body["complete"]) == ("current", "", True)
    assert (body["enoughData"], body["analysedMinutes"]) == (True, 7)
    assert seconds(body["lastRequestUnixNano"]) == 398


def test_truncated_list_says_so(monkeypatch):
    monkeypatch.setattr(listing, "MAX_INCIDENTS", 2)

    body = body_of(_failing(_THREE, range(0, 400, 2)), now_s=400)

    assert (len(body["incidents"]), body["complete"]) == (2, False)
    assert body["notice"].startswith("Only 2 of 3 incidents are listed")


def test_service_filter_accepts_a_name_with_or_without_its_namespace():
    resource = {"service.namespace": "shop", "deployment.environment.name": "eu"}

    async def run():
        spans = _failing({"web": range(100, 140)}, range(0, 200, 2), resource)
        async with watched(spans) as stack:
            for name, count in (("web", 1), ("shop/web", 1), ("eb", 0)):
                found = await stack.incidents(200, service=name, environment="eu")
                assert len(found) == count

    asyncio.run(run())


def test_earlier_id_leads_to_an_incident_whose_cause_late_spans_revise():
    fault = during(100, 140, query_fails=True)
    web, *others = traffic(fault, rate=1, length_s=130).resource_spans
    early = traffic(fault, rate=1, length_s=100).resource_spans

    async def run():
        async with watched(batch(web, *early[1:])) as stack:
            [first] = await stack.incidents(135)
            await stack.store.write(batch(*others))
            [second] = await stack.incidents()
            [last] = await stack.incidents(1_000)
            assert await stack.listing.incident(first["id"]) == last
            time, resource = last["id"][:8], last["id"][8:]
            assert await stack.listing.incident(f"{time}00000000") is None
            for shift_s in (-300, 300):
                other = f"{int(time, 16) + shift_s:08x}{resource}"
                assert await stack.listing.incident(other) is None
        assert [causes(each)[0] for each in (first, second)] == ["api", DATABASE]
        assert first["id"] == second["id"] == last["id"]
        assert (second["status"], second["endTimeUnixNano"]) == ("ongoing", None)
        assert last["status"] == "no_data"

    asyncio.run(run())


def test_request_from_a_clock_that_is_ahead_is_no_incident():
    # The worker has not yet exported its last five seconds.
    spans = traffic(during(120, 125, is_consumed=False), rate=1, length_s=125)
    ahead = batch(of_service("browser", span(7, 1, "click", start_ms=170_000)))

    assert body_of(spans, ahead, now_s=125)["incidents"] == []


def test_range_with_too_little_data_says_so():
    async def run():
        async with watched(traffic(rate=0.05)) as stack:
            sparse = await stack.body(10_000, 0, 3_600)
            empty = await stack.body(10_000, 1_000, 2_000)
        assert (sparse["enoughData"], sparse["state"]) == (False, "too_little_data")
        assert sparse["sparseServices"] == ["api", "web", "worker"]
        assert "needs 30 requests" in next(incident_lines(sparse))
        assert "has no requests" in empty["notice"]

    asyncio.run(run())


@pytest.mark.parametrize(
    ("times_s", "now_s", "state"),
    [
        (range(0, 90, 3), 90, "current"),
        (range(3, 90, 3), 90, "too_little_data"),
        (range(55), 55, "too_little_data"),
        (range(0, 90, 3), 200, "current"),
        (range(0, 90, 3), 215, "no_data"),
    ],
)
def test_state_needs_30_requests_over_a_minute_and_recent_ones(times_s, now_s, state):
    body = body_of(Recording().serve("web GET", times_s).batch(), now_s=now_s)

    is_current = state == "current"
    assert (body["state"], body["enoughData"]) == (state, is_current)
    assert (body["notice"] == "") == is_current


def test_no_data_is_said_only_of_the_present_and_by_environment():
    spans = Recording().serve("web GET", range(0, 120, 2))
    spans.serve("web GET", range(0, 900, 10), resource={"deployment.environment": "eu"})
    spans.serve("web GET", range(0, 120, 2), resource={"deployment.environment": "us"})

    async def run():
        async with watched(spans.batch()) as stack:
            stopped = await stack.body(900, environment="us")
            assert stopped["notice"].startswith(
                "No requests have been recorded for 13 min"
            )
            assert (await stack.body(environment="eu"))["state"] == "current"
            assert (await stack.body(last_s=500, environment="us"))[
                "state"
            ] == "current"

    asyncio.run(run())


def test_failing_store_is_reported_beside_the_known_incidents(monkeypatch):
    async def fail(*_):
        raise StoreUnavailableError("the disk is gone")

    async def run():
        spans = _failing({"web": range(100, 140)}, range(0, 200, 2))
        async with watched(spans) as stack:
            healthy = await stack.body(200)
            with monkeypatch.context() as patch:
                patch.setattr(type(stack.store.reader.samples), "minute_counts", fail)
                body = await stack.listing.incidents(_RANGE_NS)
            assert (body["state"], body["complete"]) == ("failed", False)
            assert body["notice"] == "Incidents cannot be evaluated: the disk is gone."
            assert body["incidents"] == healthy["incidents"] != []
            assert await stack.body() == healthy
            assert stack.listing.evaluator.health.failures == 1

    asyncio.run(run())


def test_backlog_is_reported_until_it_is_evaluated(monkeypatch):
    monkeypatch.setattr(consumer, "_MAX_AWAITED_SPANS", 0)
    monkeypatch.setattr(consumer, "_BACKLOG_WAIT_S", 0.01)
    read, released = span_reader.SpanReader.read, asyncio.Event()

    async def held(*arguments):
        await released.wait()
        return await read(*arguments)

    monkeypatch.setattr(span_reader.SpanReader, "read", held)

    async def run():
        spans = _failing({"web": range(100, 140)}, range(0, 200, 2))
        async with watched(spans) as stack:
            stack.clock.now_s = 200
            body = await stack.listing.incidents(_RANGE_NS)
            backlog = stack.listing.evaluator.health.backlog_spans
            released.set()
            found = await stack.incidents()
        assert (body["state"], body["complete"], backlog) == ("lagging", False, 100)
        assert "incidents may be missing" in body["notice"]
        assert briefs(found) == [("web", "recovered", 100, 138, 20, 20)]

    asyncio.run(run())


@pytest.mark.parametrize(
    ("version_at", "expected"),
    [
        (lambda at: "12"[at // 100 % 2], [(100, "2", False), (200, "1", True)]),
        (lambda at: "12"[at // 5 % 2], []),
    ],
    ids=["rollback", "side by side"],
)
def test_deployments_are_the_changes_of_version(version_at, expected):
    spans = Recording()
    for at in range(0, 300, 5):
        spans.add("web GET", at, resource={"service.version": version_at(at)})

    found = body_of(spans.batch(), now_s=300)["deployments"]

    assert [
        (seconds(each["timeUnixNano"]), each["version"], each["rollback"])
        for each in found
    ] == expected


_OLD, _NEW = "a" * 40, "b" * 40
_SHOP = "https://git.example/shop"
_RANGE = {"commits": "aaaaaaa..bbbbbbb"}
_LINK = _RANGE | {"commitsUrl": f"{_SHOP}/compare/{_OLD}...{_NEW}"}


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ((_OLD, ""), (_NEW, "https://me:secret@git.example/shop.git"), _LINK),
        ((_OLD, ""), (_NEW, "javascript:alert(1)"), _RANGE),
        ((_OLD, _SHOP), (_OLD, _SHOP), {}),
        ((_OLD, _SHOP), ("../../settings", _SHOP), {}),
        ((_OLD, _SHOP), (_NEW, f"{_SHOP}-fork"), {}),
    ],
    ids=["link", "no link", "same commit", "no hash", "other repository"],
)
def test_deployment_and_its_rollback_have_the_same_commits(old, new, expected):
    spans = Recording()
    for at in range(0, 300, 5):
        version, commit = ("2", new) if 100 <= at < 200 else ("1", old)
        keys = "service.version", "vcs.ref.head.revision", "vcs.repository.url.full"
        resource = dict(zip(keys, (version, *commit), strict=True))
        spans.add("web GET", at, resource=resource)

    found = body_of(spans.batch(), now_s=300)["deployments"]

    assert [
        {key: value for key, value in each.items() if key.startswith("commits")}
        for each in found
    ] == [expected, expected]


def test_deployments_are_filtered_like_incidents():
    spans = Recording()
    for at in range(0, 200, 5):
        spans.add("web GET", at, resource={"service.version": str(at // 100)})

    async def run():
        async with watched(spans.batch()) as stack:
            found = await stack.body(200, 100, 101, service="web")
            assert len(found["deployments"]) == 1
            for other in (
                {"first_s": 101},
                {"last_s": 100},
                {"service": "api"},
                {"environment": "eu"},
            ):
                assert (await stack.body(**other))["deployments"] == []

    asyncio.run(run())


def test_notice_of_missing_spans_is_filtered_like_incidents():
    spans = Recording()
    for at in range(0, 300, 2):
        top = spans.add("web GET", at)
        call = spans.add(
            "web GET", at, parent=top, kind=SpanKind.CLIENT, facts=http(200)
        )
        spans.add("api GET", at, parent=call, is_exported=at < 150)

    async def run():
        async with watched(spans.batch()) as stack:
            assert "No spans arrive from api" in (await stack.body(300))["notice"]
            for other in ({"last_s": 140}, {"service": "web"}):
                assert (await stack.body(**other))["notice"] == ""

    asyncio.run(run())


def test_incident_in_little_data_is_a_judgement():
    body = body_of(_failing({"web": range(200, 280)}, range(0, 280, 10)), now_s=280)

    assert (len(body["incidents"]), body["sparseServices"]) == (1, ["web"])
    assert (body["state"], body["notice"], body["enoughData"]) == ("current", "", True)


@pytest.mark.parametrize("name", ["service", "environment"])
def test_notice_names_the_filter_that_matches_no_requests(name: str) -> None:
    async def run() -> None:
        async with watched(traffic(rate=0.05)) as stack:
            body = await stack.body(10_000, 0, 3_600, **{name: "typo"})
        assert body["notice"].endswith(f"the {name} 'typo'.")

    asyncio.run(run())
