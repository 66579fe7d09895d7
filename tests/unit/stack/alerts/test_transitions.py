"""The messages between the opening and the end of an incident, and those about errors."""

import asyncio
import json

import pytest

from kit.stack.notifier import WEBHOOK, notifier
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.traffic import during, traffic
from zerostate.stack.alerts.explained_errors import covers
from zerostate.stack.alerts.news import MAX_PER_PERIOD
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.selection.window import Window

_INCIDENTS = f"{WEBHOOK}notify: [incidents]"
_ERRORS = f"{WEBHOOK}notify: [errors]"


def _run(directory, text, scenario):
    async def run():
        async with notifier(directory, text) as stack:
            await scenario(stack)

    asyncio.run(run())


def _annotations(stack, name):
    return [each["annotations"].get(name) for each in stack.alerts()]


def _phases(*faults):
    def fault(at_s, request):
        for each in faults:
            request = each(at_s, request)
        return request

    return fault


async def _fail(stack, environment, *kinds):
    at_s = stack.clock.now_s
    spans = [
        span(
            *(10**9 + at_s * 100 + number, 1, "GET /cart"),
            start_ms=at_s * 1000 + 500,
            kind=SpanKind.SERVER,
            error=True,
            events=(Event(T0_NS, "exception", (("exception.type", kind),)),),
        )
        for number, kind in enumerate(kinds)
    ]
    resource = (("deployment.environment.name", environment),)
    await stack.store.write(batch(of_service("shop", *spans, resource=resource)))
    await stack.tick(60)


@pytest.mark.parametrize(
    ("later_ms", "events"),
    [(800, ["opened", "closed"]), (3_000, ["opened", "worsened", "closed"])],
)
def test_incident_is_reported_again_only_if_it_becomes_much_worse(
    tmp_path, later_ms, events
):
    async def scenario(stack):
        fault = _phases(during(60, 200, query=400), during(200, 400, query=later_ms))
        await stack.play(fault, 500, restarts=True)
        assert _annotations(stack, "event") == events
        assert len({json.dumps(each["labels"]) for each in stack.alerts()}) == 1
        key = stack.alerts()[0]["labels"]["id"]
        # The page may know the incident by a revised id.
        revised = f"{int(key[:8], 16) + 10:08x}{key[8:]}"
        path = f"/api/zs/alerts/notifications?incident={revised}"
        listed = (await stack.http.get(path)).json()["notifications"]
        assert [(e["event"], e["state"]) for e in listed] == [
            (event, "delivered") for event in events
        ]

    _run(tmp_path, _INCIDENTS, scenario)


@pytest.mark.parametrize("is_acknowledged", [False, True])
@pytest.mark.parametrize("later", [{"query_fails": True}, {"is_down": True}])
def test_slowdown_that_becomes_an_outage_is_reported_again(
    tmp_path, later, is_acknowledged
):
    async def scenario(stack):
        await stack.play(during(60, 999, query=400), 200)
        [key] = stack.alerting.state_store.alerts["ZeroStateIncident"]
        await stack.listing.acknowledge(key, "anna" if is_acknowledged else None)
        await stack.play(during(60, 999, **later), 300)
        _, outage = stack.alerts()
        assert outage["status"] == "firing"
        assert "failed" in outage["annotations"]["summary"]
        assert "acknowledgement" not in await stack.listing.incident(
            outage["labels"]["id"]
        )

    _run(tmp_path, _INCIDENTS, scenario)


def test_brief_stall_is_reported_only_if_it_goes_on(tmp_path):
    async def scenario(stack):
        await stack.play(during(100, 120, query=400), 600)
        assert stack.messages == []
        await stack.play(during(600, 999, query=400), 700)
        assert _annotations(stack, "event") == ["opened"]

    _run(tmp_path, _INCIDENTS, scenario)


@pytest.mark.parametrize("action", ["acknowledge", "silence"])
def test_decision_of_an_operator_holds_back_updates(tmp_path, action):
    async def scenario(stack):
        await stack.play(during(60, 999, query=400), 200)
        [alert] = stack.alerts()
        assert alert["annotations"]["title"] == "PostgreSQL of api is slow"
        key = alert["labels"]["id"]
        if action == "acknowledge":
            await stack.listing.acknowledge(key, "anna")
        else:
            params = {"labels": json.dumps({"id": key}), "duration": "1h"}
            await stack.http.post("/api/zs/triage/silences/add", params=params)
        await stack.play(during(60, 999, query=3_000), 400)
        assert _annotations(stack, "event") == ["opened"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_slack_message_starts_with_the_title(tmp_path):
    async def scenario(stack):
        await stack.play(during(60, 999, query=400), 140)
        [message] = stack.messages
        assert message["text"].startswith("Incident opened: PostgreSQL of api is slow.")

    _run(tmp_path, "slack: http://127.0.0.1:1/a\nnotify: [incidents]", scenario)


def test_update_is_sent_when_its_silence_ends(tmp_path):
    async def scenario(stack):
        await stack.play(during(60, 999, query=400), 200)
        [key] = stack.alerting.state_store.alerts["ZeroStateIncident"]
        params = {"labels": json.dumps({"id": key}), "duration": "230s"}
        await stack.http.post("/api/zs/triage/silences/add", params=params)
        await stack.play(during(60, 999, query=3_000), 420)
        assert _annotations(stack, "event") == ["opened"]
        await stack.play(during(60, 999, query=3_000), 460)
        assert _annotations(stack, "event") == ["opened", "worsened"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_errors_of_an_incident_are_part_of_its_messages(tmp_path):
    async def scenario(stack):
        await stack.play(during(60, 100, query_fails=True), 220)
        opened, closed = _annotations(stack, "errors")
        assert opened == closed
        assert opened.startswith("Error in ")

    _run(tmp_path, WEBHOOK, scenario)


def test_waiting_notification_is_listed_with_its_problem(tmp_path):
    async def scenario(stack):
        stack.is_up = False
        await stack.play(during(60, 999, query=400), 120)
        [key] = stack.alerting.state_store.alerts["ZeroStateIncident"]
        response = await stack.http.get(f"/api/zs/alerts/notifications?incident={key}")
        [listed] = response.json()["notifications"]
        assert (listed["state"], listed["problem"]) == ("waiting", "is down")
        assert listed["destination"] == "webhook (http://127.0.0.1:1)"

    _run(tmp_path, _INCIDENTS, scenario)


def test_incident_during_a_downtime_is_reported_after_the_restart(tmp_path):
    async def scenario(stack):
        await stack.tick()
        stack.clock.now_s = 3_600
        stack.restart()
        await stack.tick()
        # The exporters deliver their backlog only after the first check.
        spooled = traffic(during(60, 100, query=400), length_s=200, rate=1)
        await stack.store.write(spooled)
        for _ in range(3):
            await stack.tick()
        assert _annotations(stack, "event") == ["opened", "closed"]

    _run(tmp_path, _INCIDENTS, scenario)


def test_each_environment_is_told_about_a_new_and_a_returning_error(tmp_path):
    async def scenario(stack):
        for environment in ("staging", "production", "staging"):
            await _fail(stack, environment, "KeyError")
            stack.restart()
        window = await Window.load(stack.store.reader, (T0_NS, stack.clock.wall_ns()))
        key = stack.alerts()[0]["labels"]["id"]
        await stack.errors.decide(window, key, "resolved", lambda _: None)
        for environment in ("staging", "staging", "production", "production"):
            await _fail(stack, environment, "KeyError")
            await stack.tick(900)
        assert _annotations(stack, "summary") == [
            f"{lead} error in {environment}: KeyError in shop"
            for lead in ("New", "Returning")
            for environment in ("staging", "production")
        ]

    _run(tmp_path, _ERRORS, scenario)


def test_burst_in_staging_does_not_use_up_the_limit_of_production(tmp_path):
    async def scenario(stack):
        await _fail(stack, "staging", *(f"{c}Error" for c in "ABCDEFGHIJKLMNOP"))
        await _fail(stack, "production", "KeyError")
        await stack.tick(60)
        assert [each["labels"]["environment"] for each in stack.alerts()] == [
            *["staging"] * (MAX_PER_PERIOD + 1),
            "production",
        ]

    _run(tmp_path, _ERRORS, scenario)


def test_old_error_is_not_new_when_it_recurs(tmp_path):
    async def scenario(stack):
        await stack.store.write(traffic(during(0, 5, query_fails=True), length_s=5))
        stack.clock.now_s = 3 * 86_400
        now_s = stack.clock.now_s
        await stack.play(during(now_s, now_s + 1, query_fails=True), now_s + 120)
        assert stack.messages == []

    _run(tmp_path, _ERRORS, scenario)


def test_incident_explains_only_errors_of_its_services_and_environment(tmp_path):
    async def scenario(stack):
        fault = during(60, 999, query_fails=True)
        await stack.store.write(traffic(fault, length_s=120, rate=1))
        stack.clock.now_s = 120
        now_ns = stack.clock.wall_ns()
        [incident] = (await stack.listing.incidents((T0_NS, now_ns)))["incidents"]
        assert covers(incident, "", "api", now_ns)
        assert not covers(incident, "", "billing", now_ns)
        assert not covers(incident, "staging", "api", now_ns)

    _run(tmp_path, WEBHOOK, scenario)
