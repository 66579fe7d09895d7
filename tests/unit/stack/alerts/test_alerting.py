"""Rules over time: what is evaluated when, and what the API tells."""

import asyncio
import os

import pytest
from starlette.applications import Starlette

from kit.nobody import NOBODY
from kit.stack.alerts import RULES, Stack
from kit.stack.client import AppClient
from kit.stack.stores import files_at_most
from kit.stack.virtual_time import run_jumping
from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.alerts import AlertsApi
from zerostate.stack.alerts.alerting import LOOK_S
from zerostate.stack.alerts.sender import Sender
from zerostate.stack.alerts.state_store import BOOK_NAME
from zerostate.stack.alerts.webhook import UnreachableError


@pytest.fixture
def stack(tmp_path):
    found = Stack(tmp_path)
    yield found
    found.close()


def _minute(stack, **values):
    stack.clock.advance(60)
    stack.evaluate(**values)


def _api(stack):
    api = AlertsApi(stack.alerting, stack.reader, lambda: 0, stack.clock)
    return AppClient(Starlette(routes=api.routes()))


def test_an_alert_is_pending_then_fires_then_ends(stack):
    told = []
    for values in ({}, *[{"a": 2.0}] * 4, {}, {}):
        _minute(stack, **values)
        stack.tell()
        told.append((stack.states().get("a"), len(stack.webhook.told)))

    assert told == [
        (None, 0),
        *[("pending", 0)] * 3,
        ("firing", 1),
        ("resolved", 2),
        ("resolved", 2),
    ]


def test_a_message_has_alertmanagers_form(stack):
    for _ in range(4):
        _minute(stack, a=2.0)
    _minute(stack)
    stack.tell()

    firing, resolved = stack.webhook.messages
    labels = {"alertname": "Failures", "part": "a", "severity": "page"}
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
                "generatorURL": "http://127.0.0.1:16686",
                "fingerprint": firing["alerts"][0]["fingerprint"],
            }
        ],
    }
    [ended] = resolved["alerts"]
    assert (resolved["status"], ended["status"]) == ("resolved", "resolved")
    assert ended["endsAt"] == "2027-01-15T08:05:00Z"
    assert ended["fingerprint"] == firing["alerts"][0]["fingerprint"]


def test_the_api_tells_states_values_and_errors(stack):
    _minute(stack, a=2.0, b=3.0)
    [rule] = _api(stack).get("/api/zs/alerts").json()["rules"]
    assert (rule["state"], rule["value"], rule["lastError"]) == ("pending", 3.0, None)
    assert rule["since"] == rule["lastEvaluation"] == "2027-01-15T08:01:00Z"
    assert [one["labels"]["part"] for one in rule["alerts"]] == ["a", "b"]

    _minute(stack, **{f"part{number}": 1.0 for number in range(1_001)})
    [rule] = _api(stack).get("/api/zs/alerts").json()["rules"]
    assert rule["state"] == "pending"
    assert "1001 series; the limit is 1000" in rule["lastError"]


def test_without_rules_the_api_has_none(stack):
    api = AlertsApi(None, stack.reader, lambda: 0)
    found = AppClient(Starlette(routes=api.routes())).get("/api/zs/alerts").json()

    assert found == {"file": None, "problem": None, "webhook": None, "rules": []}


def test_between_two_evaluations_nothing_is_asked(stack):
    _minute(stack)
    stack.reader.series = None
    stack.clock.advance(30)

    assert stack.loop.run(stack.alerting.evaluate_due()) == LOOK_S
    stack.clock.advance(27)
    assert stack.loop.run(stack.alerting.evaluate_due()) == 3.0


def _write(stack, text):
    stack.file.write_text(text)
    # Two files written at once may have the same time.
    os.utime(stack.file, (0, hash(text) % 10**9))


def test_a_changed_file_is_taken_up_and_alerts_of_removed_rules_end(stack):
    for _ in range(4):
        _minute(stack, a=2.0)
    _write(stack, RULES.replace("Failures", "Others"))
    _minute(stack, a=2.0)
    assert stack.states() == {"a": "firing"}

    _minute(stack, a=2.0)
    stack.tell()
    assert stack.states() == {"a": "pending"}
    assert stack.webhook.told == [("firing", "a"), ("resolved", "a")]


@pytest.mark.parametrize("text", ["", "groups: 1", RULES.replace("> 0", "> ")])
def test_a_wrong_file_leaves_the_former_rules_in_force(stack, text, caplog):
    for _ in range(3):
        _minute(stack, a=2.0)
    _write(stack, text)
    for _ in range(2):
        _minute(stack, a=2.0)

    assert stack.states() == {"a": "firing"}
    assert "the former rules stay in force" in caplog.text
    assert "alerts.yaml: " in _api(stack).get("/api/zs/alerts").json()["problem"]


def test_a_file_that_is_gone_leaves_the_rules_in_force(stack):
    stack.file.unlink()
    for _ in range(4):
        _minute(stack, a=2.0)

    assert stack.states() == {"a": "firing"}


def test_alerts_go_on_while_the_disk_refuses(stack):
    with files_at_most(1):
        for _ in range(4):
            _minute(stack, a=2.0)
        stack.tell()
    assert stack.webhook.told == [("firing", "a")]

    _minute(stack, a=2.0, b=1.0)
    stack.die()
    stack.start()
    assert stack.states() == {"a": "firing", "b": "pending"}


def test_a_damaged_book_is_told(tmp_path):
    (tmp_path / BOOK_NAME).write_bytes(b"no database" * 100)

    with pytest.raises(StoreCorruptError, match="alerts begin anew"):
        Stack(tmp_path)


def test_two_stacks_do_not_share_a_book(stack):
    stack.evaluate()

    with pytest.raises(StoreUnavailableError, match="locked"):
        Stack(stack.directory)


def test_what_waits_is_sent_again_until_it_is_confirmed(stack):
    for _ in range(4):
        _minute(stack, a=2.0)
    stack.webhook.is_up = False
    stack.tell()
    told = _api(stack).get("/api/zs/alerts").json()["webhook"]
    assert told == {"waiting": 1, "problem": "is down"}

    stack.webhook.is_up = True
    stack.tell()
    stack.tell()
    assert stack.webhook.told == [("firing", "a")]
    told = _api(stack).get("/api/zs/alerts").json()["webhook"]
    assert told == {"waiting": 0, "problem": None}


def test_the_pause_grows_while_a_webhook_is_away(stack):
    for _ in range(4):
        _minute(stack, a=2.0)
    tried_s = []

    async def refuse(_url, _content):
        tried_s.append(round(asyncio.get_running_loop().time() - started_s))
        raise UnreachableError("is down")

    async def run_for_minutes():
        nonlocal started_s
        started_s = asyncio.get_running_loop().time()
        sender = Sender(stack.alerting.book, "", stack.loop.run, refuse)
        sender.url = f"http://{NOBODY}"
        sender.wake()
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(sender.run(), 200)

    started_s = 0.0
    run_jumping(run_for_minutes())
    assert tried_s == [0, 1, 3, 7, 15, 31, 63, 123, 183]
