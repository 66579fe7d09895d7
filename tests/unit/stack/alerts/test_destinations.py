"""Several destinations, their secrets, their pace, and their independence."""

import asyncio
import json
import logging
import sqlite3
from contextlib import closing
from dataclasses import replace
from urllib.parse import parse_qs, urlsplit

import pytest

from kit.stack.alerts import RULES, Stack, rules
from kit.stack.exposition import exposed_lines
from kit.stack.notifier import PAGE, notifier
from zerostate.errors import ConfigError, StoreUnavailableError
from zerostate.stack.alerts import WatchedRules
from zerostate.stack.alerts.news import pending
from zerostate.stack.alerts.notifications import INCIDENT, Notification
from zerostate.stack.alerts.state_store import AlertStateStore
from zerostate.stack.alerts.states import State
from zerostate.stack.alerts.transports.failures import DeliveryError, UnreachableError
from zerostate.stack.app.background_health import (
    background_families,
    background_warnings,
)

_TWO = f"notify: []\nwebhook: [{PAGE}/a, {PAGE}/b]"


class Receivers:
    """Records the requests by the last part of their URL. `fails` may return an error."""

    def __init__(self):
        self.accepted, self.requests = [], 0
        self.fails = lambda _name, _body: None

    async def post(self, url, content):
        self.requests += 1
        name = url.rpartition("/")[2]
        if error := self.fails(name, json.dumps(content)):
            raise error
        self.accepted.append((name, content))

    def parts(self, name):
        return [
            (body["status"], body["commonLabels"]["part"])
            for own, body in self.accepted
            if own == name
        ]


def _run(directory, text, scenario):
    async def run():
        receivers = Receivers()
        async with notifier(directory, text, receivers.post) as stack:
            await scenario(stack, receivers)

    asyncio.run(run())


def _queue(stack, *parts, status="firing", **labels):
    notifications = [
        Notification(status, {"alertname": "A", "part": part, **labels}, {}, 1)
        for part in parts
    ]
    stack.alerting.state_store.record("rule", {}, notifications)


def _metrics(stack):
    lines = exposed_lines(background_families(stack.alerting))
    samples = (line.rsplit(" ", 1) for line in lines if not line.startswith("#"))
    return {series: float(value) for series, value in samples}


def test_failing_destination_neither_delays_nor_repeats_the_others(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda name, _: name == "a" and UnreachableError("is down")
        _queue(stack, "x", "y")
        _queue(stack, "x", status="resolved")
        await stack.tick()
        expected = [("firing", "x"), ("firing", "y"), ("resolved", "x")]
        assert receivers.parts("b") == expected
        assert background_warnings(stack.alerting) == {
            "webhook": "notifications cannot be delivered to webhook: is down"
        }
        metrics, prefix = _metrics(stack), "zerostate_notifications"
        assert metrics[prefix + '_waiting{destination="webhook"}'] == 3
        assert metrics[prefix + '_failing{destination="webhook"}'] == 1
        assert metrics[prefix + '_sent_total{destination="webhook-2"}'] == 3
        stack.restart()
        receivers.fails = lambda *_: None
        await stack.tick()
        assert receivers.parts("a") == receivers.parts("b") == expected
        state = stack.alerting.state_store
        assert (state.notifications, state.deliveries) == ({}, {})
        assert background_warnings(stack.alerting) == {}

    _run(tmp_path, _TWO, scenario)


def test_hanging_destination_does_not_delay_the_others(tmp_path):
    async def run():
        delivered = asyncio.Event()

        async def post(url, _content):
            await (asyncio.Event().wait() if url.endswith("a") else asyncio.sleep(0))
            delivered.set()

        async with notifier(tmp_path, _TWO, post) as stack:
            _queue(stack, "x")
            sending = asyncio.create_task(stack.alerting.sender.run())
            await asyncio.wait_for(delivered.wait(), 60)
            sending.cancel()
            await asyncio.wait([sending])

    asyncio.run(run())


@pytest.mark.parametrize("kind", ["webhook", "slack"])
def test_rejected_messages_block_no_others_and_are_finally_dropped(tmp_path, kind):
    async def scenario(stack, receivers):
        receivers.fails = lambda _, body: "bad" in body and DeliveryError("HTTP 500")
        _queue(stack, *(f"bad-{number}" for number in range(5)))
        for number in range(30):
            _queue(stack, f"good-{number}")
            for _ in range(6):
                await stack.tick(60)
            assert f"good-{number}" in json.dumps(receivers.accepted)
        assert stack.alerting.state_store.notifications == {}
        name = f'zerostate_notifications_dropped_total{{destination="{kind}"}}'
        assert _metrics(stack)[name] == 5

    _run(tmp_path, f"notify: []\n{kind}: {PAGE}/a", scenario)


def test_long_outage_drops_nothing_and_is_probed_with_few_requests(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda *_: DeliveryError("HTTP 503")
        _queue(stack, *map(str, range(20)))
        for _ in range(10):
            await stack.tick(3_600)
        assert receivers.requests == 30
        receivers.fails = lambda *_: None
        await stack.tick()
        assert receivers.parts("a") == [("firing", str(n)) for n in range(20)]

    _run(tmp_path, f"notify: []\nwebhook: {PAGE}/a", scenario)


def test_slack_gets_one_message_per_second_and_none_before_retry_after(tmp_path):
    async def scenario(stack, receivers):
        _queue(stack, "x", "y", "z")
        counts = []
        for seconds in (0, 0.5, 0.5):
            await stack.tick(seconds)
            counts.append(receivers.requests)
        receivers.fails = lambda *_: DeliveryError("HTTP 429", 30)
        for seconds in (1, 29, 1):
            stack.alerting.sender.wake()
            await stack.tick(seconds)
            counts.append(receivers.requests)
        assert counts == [1, 1, 2, 3, 3, 4]

    _run(tmp_path, f"notify: []\nslack: {PAGE}/a", scenario)


def test_slack_summary_shows_incidents_first(tmp_path):
    async def scenario(stack, receivers):
        _queue(stack, *map(str, range(20)))
        _queue(stack, "", alertname=INCIDENT)
        await stack.tick()
        [(_, message)] = receivers.accepted
        assert message["text"].startswith("Incident opened")

    _run(tmp_path, f"notify: []\nslack: {PAGE}/a", scenario)


@pytest.mark.parametrize(
    ("others", "unknown"), [("", "prod staging"), (f", {PAGE}/all", "all")]
)
def test_destination_gets_only_its_environment(tmp_path, others, unknown):
    limited = (f"{{url: '{PAGE}/{e}', environment: {e}}}" for e in ("prod", "staging"))

    async def scenario(stack, receivers):
        _queue(stack, "incident", environment="prod")
        _queue(stack, "rule", **{"resource.deployment.environment.name": "staging"})
        _queue(stack, "unknown")
        await stack.tick()
        for part, names in (("incident", "prod"), ("rule", "staging")):
            assert ("firing", part) in receivers.parts(names)
        assert ("firing", "incident") not in receivers.parts("staging")
        names = (n for n, body in receivers.accepted if "unknown" in json.dumps(body))
        assert sorted(names) == unknown.split()

    _run(tmp_path, f"notify: []\nwebhook: [{', '.join(limited)}{others}]", scenario)


def test_silence_does_not_withhold_a_resolution_from_a_destination_that_was_told(
    tmp_path,
):
    async def scenario(stack, receivers):
        receivers.fails = lambda name, _: name == "a" and UnreachableError("is down")
        _queue(stack, "x")
        await stack.tick()
        params = {"labels": '{"part": "x"}', "duration": "1h"}
        await stack.http.post("/api/zs/triage/silences/add", params=params)
        receivers.fails = lambda *_: None
        _queue(stack, "x", status="resolved")
        await stack.tick()
        assert receivers.parts("a") == []
        assert receivers.parts("b") == [("firing", "x"), ("resolved", "x")]
        assert stack.alerting.state_store.notifications == {}

    _run(tmp_path, _TWO, scenario)


def test_rotated_secret_is_reloaded_and_gets_the_queue(tmp_path, monkeypatch):
    secret = tmp_path / "secret"
    secret.write_text("revoked\r\n")
    monkeypatch.setenv("HOOK_HOST", PAGE)

    async def scenario(stack, receivers):
        receivers.fails = lambda name, _: name == "revoked" and DeliveryError("404")
        _queue(stack, "x")
        await stack.tick()
        secret.write_text("new\n")
        await stack.tick()
        await stack.tick()
        assert receivers.parts("new") == [("firing", "x")]
        assert stack.alerting.sender.problem == ""

    text = f"notify: []\nwebhook: ${{env:HOOK_HOST}}/${{file:{secret}}}"
    _run(tmp_path, text, scenario)


def test_checking_a_file_reads_no_secret(tmp_path):
    text = f"slack: ${{file:{tmp_path}/missing}}"
    (tmp_path / "alerts.yaml").write_text(text)

    assert rules(text).destinations == ()
    with pytest.raises(ConfigError, match="missing"):
        WatchedRules(tmp_path / "alerts.yaml")


@pytest.mark.parametrize("value", ["", "''", "[]", "${env:NO_SUCH_URL}", "{url: }"])
def test_empty_destination_gets_a_warning(tmp_path, caplog, value):
    async def scenario(stack, _receivers):
        assert "destinations" in background_warnings(stack.alerting)

    with caplog.at_level(logging.WARNING):
        _run(tmp_path, f"groups: []\nslack: {value}", scenario)

    assert "line 2: slack is empty" in caplog.text
    assert ("NO_SUCH_URL" in caplog.text) == ("env" in value)


def test_link_of_a_resolved_alert_has_its_query_and_its_whole_period(tmp_path):
    stack = Stack(tmp_path, RULES.replace("for: 3m", "for: 0s"))
    for value in (1.0, 1.0, 1.0, 0.0):
        stack.clock.advance(60)
        stack.evaluate(a=value)
        stack.deliver()
    stack.close()

    [alert] = stack.webhook.messages[-1]["alerts"]
    link = parse_qs(urlsplit(alert["generatorURL"]).query)
    assert link["traceql"] == ['{ status = error } | { .part = "a" }']
    assert link["start"][0] < alert["startsAt"] < alert["endsAt"] < link["end"][0]


def test_queue_of_format_1_is_delivered(tmp_path):
    body = {"status": "firing", "labels": {}, "annotations": {}, "starts_ns": 1}
    with closing(sqlite3.connect(tmp_path / "alerts.db")) as db, db:
        db.executescript(
            "create table alert(rule text, series text, body text);"
            "create table notice(number integer primary key, body text);"
            "pragma user_version=1"
        )
        db.execute("insert into notice values(7, ?)", [json.dumps(body)])

    with closing(AlertStateStore(tmp_path)) as state:
        assert state.notifications == {7: Notification(**body)}
        state.acknowledge(7)


def test_headers_that_are_not_a_mapping_are_not_quoted():
    with pytest.raises(ConfigError, match="headers") as caught:
        rules(f"slack: {{url: '{PAGE}', headers: 'Authorization: Bearer secret'}}")

    assert "secret" not in str(caught.value)


def test_destinations_that_differ_only_in_their_headers_are_both_served(tmp_path):
    tenants = (f"{{url: '{PAGE}/a', headers: {{Tenant: {e}}}}}" for e in "xyyx")

    async def scenario(stack, receivers):
        _queue(stack, "x")
        await stack.tick()
        assert receivers.parts("a") == [("firing", "x")] * 2
        assert len({e.destination.id for e in stack.alerting.sender.channels}) == 2

    _run(tmp_path, f"notify: []\nwebhook: [{', '.join(tenants)}]", scenario)


def test_restart_without_a_failing_destination_empties_the_queue_in_a_week(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda name, _: name == "a" and UnreachableError("is down")
        _queue(stack, "x")
        await stack.tick()
        (tmp_path / "alerts.yaml").write_text(f"notify: []\nwebhook: {PAGE}/b")
        stack.restart()
        sender, is_sending = stack.alerting.sender, asyncio.Event()

        async def send():
            is_sending.set()

        sender.channels[0].send = send
        running = asyncio.create_task(sender.run())
        await is_sending.wait()
        running.cancel()
        await asyncio.wait([running])
        stack.clock.now_s += 8 * 86_400
        stack.restart()
        await stack.alerting.sender.send_all()
        assert stack.alerting.state_store.notifications == {}

    _run(tmp_path, _TWO, scenario)


def test_deletion_waits_for_a_working_destination_while_another_fails(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda name, _: name == "a" and UnreachableError("is down")
        _queue(stack, "x")
        await stack.tick()
        _queue(stack, "x", status="resolved")
        with pytest.raises(StoreUnavailableError, match="waiting for the webhook"):
            await stack.alerting.erase_orphaned()
        await stack.tick()
        await stack.alerting.erase_orphaned()
        assert receivers.parts("b") == [("firing", "x"), ("resolved", "x")]
        assert stack.alerting.state_store.notifications == {}

    _run(tmp_path, _TWO, scenario)


def test_deletion_does_not_wait_for_a_notification_without_a_destination(tmp_path):
    async def scenario(stack, _receivers):
        _queue(stack, "x", environment="staging")
        await stack.tick()
        await stack.alerting.erase_orphaned()
        assert stack.alerting.state_store.notifications == {}

    _run(tmp_path, f"webhook: {{url: '{PAGE}/a', environment: prod}}", scenario)


def test_deletion_does_not_change_the_destinations_of_a_notification(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda *_: UnreachableError("is down")
        for environment in ("prod", "private"):
            _queue(stack, "x", alertname=INCIDENT, environment=environment)
        await stack.tick()
        await stack.alerting.erase_orphaned()
        receivers.fails = lambda *_: None
        await stack.tick()
        assert sorted(name for name, _ in receivers.accepted) == ["all", "all", "prod"]
        assert "private" not in json.dumps(receivers.accepted)

    limited = f"{{url: '{PAGE}/prod', environment: prod}}"
    _run(tmp_path, f"notify: []\nwebhook: [{limited}, {PAGE}/all]", scenario)


def test_alertmanager_is_renewed_only_with_the_alerts_of_its_environment(tmp_path):
    async def scenario(stack, receivers):
        alerts = {
            name: replace(pending({"environment": name}, {}, 1, 1), state=State.FIRING)
            for name in ("prod", "staging")
        }
        stack.alerting.state_store.record("rule", alerts, [])
        await stack.alerting.sender.send_all()
        [(_, [renewed])] = receivers.accepted
        assert renewed["labels"] == {"environment": "prod"}

    _run(tmp_path, f"alertmanager: {{url: '{PAGE}', environment: prod}}", scenario)


def test_message_without_a_response_is_never_dropped(tmp_path):
    async def scenario(stack, receivers):
        receivers.fails = lambda _, body: "slow" in body and UnreachableError("timeout")
        _queue(stack, "slow")
        for number in range(8):
            _queue(stack, str(number))
            await stack.tick(1_000)
        receivers.fails = lambda *_: None
        await stack.tick()
        assert receivers.parts("a")[-1] == ("firing", "slow")

    _run(tmp_path, f"notify: []\nwebhook: {PAGE}/a", scenario)
