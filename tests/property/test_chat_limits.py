"""Property tests: every message is within the limits that its service documents."""

import json
import re

from hypothesis import example, given
from hypothesis import strategies as st

from zerostate.stack.alerts.formats.kinds import KINDS, Delivery
from zerostate.stack.alerts.notifications import INCIDENT, Notification

_PAGE = "http://127.0.0.1:1"
_CONTROLS = re.compile(
    "[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069\ud800-\udfff]"
)
_UNITS = ("a", "&", "`", "@a", "😀", "a\n", " ", "\ud800", "\x1b[31m", "\u202e", "\x07")

_texts = st.builds(
    str.__mul__,
    st.sampled_from(_UNITS) | st.text(max_size=3),
    st.sampled_from((0, 1, 200, 590, 2_500)),
)


def _incident(text, link_chars=1):
    names = "title", "summary", "affected", "errors"
    annotations = dict.fromkeys(names, text) | {"reasons": f"{text}!"}
    annotations["link"] = f"{_PAGE}/{'a' * link_chars}"
    return Notification("firing", {"alertname": INCIDENT}, annotations, 1)


def _alert(label, description, runbook, link_chars=1):
    annotations = {"summary": label, "description": description}
    annotations["runbook_url"] = f"https://wiki.example/{runbook}"
    labels = {"alertname": "Slow", "name": label}
    return Notification("firing", labels, annotations, 1, path=f"/{'a' * link_chars}")


_link_chars = st.sampled_from((1, 900, 3_100, 30_000))
_notifications = st.builds(_incident, _texts, _link_chars) | st.builds(
    _alert, _texts, _texts, _texts, _link_chars
)


def _strings(value):
    if isinstance(value, dict | list):
        for each in value.values() if isinstance(value, dict) else value:
            yield from _strings(each)
    elif isinstance(value, str):
        yield value


def _units(text):
    return len(text.encode("utf-16-le")) // 2


@given(st.lists(_notifications, min_size=1, max_size=3), st.sampled_from((1, 4, 11)))
@example([_incident("a")], 11)
@example([_incident("a", 3_100)], 1)
@example([_incident("a\n" * 2_500)], 11)
@example([_alert("😀" * 2_500, "😀" * 2_500, "a" * 970, 30_000)], 11)
@example([_alert("a", "&" * 2_500, "a")], 4)
def test_message_is_within_the_limits_of_its_service(notifications, repetitions):
    batch = notifications * repetitions
    sent = Delivery(batch, _PAGE, f"{_PAGE}/{'t' * 64}?chat_id=1", 1)
    names = "slack", "discord", "telegram", "teams", "ntfy", "email"
    payloads = [KINDS[name].payload(sent) for name in names]
    slack, discord, telegram, teams, ntfy, email = payloads

    assert not any(map(_CONTROLS.search, _strings(payloads)))
    assert len(slack["blocks"]) <= 50
    assert _units(slack["text"]) <= 40_000
    for block in slack["blocks"]:
        [element] = block.get("elements") or [block["text"]]
        assert 1 <= _units(element["text"]) <= 3_000
    assert 1 <= _units(discord["embeds"][0]["description"]) <= 4_096
    assert 1 <= _units(telegram["text"]) <= 4_096
    assert len(json.dumps(teams).encode("utf-16-le")) <= 28_000
    assert list(_strings(teams)).count("Action.OpenUrl") <= 6
    assert len(ntfy["message"].encode()) < 4_096
    assert len(json.dumps(ntfy)) < 8_192
    assert "\n" not in email["subject"]
    if len(batch) > 10:
        assert all(" more" in json.dumps(each) for each in payloads)
