"""Destinations, silences and ``keep_firing_for``."""

import asyncio
import json

import pytest

from kit.stack.alerts import RULES, Stack, rules
from kit.stack.logs import exception_record, log_request
from kit.stack.notifier import PAGE, notifier
from zerostate.errors import ConfigError
from zerostate.stack.alerts.formats.messages import slack_payload
from zerostate.stack.alerts.notifications import Notification
from zerostate.stack.store import logged_exceptions

_SILENCES = "/api/zs/triage/silences"


def _queue(stack, *items):
    notifications = [
        Notification(status, {"alertname": "A", "part": part}, {}, 1)
        for status, part in items
    ]
    stack.alerting.state_store.record("rule", {}, notifications)


async def _silence(stack, labels, duration="1m", **params):
    params |= {"labels": json.dumps(labels), "duration": duration}
    return await stack.http.post(f"{_SILENCES}/add", params=params)


def test_keep_firing_for_bridges_gaps_and_restarts(tmp_path):
    stack = Stack(tmp_path, RULES.replace("for: 3m", "keep_firing_for: 4m"))
    states = []
    for minute, value in enumerate([1, 0, 0, 1, 1, 0, 0, 0, 0, 0]):
        stack.clock.advance(60)
        if minute == 5:
            stack.crash()
            stack.start()
        stack.evaluate(a=float(value))
        stack.deliver()
        states.append(stack.states()["a"])
    stack.close()

    assert states == ["firing"] * 9 + ["resolved"]
    assert stack.webhook.received == [("firing", "a"), ("resolved", "a")]


@pytest.mark.parametrize("suffix", ["", "/", "/api/v2/alerts"])
def test_alertmanager_url_gets_the_api_path(suffix):
    file = rules(f"alertmanager: http://127.0.0.1:1/am{suffix}")

    assert file.destinations[0].settings.url == "http://127.0.0.1:1/am/api/v2/alerts"
    assert file.notify == ("incidents", "errors")


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"webhook: {PAGE}\nslack: {PAGE},{PAGE}", "line 2: slack: expected one URL"),
        (f"slack: {{url: '{PAGE}', env: a}}", "env is not a supported setting"),
        (f"slack: {{url: '{PAGE}', proxy_url: a}}", "proxy_url: expected a URL"),
        (f"slack: {{url: '{PAGE}', tls: {{ca_file: a}}}}", "not encrypted"),
        ("slack: secret", "slack: expected an HTTP URL"),
        (f"slack: {PAGE}\nnotify: [bugs]", "incidents"),
    ],
)
def test_invalid_destination_is_rejected(text, problem):
    with pytest.raises(ConfigError, match=problem):
        rules(text)


def test_slack_message_treats_span_data_as_text():
    text = "<!channel> *a* \ud800" + "&" * 5_000
    annotations = {"summary": text, "link": "http://127.0.0.1:2"}
    notification = Notification("firing", {"alertname": "A"}, annotations, 1)

    message = slack_payload([notification], PAGE)

    section, context = message["blocks"]
    assert section["text"]["type"] == "plain_text"
    shown = section["text"]["text"]
    assert message["text"] == f"{shown}\n{context['elements'][0]['text']}"
    assert shown.startswith("Firing: A\n&lt;!channel&gt; *a* \\ud800&amp;")
    assert shown.endswith("&amp;…")
    assert len(shown) <= 3_000
    assert context["elements"][0]["text"] == f"<{PAGE}/alerts|Open in ZeroState>"


def test_burst_becomes_one_slack_message(tmp_path):
    async def run():
        async with notifier(tmp_path, f"slack: {PAGE}\nnotify: []") as stack:
            _queue(stack, *(("firing", str(part)) for part in range(25)))
            await stack.tick()
            await stack.tick()
            return stack.messages

    [message] = asyncio.run(run())

    assert message["blocks"][-2]["text"]["text"] == "… and 15 more"


def test_silence_holds_alerts_until_it_expires(tmp_path):
    def received(stack):
        return [(each["status"], each["labels"]["part"]) for each in stack.alerts()]

    async def run():
        async with notifier(tmp_path) as stack:
            await _silence(stack, {"alertname": "A"}, comment="private")
            await _silence(stack, {"alertname": "A", "part": "other"}, "1h")
            await stack.triage.erase_text()
            stack.restart()
            _queue(stack, ("resolved", "earlier"), ("firing", "brief"))
            _queue(stack, ("firing", "lasting"), ("resolved", "brief"))
            await stack.tick()
            assert received(stack) == [("resolved", "earlier")]
            assert "private" not in (tmp_path / "triage.json").read_text()
            await stack.tick(40)
            assert received(stack)[1:] == [("firing", "lasting")]
            assert len((await stack.http.get(_SILENCES)).json()["silences"]) == 1

    asyncio.run(run())


def test_silence_changes_are_validated_and_audited_without_text(tmp_path):
    async def run():
        async with notifier(tmp_path) as stack:
            for labels, duration in [
                ({}, "1h"),
                ({"a": ""}, "1h"),
                ({"a": "\ud800"}, "1h"),
                ({"a": "b" * 2_000}, "1h"),
                ({"a": "b"}, ""),
                ({"a": "b"}, "400d"),
            ]:
                assert (await _silence(stack, labels, duration)).status_code == 400
            added = (await _silence(stack, {"service": "shop", "tier": "1"})).json()
            labels = {"resource.service.name": "shop", "span.tier": "1"}
            assert stack.alerting.sender.is_silenced(labels)
            path = f"{_SILENCES}/{added['id']}/expire"
            assert (await stack.http.post(path)).json() == {"silences": []}
            assert (await stack.http.post(path)).status_code == 400
            assert not stack.alerting.sender.is_silenced(labels)

    asyncio.run(run())

    audit = (tmp_path / "audit" / "triage.jsonl").read_text()
    assert [json.loads(e)["state"] for e in audit.splitlines()] == ["active", "expired"]
    assert not any("shop" in f.read_text() for f in (tmp_path / "audit").iterdir())


def test_rule_does_not_resolve_on_a_part_of_the_logged_exceptions(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(logged_exceptions, "MAX_RECORDS", 3)
    expr = '{ event.exception.message = "full" } | count_over_time() > 0'
    text = json.dumps(
        {"groups": [{"name": "g", "rules": [{"alert": "A", "expr": expr}]}]}
    )

    async def run():
        async with notifier(tmp_path, text) as stack:
            await stack.tick(600)
            for messages in (["full"], ["other"] * 4):
                now_ns = stack.clock.wall_ns()
                records = (
                    exception_record("E", each, now_ns + at)
                    for at, each in enumerate(messages, 1)
                )
                await stack.store.log_writer.write_protobuf(log_request(*records))
                await stack.tick(60)
                assert stack.alerting.firing_count() == 1
            [evaluation] = stack.alerting.evaluations.values()
            assert "only the newest 3" in evaluation.error

    asyncio.run(run())
