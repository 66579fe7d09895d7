"""The settings, formats and limits of email and chats."""

import asyncio
import json

import pytest

from kit.stack.alerts import rules
from kit.stack.notifier import PAGE, notifier
from zerostate.errors import ConfigError
from zerostate.stack.alerts.notifications import INCIDENT, Notification
from zerostate.stack.alerts.transports.failures import UnreachableError

_MAIL = "url: 'smtp://127.0.0.1:1', from: a@example.com, to: b@example.com"
_RUNBOOK = "https://wiki.example/payments"
_SETTINGS = {
    "slack": PAGE,
    "discord": PAGE,
    "telegram": f"{PAGE}/bot1:secret/sendMessage?chat_id=-7",
    "teams": PAGE,
    "ntfy": f"{PAGE}/secret",
    "email": f"{{{_MAIL}}}",
}


def _payload(kind, text):
    annotations = {"summary": text, "errors": text, "link": PAGE}
    return _body(kind, Notification("firing", {"alertname": INCIDENT}, annotations, 1))


def _alert(kind, path="", **annotations):
    annotations["summary"] = "Payments fail"
    alert = Notification("firing", {"alertname": "Errors"}, annotations, 1, path=path)
    return json.dumps(_body(kind, alert))


def _body(kind, notification):
    [destination] = rules(f"{kind}: {_SETTINGS[kind]}").destinations
    return destination.payload([notification], PAGE, 1)


@pytest.mark.parametrize("kind", _SETTINGS)
def test_burst_is_retried_and_sent_as_one_message(tmp_path, kind):
    bodies = []

    async def post(_url, content):
        bodies.append(json.dumps({**content, "blocks": None}))
        if len(bodies) == 1:
            raise UnreachableError("is down")

    async def run():
        text = f"notify: []\n{kind}: {_SETTINGS[kind]}"
        async with notifier(tmp_path, text, post) as stack:
            labels = ({"alertname": f"A{number}"} for number in range(12))
            batch = [Notification("firing", each, {}, 1) for each in labels]
            stack.alerting.state_store.record("rule", {}, batch)
            for _ in range(3):
                await stack.tick(15)

    asyncio.run(run())

    _, body = bodies
    assert all(part in body for part in ("A0", "A9", "and 2 more", f"{PAGE}/alerts"))


@pytest.mark.parametrize(
    ("kind", "limit", "window_s"),
    [
        ("slack", 60, 60),
        ("discord", 30, 60),
        ("telegram", 20, 60),
        ("teams", 25, 300),
        ("ntfy", 12, 60),
    ],
)
def test_steady_alerts_are_sent_promptly_within_the_rate_limit(
    tmp_path, kind, limit, window_s
):
    async def run():
        async with notifier(tmp_path, f"{kind}: {_SETTINGS[kind]}") as stack:
            store = stack.alerting.state_store
            for second in range(window_s):
                if second % (window_s // 60) == 0:
                    alert = Notification("firing", {"alertname": f"A{second}"}, {}, 1)
                    store.record("rule", {}, [alert])
                stack.clock.now_s += 1
                await stack.alerting.sender.send_all()
                oldest = next(iter(store.notifications.values()), None)
                assert not oldest or second - int(oldest.name[1:]) < 60
            return len(stack.messages)

    assert asyncio.run(run()) <= limit


@pytest.mark.parametrize("path", ["", f"/{'a' * 30_000}"], ids=len)
@pytest.mark.parametrize("kind", _SETTINGS)
def test_alert_has_the_description_and_the_runbook_of_its_rule(kind, path):
    body = _alert(kind, path, description="Restart the pool", runbook_url=_RUNBOOK)

    assert all(part in body for part in ("Payments fail", "Restart the pool", _RUNBOOK))


@pytest.mark.parametrize("kind", _SETTINGS)
def test_long_description_is_complete_if_it_fits(kind):
    assert "last step" in _alert(kind, description="Do this. " * 200 + "last step")


@pytest.mark.parametrize(
    ("address", "expected"),
    [
        (
            f"{_RUNBOOK}/a b>|(c)",
            f"<{_RUNBOOK}/a%20b%3E%7C%28c%29|Runbook at wiki.example>",
        ),
        ("https://wiki.example@other.example", "Runbook: https://"),
        ("javascript:alert(1)", "Runbook: javascript:alert(1)"),
    ],
)
def test_runbook_is_a_link_only_to_the_host_that_it_names(address, expected):
    body = _alert("slack", runbook_url=address)

    assert expected in body
    assert ("|Runbook" in body) == ("|Runbook" in expected)


@pytest.mark.parametrize("kind", _SETTINGS)
def test_colour_codes_are_removed_and_other_controls_escaped(kind):
    body = _alert(kind, description="a \x1b[31mred\x1b[0m\u202e\x07 b\u00a0c")

    assert json.dumps("a red\\u202e\\x07 b\u00a0c")[1:-1] in body


def test_secret_behind_a_colour_code_is_masked():
    assert "hunter2" not in _alert("slack", description="password\x1b[0m=hunter2")


def test_span_data_is_not_markup():
    text = "``` </code> @all [a](b)"

    discord = _payload("discord", text)
    assert discord["embeds"][0]["description"].count("```") == 2
    assert discord["allowed_mentions"] == {"parse": []}
    assert _payload("telegram", text)["text"].count("</code>") == 1
    block, *_ = _payload("teams", text)["attachments"][0]["content"]["body"]
    assert block["inlines"] == [{"type": "TextRun", "text": f"Incident opened. {text}"}]
    assert "@\u200ball [a]\u200b(b)" in _payload("slack", text)["text"]


def test_chat_and_topic_are_taken_from_the_url():
    assert _payload("telegram", "a")["chat_id"] == "-7"
    assert _payload("ntfy", "a")["topic"] == "secret"


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        (f"telegram: {PAGE}/botsecret/sendMessage", "chat_id=ID"),
        (f"ntfy: {PAGE}", "/TOPIC"),
        (f"ntfy: {{url: '{PAGE}/a', password: secret}}", "only to email"),
        ("email: smtp://a:secret@127.0.0.1:1", "credentials belong in"),
        ("email: smtp://127.0.0.1:1", "from: expected an address"),
        (f"email: {{{_MAIL}, password: secret, tls: {{insecure: true}}}}", "over TLS"),
        (f"email: {{{_MAIL}, headers: {{a: secret}}}}", "only to HTTP"),
    ],
)
def test_invalid_destination_is_rejected_without_its_secret(text, problem):
    with pytest.raises(ConfigError, match=problem) as caught:
        rules(text)

    assert "secret" not in str(caught.value)
