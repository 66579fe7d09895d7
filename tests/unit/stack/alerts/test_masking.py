"""No field of a notification carries a credential to a destination."""

import json
from contextlib import closing
from typing import get_args

import pytest

from kit.stack.alerts import RULES, Stack, rules
from kit.stack.notifier import PAGE
from zerostate.stack.alerts.destinations import Kind
from zerostate.stack.alerts.masking import masked
from zerostate.stack.alerts.notifications import (
    ERROR_GROUP,
    INCIDENT,
    LIMIT,
    Notification,
    page_path,
)
from zerostate.stack.alerts.transports.payloads import build_payload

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


@pytest.mark.parametrize("kind", get_args(Kind))
@pytest.mark.parametrize("name", ["Rule", INCIDENT, ERROR_GROUP, LIMIT])
def test_payload_has_no_secret_in_any_field(kind, name):
    [destination] = rules(f"{kind}: {SETTINGS.get(kind, PAGE + '/a')}").destinations
    path = page_path("/errors", 0, 1, environment=URL)
    annotations = dict.fromkeys(("summary", "title", "errors", "reasons", "other"), URL)
    annotations["link"] = URL if name == "Rule" else PAGE + path
    labels = {"alertname": name, "environment": URL}
    notification = Notification("firing", labels, annotations, 1, path=path)

    body = json.dumps(build_payload(destination, [notification], PAGE, 1))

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
