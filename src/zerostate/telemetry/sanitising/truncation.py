"""Marker types for truncated values.

The type records the truncation until export, when the span is marked with
`zerostate.truncated`. Instances compare equal to their remaining content.
"""

from collections.abc import Mapping, Sequence
from typing import Final, final

from opentelemetry.util.types import AnyValue

from zerostate.telemetry.sanitising.json_text import shorten_json

STACKTRACE_SUFFIXES: Final = ("stacktrace", "stack_trace", "traceback", ".stack")
"""Key suffixes of values whose last lines matter most, because they name the exception."""

_NUMBER_TYPES: Final = frozenset((bool, int, float))

_MARKER: Final = "\n[... {:,} characters left out ...]\n"
_MIN_HEAD_AND_TAIL_CHARS: Final = 256
"""Below this limit, only the tail of a `STACKTRACE_SUFFIXES` value is retained."""


@final
class TruncatedStr(str):
    """A truncated string: a prefix, or a prefix and a suffix."""

    __slots__ = ()


@final
class TruncatedBytes(bytes):
    __slots__ = ()


@final
class TruncatedSequence(tuple[AnyValue, ...]):
    """A sequence that was truncated at any depth."""

    __slots__ = ()


@final
class TruncatedMapping(dict[str, AnyValue]):
    """A mapping that was truncated at any depth."""

    __slots__ = ()


TRUNCATED_TYPES: Final = frozenset(
    (TruncatedStr, TruncatedBytes, TruncatedSequence, TruncatedMapping)
)


def is_numeric(value: object) -> bool:
    """Return whether `value` is a number or a tuple of them, and so has no text to cut."""
    if type(value) is tuple:
        return _NUMBER_TYPES.issuperset(map(type, value))
    return type(value) in _NUMBER_TYPES


def mark_truncated(value: AnyValue) -> AnyValue:
    match value:
        case str():
            return TruncatedStr(value)
        case bytes():
            return TruncatedBytes(value)
        case Mapping():
            return TruncatedMapping(value)
        case Sequence():
            return TruncatedSequence(value)
    return value


def truncate(text: str, max_chars: int) -> TruncatedStr:
    """Return the first `max_chars` of `text`, or valid JSON if `text` is JSON."""
    return TruncatedStr(shorten_json(text, max_chars) or text[:max_chars])


def truncate_middle(text: str, max_chars: int) -> TruncatedStr:
    """Truncate `text` to `max_chars` by replacing its middle with a marker.

    Cuts at line boundaries where possible. `text` must be longer than `max_chars`.
    """
    if short := shorten_json(text, max_chars):
        return TruncatedStr(short)
    if max_chars < _MIN_HEAD_AND_TAIL_CHARS:
        return TruncatedStr(text[len(text) - max_chars :])
    half = (max_chars - len(_MARKER.format(len(text)))) // 2
    # Only search for a nearby newline: the exception message may be one long line.
    head_end = text.rfind("\n", half // 2, half)
    tail_start = text.find("\n", len(text) - half, len(text) - half // 2)
    head = text[: half if head_end < 0 else head_end]
    tail = text[len(text) - half if tail_start < 0 else tail_start + 1 :]
    omitted = len(text) - len(head) - len(tail)
    return TruncatedStr(head + _MARKER.format(omitted) + tail)
