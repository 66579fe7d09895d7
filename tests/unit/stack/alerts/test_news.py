"""Notifications about incidents and error groups, which need no rules."""

import asyncio
import json

import pytest

from kit.stack.notifier import PAGE, WEBHOOK, notifier
from kit.stack.spans import T0_NS, batch, of_service, span
from kit.stack.traffic import DATABASE, during, traffic
from zerostate.errors import StoreUnavailableError
from zerostate.stack.alerts.news import MAX_PER_PERIOD
from zerostate.stack.alerts.notifications import ERROR_GROUP, INCIDENT, LIMIT
from zerostate.stack.otlp import Event, SpanKind
from zerostate.stack.selection.window import Window
from zerostate.stack.store.capabilities.erasure import Deletion, KeySet

_SLOW = during(60, 100, query=400)
_INCIDENTS = f"{WEBHOOK}notify: [incidents]"


def _names(stack):
    return [(each["status"], each["labels"]["alertname"]) for each in stack.alerts()]


async def _fail(stack, *kinds):
    at_s = stack.clock.now_s
    spans = [
        span(
            10**9 + at_s * 100 + number,
            1,
            "GET /cart",
            start_ms=at_s * 1000 + 500,
            kind=SpanKind.SERVER,
            error=True,
            events=(Event(T0_NS, "exception", (("exception.type", kind),)),),
        )
        for number, kind in enumerate(kinds)
    ]
    await stack.store.write(batch(of_service("shop", *spans)))
    await stack.tick(60)
    await stack.tick(60)


@pytest.mark.parametrize("restarts", [False, True])
def test_incident_is_reported_once_when_it_opens_and_ends(tmp_path, restarts):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(_SLOW, 200, restarts=restarts)
            await stack.tick(700)
            return stack.alerts()

    opened, ended = asyncio.run(run())

    assert (opened["status"], ended["status"]) == ("firing", "resolved")
    assert opened["labels"] == ended["labels"]
    assert opened["labels"]["cause"] == DATABASE
    assert opened["generatorURL"] == f"{PAGE}/incidents/{opened['labels']['id']}"
    assert ended["annotations"]["summary"].startswith(
        f"Recovered: 40 of 40 requests were slow. {DATABASE} was slow"
    )


def test_incident_whose_spans_stop_is_not_called_recovered(tmp_path):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(during(60, 999, query=400), 120)
            await stack.tick(400)
            return stack.alerts()

    _, ended = asyncio.run(run())

    assert ended["annotations"]["summary"].startswith("No more data")


def test_old_recording_is_not_reported(tmp_path):
    async def run():
        async with notifier(tmp_path) as stack:
            await stack.tick(1_200)
            fault = during(60, 999, query_fails=True)
            await stack.store.write(traffic(fault, length_s=120, rate=1))
            for _ in range(3):
                await stack.tick(60)
            assert stack.messages == []
            assert not any(each.error for each in stack.alerting.evaluations.values())

    asyncio.run(run())


def test_errors_of_an_incident_are_reported_only_if_they_recur_after_it(tmp_path):
    async def run():
        async with notifier(tmp_path) as stack:
            await stack.play(during(60, 100, query_fails=True), 220)
            assert _names(stack) == [("firing", INCIDENT), ("resolved", INCIDENT)]
            await stack.play(during(280, 281, query_fails=True), 400)
            assert _names(stack)[2:] == [("firing", ERROR_GROUP)]

    asyncio.run(run())


def test_error_group_is_reported_when_new_and_when_it_returns(tmp_path):
    async def run():
        async with notifier(tmp_path) as stack:
            await stack.tick()
            await _fail(stack, "KeyError")
            stack.restart()
            await _fail(stack, "KeyError")
            [new] = stack.alerts()
            key, times = new["labels"]["id"], (T0_NS, stack.clock.wall_ns())
            window = await Window.load(stack.store.reader, times)
            await stack.errors.decide(window, key, "resolved", lambda _: None)
            await _fail(stack, "KeyError")
            assert new["generatorURL"] == f"{PAGE}/errors?group={key}"
            assert [each["annotations"]["summary"] for each in stack.alerts()] == [
                "New error: KeyError in shop",
                "Returning error: KeyError in shop",
            ]

    asyncio.run(run())


def test_burst_of_error_groups_is_limited(tmp_path):
    async def run():
        async with notifier(tmp_path, f"{WEBHOOK}notify: [errors]") as stack:
            await stack.tick()
            await _fail(stack, *(f"{c}Error" for c in "ABCDEFGHIJKLMNOPQRSTUVWXYZ"))
            await _fail(stack, "LateError")
            expected = [("firing", ERROR_GROUP)] * MAX_PER_PERIOD + [("firing", LIMIT)]
            assert _names(stack) == expected
            await stack.tick(600)
            await _fail(stack, "LaterError")
            assert _names(stack) == [*expected, ("firing", ERROR_GROUP)]

    asyncio.run(run())


def test_error_group_beyond_the_limit_is_reported_once_if_it_recurs(tmp_path):
    async def run():
        async with notifier(tmp_path, f"{WEBHOOK}notify: [errors]") as stack:
            await stack.tick()
            await _fail(stack, *(f"{c}Error" for c in "ABCDEFGHIJ"))
            await _fail(stack, "LateError")
            assert _names(stack)[MAX_PER_PERIOD:] == [("firing", LIMIT)]
            await stack.tick(600)
            for _ in range(2):
                await _fail(stack, "AError", "LateError")
                assert _names(stack)[MAX_PER_PERIOD + 1 :] == [("firing", ERROR_GROUP)]

    asyncio.run(run())


def test_silenced_incident_is_reported_if_it_outlasts_the_silence(tmp_path):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            params = {"labels": json.dumps({"cause": DATABASE}), "duration": "130s"}
            await stack.http.post("/api/zs/triage/silences/add", params=params)
            await stack.play(during(60, 999, query=400), 120)
            assert stack.messages == []
            await stack.tick()
            assert _names(stack) == [("firing", INCIDENT)]

    asyncio.run(run())


def test_deletion_erases_the_text_of_queued_and_tracked_items(tmp_path):
    ids = [((number + 1) * 40_503).to_bytes(16) for number in range(120)]

    async def run():
        async with notifier(tmp_path) as stack:
            stack.is_up = False
            await stack.play(during(60, 999, query=400), 120)
            await _fail(stack, "SecretError")
            await stack.alerting.erase_orphaned()
            # The incident's spans remain, so it stays open.
            [tracked] = stack.alerting.state_store.alerts[INCIDENT].values()
            assert DATABASE in tracked.annotations["summary"]

            deletion = Deletion(KeySet(ids))
            await stack.store.eraser.locate(deletion)
            await stack.store.eraser.erase(deletion)
            await stack.listing.evaluator.erase_deleted()
            stack.alerting.sender.channels[0].problem = ""
            with pytest.raises(StoreUnavailableError, match="waiting for the webhook"):
                await stack.alerting.erase_orphaned()
            await stack.alerting.sender.send_all()
            await stack.alerting.erase_orphaned()

            stack.alerting.close()
            stored = b"".join(f.read_bytes() for f in tmp_path.glob("alerts.db*"))
            assert INCIDENT.encode() in stored
            words = b"postgres", b"PostgreSQL", b"Secret", b"shop"
            assert [word for word in words if word in stored] == []
            stack.start()
            stack.is_up = True
            await stack.tick()
            assert sorted(_names(stack)) == [
                ("firing", ERROR_GROUP),
                ("firing", INCIDENT),
                ("resolved", INCIDENT),
            ]

    asyncio.run(run())


def test_incident_that_continues_after_a_gap_in_the_data_is_reported_again(tmp_path):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            fault = during(60, 999, query=400)
            await stack.play(fault, 120)
            await stack.tick(300)
            await stack.play(fault, stack.clock.now_s + 60)
            return [status for status, _ in _names(stack)]

    assert asyncio.run(run()) == ["firing", "resolved", "firing"]


def test_outage_is_not_resolved_while_it_lasts(tmp_path):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            fault = during(300, 10**6, query_fails=True)
            for first_s in range(0, 7_200, 600):
                part = traffic(fault, first_s=first_s, length_s=first_s + 600, rate=0.1)
                await stack.store.write(part)
                await stack.tick(600)
            return _names(stack)

    assert asyncio.run(run()) == [("firing", INCIDENT)]


@pytest.mark.parametrize("restarts", [False, True])
def test_incident_is_not_resolved_while_the_evaluator_fails(
    tmp_path, monkeypatch, restarts
):
    async def unavailable():
        raise StoreUnavailableError("the server is unreachable")

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(during(60, 999, query=400), 120)
            monkeypatch.setattr(
                stack.store.reader.samples, "minute_counts", unavailable
            )
            if restarts:
                stack.restart()
            # The last results grow so old that their incident seems to have no data.
            for _ in range(3):
                await stack.tick(200)
            assert "unreachable" in stack.alerting.evaluations[INCIDENT].error
            return _names(stack)

    assert asyncio.run(run()) == [("firing", INCIDENT)]


@pytest.mark.parametrize(
    ("hours", "pause_s", "statuses"),
    [(7, 0, ["firing", "resolved"]), (2, 0, []), (7, 900, [])],
)
def test_end_of_all_traffic_is_reported_only_after_steady_hours(
    tmp_path, hours, pause_s, statuses
):
    def requests(times_s):
        spans = (span(at_s + 1, 1, "GET /", start_ms=at_s * 1000) for at_s in times_s)
        return batch(of_service("shop", *spans))

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            end_s = hours * 3_600
            times_s = (s for s in range(0, end_s, 30) if not 0 <= s - 600 < pause_s)
            await stack.store.write(requests(times_s))
            await stack.tick(end_s)
            assert stack.messages == []
            for _ in range(3):
                await stack.tick(150)
            await stack.store.write(requests([stack.clock.now_s]))
            await stack.tick()
            return [status for status, _ in _names(stack)]

    assert asyncio.run(run()) == statuses


@pytest.mark.parametrize(("start_s", "count"), [(900, 1), (5_000, 0)])
def test_service_that_stopped_long_before_the_stack_started_is_not_reported(
    tmp_path, start_s, count
):
    def requests(name, end_s):
        spans = (
            span(at_s + 1, len(name), "GET /" + name, start_ms=at_s * 1000)
            for at_s in range(0, end_s, 3)
        )
        return of_service(name, *spans)

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.store.write(
                batch(requests("shop", start_s), requests("retired", 600))
            )
            stack.clock.now_s = start_s
            stack.restart()
            await stack.tick()
            await stack.tick()
            body = await stack.listing.incidents((T0_NS, stack.clock.wall_ns()))
            assert [each["status"] for each in body["incidents"]] == ["ongoing"]
            return len(stack.alerts())

    assert asyncio.run(run()) == count


def test_outage_whose_spans_stop_keeps_firing_for_a_day(tmp_path):
    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(during(60, 999, query_fails=True), 120)
            await stack.tick(80_000)
            assert _names(stack) == [("firing", INCIDENT)]
            await stack.tick(7_000)
            return stack.alerts()

    _, ended = asyncio.run(run())

    assert ended["annotations"]["outcome"] == "no_data"


def test_known_intermittent_fault_does_not_flap(tmp_path):
    def fault(at_s, request):
        is_failing = 100 <= at_s < 700 and (at_s - 100) % 180 < 30
        return (
            during(0, 999, query_fails=True)(at_s, request) if is_failing else request
        )

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(fault, 1_100)
            return [status for status, _ in _names(stack)]

    # Only its second episode shows that it is intermittent.
    assert asyncio.run(run()) == ["firing", "resolved", "firing", "resolved"]


def test_nothing_is_resolved_while_the_evaluation_lags(tmp_path, monkeypatch):
    async def never_catches_up(*_arguments):
        return False

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.play(during(60, 999, query=400), 120)
            monkeypatch.setattr(stack.listing.evaluator, "catch_up", never_catches_up)
            await stack.tick(500)
            return _names(stack)

    assert asyncio.run(run()) == [("firing", INCIDENT)]


def test_end_of_one_environment_is_reported_while_another_continues(tmp_path):
    def requests(name, times_s):
        first = 1 if name == "prod" else 10**6
        spans = (span(first + at, 1, "GET /", start_ms=at * 1000) for at in times_s)
        resource = (("deployment.environment.name", name),)
        return batch(of_service("shop", *spans, resource=resource))

    async def run():
        async with notifier(tmp_path, _INCIDENTS) as stack:
            await stack.store.write(requests("prod", range(0, 25_000, 30)))
            await stack.store.write(requests("staging", range(0, 26_000, 30)))
            await stack.tick(25_200)
            await stack.tick(200)
            return stack.alerts()

    [alert] = asyncio.run(run())

    assert (alert["status"], alert["labels"]["environment"]) == ("firing", "prod")
