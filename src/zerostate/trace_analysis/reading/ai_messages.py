"""The messages of GenAI calls, from attributes, span events and log records."""

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import count, takewhile
from typing import Any, NamedTuple, TypeAlias

from zerostate.trace_analysis.reading.tables import conventions as keys

Message: TypeAlias = tuple[str, tuple[tuple[str, str], ...]]
"""A role, and the label and text of each part. The label of plain text is empty."""


class Record(NamedTuple):
    """A span, a span event or a log record. Structured values may be given as JSON."""

    attributes: Mapping[str, object]
    event: str = ""
    body: object = None


def exchange_of(records: Sequence[Record]) -> tuple[list[Message], list[Message]]:
    """Return the input and the output of a call, given its span, events and log records."""
    attributes = {k: v for r in reversed(records) for k, v in r.attributes.items()}
    events = [each for each in records if each.event in keys.AI_MESSAGE_EVENTS]
    inputs, outputs = (
        [_message(item, "unparsed") for item in _items(attributes.get(key))]
        or list(_indexed(attributes, prefix))
        or [_event(e) for e in events if (e.event == keys.AI_CHOICE_EVENT) == is_output]
        for (key, prefix), is_output in ((keys.AI_INPUT, False), (keys.AI_OUTPUT, True))
    )
    if inputs and (instructions := _items(attributes.get(keys.AI_INSTRUCTIONS))):
        inputs.insert(0, ("system", tuple(map(_part, instructions))))
    return inputs, outputs


def repeated_counts(
    exchanges: Iterable[tuple[list[Message], list[Message]]],
) -> Iterator[int]:
    """Count the leading inputs of each call that repeat the history of an earlier call."""
    histories: dict[Message, Any] = {}  # A trie, since conversations may interleave.
    for inputs, outputs in exchanges:
        node, repeated = histories, 0
        for index, message in enumerate(inputs + outputs):
            repeated += index < len(inputs) and message in node
            node = node.setdefault(message, {})
        yield repeated


def _items(value: object) -> list[object]:
    """Return a list, decoding JSON. Invalid JSON, such as a truncated value, is one item."""
    if isinstance(value, str):
        with suppress(ValueError, RecursionError):
            value = json.loads(value)
    return value if isinstance(value, list) else [value] if value else []


def _fields(value: object) -> dict[str, object]:
    return value if isinstance(value, dict) else {}


def _text(value: object) -> str:
    if value is None or isinstance(value, str):
        return value or ""
    return json.dumps(value, ensure_ascii=False, separators=(",", ":"))


def _message(value: object, role: str) -> Message:
    fields = _fields(value)
    content = fields.get("parts", fields.get("content")) if fields else value
    parts = content if isinstance(content, list) else [content] if content else []
    for call in _items(fields.get("tool_calls")):
        parts = [*parts, _fields(_fields(call).get("function")) | {"type": "tool_call"}]
    return _text(fields.get("role", role)), tuple(map(_part, parts))


def _part(value: object) -> tuple[str, str]:
    fields = _fields(value)
    kind, name = fields.get("type", "text"), _text(fields.get("name"))
    name = name and f": {name}"
    if kind == "tool_call":
        return f"Tool call{name}", _text(fields.get("arguments"))
    if kind == "tool_call_response":
        return f"Tool result{name}", _text(fields.get("response", fields.get("result")))
    label = "" if kind == "text" else _text(kind)
    return label, _text(fields.get("content", fields.get("text", value)))


def _event(record: Record) -> Message:
    body = record.body or record.attributes.get(keys.AI_EVENT_CONTENT)
    value = next(iter(_items(body)), dict(record.attributes))
    message = _fields(value).get("message", value or None)
    return _message(message, keys.AI_MESSAGE_EVENTS[record.event])


def _indexed(attributes: Mapping[str, object], prefix: str) -> Iterator[Message]:
    """Read the older encoding: ``gen_ai.prompt.0.role``, ``gen_ai.prompt.0.content``."""

    def items(start: str, *fields: str) -> Iterator[dict[str, object]]:
        names = (f"{start}.{index}." for index in count())
        for name in takewhile(lambda name: name + fields[0] in attributes, names):
            yield {field: attributes.get(name + field) for field in fields}

    for index, message in enumerate(items(prefix, "role", "content")):
        calls = items(f"{prefix}.{index}.tool_calls", "name", "arguments")
        yield _message(message | {"tool_calls": [{"function": c} for c in calls]}, "")
