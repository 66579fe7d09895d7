"""Tests of reading GenAI messages and token counts."""

import json

import pytest

from zerostate.trace_analysis.labels.span_summary import (
    summary_of,
    token_usage,
    tokens_text,
)
from zerostate.trace_analysis.reading.ai_messages import (
    Record,
    exchange_of,
    repeated_counts,
)

CALL = {"name": "stock", "arguments": "{}"}
INPUT = [{"role": "user", "parts": [{"type": "text", "content": "Hi"}]}]
OUTPUT = [{"role": "assistant", "parts": [{"type": "tool_call", **CALL}]}]
LISTS = {
    "gen_ai.input.messages": json.dumps(INPUT),
    "gen_ai.output.messages": json.dumps(OUTPUT),
}
CHOICE = json.dumps({"index": 0, "message": {"tool_calls": [{"function": CALL}]}})
INDEXED = {
    "gen_ai.prompt.0.role": "user",
    "gen_ai.prompt.0.content": "Hi",
    "gen_ai.completion.0.role": "assistant",
    **{f"gen_ai.completion.0.tool_calls.0.{key}": text for key, text in CALL.items()},
}
EVENTS = [
    Record({}, "gen_ai.user.message", '{"content": "Hi"}'),
    Record({}, "", "an ordinary log record"),
    Record({}, "gen_ai.choice", CHOICE),
]
SPAN_EVENTS = [
    Record({"content": "Hi"}, "gen_ai.user.message"),
    Record({"gen_ai.event.content": CHOICE}, "gen_ai.choice"),
]


@pytest.mark.parametrize(
    "records",
    [[Record(LISTS)], [Record(INDEXED)], EVENTS, SPAN_EVENTS, [Record(LISTS), *EVENTS]],
)
def test_every_encoding_yields_same_messages_once(records):
    assert exchange_of(records) == (
        [("user", (("", "Hi"),))],
        [("assistant", (("Tool call: stock", "{}"),))],
    )


@pytest.mark.parametrize("text", ['[{"role": "us', "[" * 100_000], ids=["cut", "deep"])
def test_invalid_json_is_shown_unparsed(text):
    inputs, _ = exchange_of([Record({"gen_ai.input.messages": text})])
    assert inputs == [("unparsed", (("", text),))]


def test_only_history_of_same_conversation_counts_as_repeated():
    calls = [("a", "b"), ("xa", "y"), ("aba", "c")]
    exchanges = [
        [[("user", (("", t),)) for t in side] for side in call] for call in calls
    ]
    assert list(repeated_counts(exchanges)) == [0, 0, 2]


def test_cache_and_reasoning_tokens_are_parts_of_totals():
    usage = {
        "gen_ai.usage.input_tokens": 900,
        "gen_ai.usage.output_tokens": 50,
        "gen_ai.usage.cache_read.input_tokens": 800,
        "gen_ai.usage.cache_creation.input_tokens": "30",
        "gen_ai.usage.reasoning.output_tokens": 20,
    }
    assert summary_of("chat", usage) == (
        "900 input (800 cache read, 30 cache write) + 50 output (20 reasoning) tokens"
    )
    total = token_usage([(1, 0, usage), (2, 1, usage), (3, 1, usage)])
    assert (
        tokens_text(total[1:], ", ")
        == "1,800 input (1,600 cache read, 60 cache write), 100 output (40 reasoning)"
    )


@pytest.mark.parametrize(
    ("part", "expected"),
    [
        ("Hi", ("", "Hi")),
        ({"text": "Hi"}, ("", "Hi")),
        ({"type": "reasoning", "content": "Hm"}, ("reasoning", "Hm")),
        ({"type": "blob", "name": "é"}, ("blob", '{"type":"blob","name":"é"}')),
        ({"type": "tool_call"}, ("Tool call", "")),
        ({"type": "tool_call_response", "name": "a", "response": [1, 2]}, ("Tool result: a", "[1,2]")),
        ({"type": "tool_call_response", "result": "7"}, ("Tool result", "7")),
    ],
)  # fmt: skip
def test_part_is_labelled_by_its_type(part, expected):
    messages = [{"role": "user", "parts": [part]}]

    inputs, _ = exchange_of([Record({"gen_ai.input.messages": messages})])

    assert inputs == [("user", (expected,))]


def test_instructions_precede_the_input_if_there_is_any():
    instructions = Record({"gen_ai.system_instructions": "Be brief"})

    assert exchange_of([instructions, Record(LISTS)])[0] == [
        ("system", (("", "Be brief"),)),
        ("user", (("", "Hi"),)),
    ]
    assert exchange_of([instructions]) == ([], [])


@pytest.mark.parametrize("role", ["system", "user", "assistant", "tool"])
def test_event_name_gives_the_default_role(role):
    name = f"gen_ai.{role}.message"

    inputs, _ = exchange_of([Record({}, name, "Hi"), Record({}, name)])

    assert inputs == [(role, (("", "Hi"),)), (role, ())]


def test_output_that_repeats_an_earlier_one_is_not_counted():
    exchange = [("user", ())], [("assistant", ())]

    assert list(repeated_counts([exchange, exchange])) == [0, 1]
