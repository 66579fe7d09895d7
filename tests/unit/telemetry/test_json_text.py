"""Every truncation path keeps JSON valid and keeps the newest message."""

import json
import logging

import pytest
from hypothesis import given
from hypothesis import strategies as st

from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry.log_lines import MAX_TEXT_CHARS, JsonLineFormatter
from zerostate.telemetry.outcome import MAX_MESSAGE_CHARS, message_of
from zerostate.telemetry.recorder.attributes import clean_value
from zerostate.telemetry.sanitising import SanitiseConfig, build_sanitiser
from zerostate.telemetry.sanitising.json_text import ELLIPSIS, shorten_json
from zerostate.telemetry.sanitising.truncation import TruncatedStr


def message(content):
    return {"role": "user", "parts": [{"type": "text", "content": content}]}


def log_entry(text):
    record = logging.makeLogRecord({"msg": text, "levelname": "INFO", "body": text})
    return JsonLineFormatter(service="a", sanitise=build_sanitiser()).entry(record)


NEWEST = message('What is "é" in\nFrench? ' * 8)
TRUNCATING = SanitiseConfig(attributes={"a": "truncate"}, truncate_chars=900)
PATHS = {
    "sanitiser": (16_384, lambda text: build_sanitiser()("a", text)),
    "bytes": (16_384, lambda text: build_sanitiser()("a", text.encode()).decode()),
    "truncate rule": (900, lambda text: build_sanitiser(TRUNCATING)("a", text)),
    "span limit": (900, lambda text: clean_value(text, 900)),
    "span limit in array": (900, lambda text: clean_value([text], 900)[0]),
    "exception": (MAX_MESSAGE_CHARS, lambda text: message_of(ValueError(text))),
    "log message": (MAX_TEXT_CHARS, lambda text: log_entry(text)["message"]),
    "log field": (MAX_TEXT_CHARS, lambda text: log_entry(text)["body"]),
}
HISTORIES = {
    "long": [message('a "b"\n\U0001f600' * 3000)] * 3,
    "many": [message(f"number {n}") for n in range(2000)],
}


@pytest.mark.parametrize("path", PATHS)
@pytest.mark.parametrize("history", HISTORIES)
@pytest.mark.parametrize("is_embedded", [False, True])
def test_newest_message_survives(path, history, is_embedded):
    limit, shorten = PATHS[path]
    text = json.dumps([*HISTORIES[history], NEWEST])
    if is_embedded:
        text = json.dumps({"messages": text, "model": "m"})

    short = shorten(text)

    messages = json.loads(short)
    if is_embedded:
        assert messages["model"] == "m"
        messages = json.loads(messages["messages"])
    assert limit / 2 < len(short) <= limit
    assert messages[-1] == NEWEST
    assert all(item["role"] == "user" for item in messages)


def test_strings_are_shortened_before_messages_are_omitted():
    text = json.dumps([message(f"start {'x' * 9000} password=letmein end")] * 20)

    short = build_sanitiser()("a", text)

    contents = [item["parts"][0]["content"] for item in json.loads(short)]
    assert type(short) is TruncatedStr
    assert len(contents) == 20
    assert all(item.startswith("start") and item.endswith("] end") for item in contents)
    assert ELLIPSIS in contents[0]


def test_unredacted_string_loses_its_end():
    assert shorten_json(json.dumps(["a" * 50 + "secret"]), 14) == '["aaaaa[...]"]'


def test_numbers_keep_their_spelling():
    text = f'{{"a": 1.10, "b": 1e400, "c": "{"x" * 99}", "d": {"9" * 5000}}}'

    assert shorten_json(text, 90).startswith('{"a":1.10,"b":1e400,"c":"xxx')


def test_log_entry_lists_shortened_json():
    assert log_entry(json.dumps(["x" * 9000]))[TRUNCATED] == ["message", "body"]


@pytest.mark.parametrize("text", ["[INFO] started", '{"a": 1', "[" * 5000, "12345"])
def test_other_text_is_not_shortened_as_json(text):
    assert shorten_json(text, 3) is None


DOCUMENTS = st.recursive(
    st.text(max_size=300) | st.integers() | st.floats(allow_nan=False) | st.none(),
    lambda inner: (
        st.lists(inner, max_size=5)
        | st.dictionaries(st.text(max_size=9), inner, max_size=5)
        | inner.map(json.dumps)
    ),
    max_leaves=15,
)


@given(DOCUMENTS, st.integers(2, 400), st.booleans(), st.sampled_from([None, 1]))
def test_result_is_valid_and_within_limit(document, limit, flag, indent):
    text = json.dumps([document], ensure_ascii=flag, indent=indent)

    short = shorten_json(text, limit, keeps_ends=flag)

    assert len(short) <= limit
    assert isinstance(json.loads(short), list)
