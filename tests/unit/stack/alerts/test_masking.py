"""No field of a notification carries a credential to a destination."""

import json
import sqlite3
from contextlib import closing
from dataclasses import asdict

import pytest
from starlette.applications import Starlette

from kit.stack.alerts import RULES, Stack, rules
from kit.stack.client import AppClient
from kit.stack.notifier import PAGE
from zerostate.stack.alerts.formats.kinds import KINDS
from zerostate.stack.alerts.label_hashes import label_hash, silence_hashes
from zerostate.stack.alerts.masking import masked
from zerostate.stack.alerts.notifications import (
    ERROR_GROUP,
    INCIDENT,
    LIMIT,
    Notification,
    page_path,
)
from zerostate.stack.api.native.alerts import AlertsApi

SECRET = "hunter2"
URL = f"amqp://shop:{SECRET}@broker/orders"
MASKED_URL = "amqp://REDACTED@broker/orders"

SETTINGS = {
    "telegram": f"{PAGE}/bot1:a/sendMessage?chat_id=7",
    "email": "{url: 'smtp://127.0.0.1:1', from: a@example.com, to: b@example.com}",
}


@pytest.fixture
def stack(tmp_path):
    with closing(Stack(tmp_path, RULES.replace("for: 3m", "for: 0s"))) as harness:
        harness.clock.advance(300)
        yield harness


def _step(stack, *parts):
    """Let `parts` fail, and return the number of alerts that fire at the receiver."""
    stack.clock.advance(60)
    stack.evaluate(**dict.fromkeys(parts, 1.0))
    stack.deliver()
    last = {each["groupKey"]: each["status"] for each in stack.webhook.messages}
    return list(last.values()).count("firing")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("name", ["Rule", INCIDENT, ERROR_GROUP, LIMIT])
def test_payload_has_no_secret_in_any_field(kind, name):
    [destination] = rules(f"{kind}: {SETTINGS.get(kind, PAGE + '/a')}").destinations
    path = page_path("/errors", 0, 1, environment=URL)
    annotations = dict.fromkeys(("summary", "title", "errors", "reasons", "other"), URL)
    annotations["link"] = URL if name == "Rule" else PAGE + path
    labels = {"alertname": name, "environment": URL}
    notification = Notification("firing", labels, annotations, 1, path=path)

    body = json.dumps(destination.payload([notification], PAGE, 1))

    assert SECRET not in body
    assert "REDACTED" in body
    assert f"{PAGE}/errors?start=" in body


def test_alerts_that_differ_only_in_a_secret_resolve_separately(stack, caplog):
    second, third = (URL.replace(SECRET, SECRET + suffix) for suffix in "ab")

    assert [_step(stack, URL), _step(stack, URL, second, third)] == [1, 3]
    assert [_step(stack, third), _step(stack)] == [1, 0]
    assert SECRET not in json.dumps(stack.webhook.messages) + caplog.text
    ids = {each["commonLabels"].get("series_id") for each in stack.webhook.messages}
    assert ids == {None, "1", "2"}


def test_silence_matches_the_original_label(stack):
    stack.alerting.sender.is_silenced = lambda labels: labels["part"] == URL

    assert _step(stack, URL) == 0


def test_api_shows_only_masked_labels(stack):
    stack.alerting.sender.is_silenced = lambda labels: labels["part"] == URL
    stack.evaluate(**{URL: 1.0})
    api = AlertsApi(stack.alerting, stack.reader, lambda: 0)

    response = AppClient(Starlette(routes=api.routes())).get("/api/zs/alerts")

    [alert] = response.json()["rules"][0]["alerts"]
    assert (alert["labels"]["part"], alert["silenced"]) == (MASKED_URL, True)
    assert SECRET not in response.text


def test_notification_stored_with_a_secret_is_masked_after_a_restart(stack):
    queued = Notification("firing", {"alertname": "Old", "part": URL}, {}, 1)
    stack.alerting.state_store.record("old", {}, [queued])
    stack.crash()
    stack.start()
    stack.deliver()

    assert stack.webhook.received == [("firing", MASKED_URL)]


@pytest.mark.parametrize(
    "message",
    [
        json.dumps(json.dumps({"token": SECRET})),
        json.dumps(["db", "--password", SECRET]),
        f"rejected:\nBearer {SECRET}{SECRET}",
    ],
)
def test_link_omits_a_filter_with_an_escaped_secret(message: str) -> None:
    query = f"{{ statusMessage = {json.dumps(message)} }}"
    path = page_path("/alerts", 0, 1, traceql=query)
    notification = Notification("firing", {"alertname": "Rule"}, {}, 1, path=path)

    assert masked(notification).path == page_path("/alerts", 0, 1)


def _is_secret_stored(stack):
    files = stack.directory.glob("alerts.db*")
    return any(SECRET.encode() in file.read_bytes() for file in files)


def test_masked_alerts_keep_their_identity_after_a_restart(stack):
    other = URL.replace(SECRET, SECRET + "a")
    _step(stack, URL, other)
    stack.crash()
    assert not _is_secret_stored(stack)
    stack.start()
    stack.loop.run(stack.alerting.erase_orphaned())
    stack.clock.advance(600)

    assert [_step(stack, URL, other), _step(stack, other), _step(stack)] == [2, 1, 0]
    assert len(stack.webhook.messages) == 4


def test_silence_matches_the_original_label_after_restarts(stack):
    stack.evaluate(**{URL: 1.0})
    for _ in range(2):
        store = stack.alerting.state_store
        store.rewrite(1, store.notifications[1])
        store.vacuum()
        stack.crash()
        stack.start()

    hashes = silence_hashes(stack.alerting.state_store.notifications[1].labels.items())
    assert {label_hash(("part", URL)), label_hash(("part", MASKED_URL))} <= hashes
    assert label_hash(("part", URL.replace(SECRET, "other"))) not in hashes


def test_rows_of_format_2_are_masked_and_their_alert_continues(stack):
    stack.evaluate(**{URL: 1.0})
    store = stack.alerting.state_store
    [[(key, alert)]] = (each.items() for each in store.alerts.values())
    series = json.dumps(dict.fromkeys(json.loads(key), URL))
    stack.crash()
    with closing(sqlite3.connect(stack.directory / "alerts.db")) as db, db:
        db.execute("pragma secure_delete=off")
        db.execute("pragma user_version=2")
        db.execute(
            "update alert set series=?, body=?", (series, json.dumps(asdict(alert)))
        )
        db.execute(
            "update notice set body=?", [json.dumps(asdict(store.notifications[1]))]
        )
        db.execute("insert into notice values(2, ?)", [URL * 10_000])
        db.execute("delete from notice where number=2")

    stack.start()
    stack.clock.advance(600)

    assert [_step(stack, URL), _step(stack)] == [1, 0]
    assert stack.webhook.received == [("firing", MASKED_URL), ("resolved", MASKED_URL)]
    stack.crash()
    assert not _is_secret_stored(stack)
