"""Rule scheduling, alert state transitions, notification delivery and the alerts API."""

import asyncio
import os
from itertools import pairwise
from types import SimpleNamespace

import pytest
from starlette.applications import Starlette

from kit.stack.alerts import RULES, Stack
from kit.stack.client import AppClient
from kit.stack.stores import file_size_limit
from kit.stack.virtual_time import run_jumping
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.alerts.alerting import POLL_INTERVAL_S
from zerostate.stack.alerts.sender import Sender
from zerostate.stack.alerts.state_store import STATE_FILE_NAME
from zerostate.stack.alerts.transports.failures import UnreachableError
from zerostate.stack.api.native.alerts import AlertsApi


@pytest.fixture
def stack(tmp_path):
    harness = Stack(tmp_path)
    yield harness
    harness.close()


def _next_minute(stack, **values):
    stack.clock.advance(60)
    stack.evaluate(**values)


def _api(stack):
    api = AlertsApi(stack.alerting, stack.reader, lambda: 0, stack.clock)
    return AppClient(Starlette(routes=api.routes()))


def test_alert_goes_from_pending_to_firing_to_resolved(stack):
    history = []
    for values in ({}, *[{"a": 2.0}] * 4, {}, {}):
        _next_minute(stack, **values)
        stack.deliver()
        history.append((stack.states().get("a"), len(stack.webhook.received)))

    assert history == [
        (None, 0),
        *[("pending", 0)] * 3,
        ("firing", 1),
        ("resolved", 2),
        ("resolved", 2),
    ]


def test_payload_uses_alertmanager_format(stack):
    for _ in range(4):
        _next_minute(stack, a=2.0)
    _next_minute(stack)
    stack.deliver()

    firing, resolved = stack.webhook.messages
    labels = {"alertname": "Failures", "part": "a", "severity": "page"}
    link = firing["alerts"][0]["generatorURL"]
    [(_, rule)] = stack.alerting.watched.rules.rules()
    assert link.startswith(f"http://127.0.0.1:16686/alerts?rule={rule.id}&")
    assert firing == {
        "version": "4",
        "groupKey": '{}:{alertname="Failures", part="a", severity="page"}',
        "truncatedAlerts": 0,
        "status": "firing",
        "receiver": "webhook",
        "groupLabels": labels,
        "commonLabels": labels,
        "commonAnnotations": {"summary": "a: 2"},
        "externalURL": "http://127.0.0.1:16686",
        "alerts": [
            {
                "status": "firing",
                "labels": labels,
                "annotations": {"summary": "a: 2"},
                "startsAt": "2027-01-15T08:04:00Z",
                "endsAt": "0001-01-01T00:00:00Z",
                "generatorURL": link,
                "fingerprint": firing["alerts"][0]["fingerprint"],
            }
        ],
    }
    [ended] = resolved["alerts"]
    assert (resolved["status"], ended["status"]) == ("resolved", "resolved")
    assert ended["endsAt"] == "2027-01-15T08:05:00Z"
    assert ended["fingerprint"] == firing["alerts"][0]["fingerprint"]


def test_api_reports_state_value_and_error(stack):
    _next_minute(stack, a=2.0, b=3.0)
    [rule] = _api(stack).get("/api/zs/alerts").json()["rules"]
    assert (rule["state"], rule["value"], rule["lastError"]) == ("pending", 3.0, None)
    assert rule["since"] == rule["lastEvaluation"] == "2027-01-15T08:01:00Z"
    assert [alert["labels"]["part"] for alert in rule["alerts"]] == ["a", "b"]

    _next_minute(stack, **{f"part{number}": 1.0 for number in range(1_001)})
    [rule] = _api(stack).get("/api/zs/alerts").json()["rules"]
    assert rule["state"] == "pending"
    assert "1001 series, the limit is 1000" in rule["lastError"]


def test_api_is_empty_without_rules(stack):
    api = AlertsApi(None, stack.reader, lambda: 0)
    response = AppClient(Starlette(routes=api.routes())).get("/api/zs/alerts").json()

    assert response == {"file": None, "problem": None, "webhook": None, "rules": []}


def test_store_is_not_queried_between_evaluations(stack):
    _next_minute(stack)
    stack.reader.series = None
    stack.clock.advance(30)

    assert stack.loop.run(stack.alerting.evaluate_due()) == POLL_INTERVAL_S
    stack.clock.advance(27)
    assert stack.loop.run(stack.alerting.evaluate_due()) == 3.0


def _write(stack, text):
    stack.file.write_text(text)
    # Writes in quick succession may get the same modification time.
    os.utime(stack.file, (0, hash(text) % 10**9))


def test_reload_resolves_alerts_of_removed_rules(stack):
    for _ in range(4):
        _next_minute(stack, a=2.0)
    _write(stack, RULES.replace("Failures", "Others"))
    _next_minute(stack, a=2.0)
    assert stack.states() == {"a": "firing"}

    _next_minute(stack, a=2.0)
    stack.deliver()
    assert stack.states() == {"a": "pending"}
    assert stack.webhook.received == [("firing", "a"), ("resolved", "a")]


@pytest.mark.parametrize("text", ["", "groups: 1", RULES.replace("> 0", "> ")])
def test_invalid_file_keeps_previous_rules(stack, text, caplog):
    for _ in range(3):
        _next_minute(stack, a=2.0)
    _write(stack, text)
    for _ in range(2):
        _next_minute(stack, a=2.0)

    assert stack.states() == {"a": "firing"}
    assert "keeping the previous rules" in caplog.text
    assert "alerts.yaml: " in _api(stack).get("/api/zs/alerts").json()["problem"]


def test_deleted_file_keeps_previous_rules(stack):
    stack.file.unlink()
    for _ in range(4):
        _next_minute(stack, a=2.0)

    assert stack.states() == {"a": "firing"}


def test_alerting_continues_while_disk_writes_fail(stack):
    with file_size_limit(1):
        for _ in range(4):
            _next_minute(stack, a=2.0)
        stack.deliver()
    assert stack.webhook.received == [("firing", "a")]

    _next_minute(stack, a=2.0, b=1.0)
    stack.crash()
    stack.start()
    assert stack.states() == {"a": "firing", "b": "pending"}


def test_corrupt_state_file_is_reported(tmp_path):
    (tmp_path / STATE_FILE_NAME).write_bytes(b"no database" * 100)

    with pytest.raises(StoreCorruptError, match="delete it to reset the alert state"):
        Stack(tmp_path)


def test_state_file_is_locked_against_second_stack(stack):
    stack.evaluate()

    with pytest.raises(StoreUnavailableError, match="locked"):
        Stack(stack.directory)


def test_notification_is_retried_until_acknowledged(stack):
    for _ in range(4):
        _next_minute(stack, a=2.0)
    stack.webhook.is_up = False
    stack.deliver()
    status = _api(stack).get("/api/zs/alerts").json()["webhook"]
    assert status == {"waiting": 1, "problem": "is down"}

    stack.webhook.is_up = True
    stack.deliver()
    stack.deliver()
    assert stack.webhook.received == [("firing", "a")]
    status = _api(stack).get("/api/zs/alerts").json()["webhook"]
    assert status == {"waiting": 0, "problem": None}


def test_retries_back_off_exponentially_while_webhook_is_down(stack):
    for _ in range(4):
        _next_minute(stack, a=2.0)
    attempts_s = []

    def now_ns():
        return round(asyncio.get_running_loop().time() * 10**9)

    async def fail(_url, _content):
        attempts_s.append(asyncio.get_running_loop().time())
        raise UnreachableError("is down")

    async def write(change):
        change()

    async def run_for_minutes():
        sender = Sender(
            stack.alerting.state_store,
            "",
            write=write,
            firing=list,
            is_silenced=lambda _: False,
            post=fail,
            clock=SimpleNamespace(monotonic_ns=now_ns, wall_ns=now_ns),
        )
        sender.configure(each.destination for each in stack.alerting.sender.channels)
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(sender.run(), 100)

    run_jumping(run_for_minutes())
    # An attempt starts at the first poll after its backoff.
    delays_s = [after - before for before, after in pairwise(attempts_s)]
    assert [int(each + 0.01) for each in delays_s] == [1, 2, 4, 8, 16, 30, 30]
