"""Identifier generation and parsing."""

import pytest

from zerostate import ids


def test_generated_ids_are_valid_and_unique():
    assert ids.parse_guild_id(ids.new_guild_id()) != ids.new_guild_id()
    assert ids.parse_task_id(ids.new_task_id()) != ids.new_task_id()
    assert ids.parse_channel_id(ids.new_channel_id()) != ids.new_channel_id()


@pytest.mark.parametrize(
    ("parse", "text"),
    [
        (ids.parse_guild_id, "guild-1"),
        (ids.parse_guild_id, "guild-" + "A" * 32),
        (ids.parse_task_id, "task-" + "0" * 33),
        (ids.parse_channel_id, "0x" + "g" * 64),
        (ids.parse_trace_id, ""),
        (ids.parse_trace_id, "0" * 32),
        (ids.parse_trace_id, "xyz"),
        (ids.parse_trace_id, "1" * 33),
        (ids.parse_trace_prefix, ""),
        (ids.parse_trace_prefix, "0" * 32),
        (ids.parse_trace_prefix, "0x"),
        (ids.parse_trace_prefix, "1" * 33),
    ],
)
def test_malformed_id_is_rejected(parse, text):
    with pytest.raises(ValueError, match="not a"):
        parse(text)


def test_short_trace_id_is_padded_and_lowercased():
    assert ids.parse_trace_id(" AB ") == "0" * 30 + "ab"


def test_trace_prefix_is_lowercased_but_not_padded():
    assert ids.parse_trace_prefix(" 00AB ") == "00ab"
