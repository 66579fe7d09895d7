"""The message of any log body is one short line, and structured bodies yield their field."""

import json

import pytest
from hypothesis import example, given, seed
from hypothesis import strategies as st

from zerostate.trace_analysis.reading.log_messages import Message, message_of

_PIECES = (
    "{",
    "}",
    '"',
    "\\",
    "=",
    " ",
    "\n",
    ":",
    "msg",
    '"msg"',
    "\\ud800",
    "[",
    "é",
)

bodies = st.text() | st.lists(st.sampled_from(_PIECES)).map("".join)
messages = st.text('ab é="{}:', min_size=1, max_size=40).map(str.strip).filter(bool)


@seed(1)
@given(bodies)
@example('{"msg": "\\ud800"}')
@example('{"a":' * 3_000)
@example('{"msg": ' + "9" * 5_000 + "}")
@example("a" * 30_000)
def test_message_of_any_body_is_one_short_line_of_valid_text(body):
    text = message_of(body).text

    assert len(text) <= 300
    assert "\n" not in text
    assert text.encode().decode() == text


@seed(2)
@given(messages, st.sampled_from(["msg", "message", "event", "@m"]), st.booleans())
def test_message_of_json_is_its_field(text, key, is_escaped):
    body = json.dumps({"id": 7, key: text, "level": "warn"}, ensure_ascii=is_escaped)

    assert message_of(body) == Message(text, 13)


@seed(3)
@given(messages)
def test_message_of_logfmt_is_its_field(text):
    quoted = text.replace('"', '\\"')

    assert message_of(f'at=12:00 level=info msg="{quoted}" n=1') == Message(text, 9)


@pytest.mark.parametrize(
    ("body", "text"),
    [
        ("  first\r\nsecond", "first"),
        ('{"msg": "cannot pay", "error": "timeout"}', "cannot pay: timeout"),
        ('{"msg": "cannot pay", "error": false}', "cannot pay"),
        ('{"message": {"message": "cannot pay", "id": 3}}', "cannot pay"),
        ('{"msg": {"message": "cannot pay", "id": 3}}', "cannot pay"),
        ('{"path": "/"}', '{"path": "/"}'),
        ('{"msg": " "}', '{"msg": " "}'),
        ("msg=panic\n\tat main.go:1", "panic"),
        ('level=warn msg="connection refused by', "connection refused by"),
        ("log=/var/app.log cannot be opened", "log=/var/app.log cannot be opened"),
    ],
)
def test_message_of_handles_incomplete_and_mixed_bodies(body, text):
    assert message_of(body).text == text
