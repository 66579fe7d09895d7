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
_SETTINGS = {
    "slack": PAGE,
    "discord": PAGE,
    "telegram": f"{PAGE}/bot1:secret/sendMessage?chat_id=-7",
    "teams": PAGE,
    "ntfy": f"{PAGE}/secret",
    "email": f"{{{_MAIL}}}",
}


def _payload(kind, text, count=1, link=PAGE):
    [destination] = rules(f"{kind}: {_SETTINGS[kind]}").destinations
    annotations = {"summary": text, "errors": text, "link": link}
    notification = Notification("firing", {"alertname": INCIDENT}, annotations, 1)
    return destination.payload([notification] * count, PAGE, 1)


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
                await stack.tick(5)

    asyncio.run(run())

    _, body = bodies
    assert all(part in body for part in ("A0", "A9", "and 2 more", f"{PAGE}/alerts"))


@pytest.mark.parametrize("link", [PAGE, f"{PAGE}/{'a' * 30_000}"], ids=len)
@pytest.mark.parametrize("count", [1, 30])
@pytest.mark.parametrize("unit", ["&", "`", "😀", "a\n", "\ud800"], ids=ascii)
def test_message_fits_the_limit_of_its_chat(unit, count, link):
    discord, telegram, teams, ntfy = (
        _payload(kind, unit * 700, count, link)
        for kind in ("discord", "telegram", "teams", "ntfy")
    )

    for text in (
        discord["embeds"][0]["description"],
        telegram["text"],
        ntfy["message"],
    ):
        assert len(text.encode()) < 4_096
        assert (" more" in text) == (count > 1)
    assert len(json.dumps(ntfy)) < 8_192
    assert len(json.dumps(teams)) < 28_000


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
