"""Values that were too long and were cut.

Their class says so until they are exported, when the span gets a mark
(`zerostate.truncated`). They equal what is left of them.
"""

from collections.abc import Mapping, Sequence
from typing import Final, final

from opentelemetry.util.types import AnyValue

from zerostate.telemetry.json_text import shorten_json

KEEPS_END: Final = ("stacktrace", "stack_trace", "traceback", ".stack")
"""How the keys of texts end whose last lines matter most: there stands the exception."""

_MARK: Final = "\n[... {:,} characters left out ...]\n"
_LEAST_CHARS_FOR_BOTH: Final = 256
"""Where fewer characters may stay, in a text of `KEEPS_END` only the end does."""


@final
class CutText(str):
    """The beginning of a text, or its beginning and end."""

    __slots__ = ()


@final
class CutBytes(bytes):
    """The beginning of some bytes."""

    __slots__ = ()


@final
class CutSequence(tuple[AnyValue, ...]):
    """A sequence that lacks some of what it held, perhaps deep inside."""

    __slots__ = ()


@final
class CutMapping(dict[str, AnyValue]):
    """The same for a mapping."""

    __slots__ = ()


CUT_TYPES: Final = frozenset((CutText, CutBytes, CutSequence, CutMapping))
"""To look a value's class up in."""


def as_cut(value: AnyValue) -> AnyValue:
    """Return `value`, of which something is missing, in the class that says so."""
    match value:
        case str():
            return CutText(value)
        case bytes():
            return CutBytes(value)
        case Mapping():
            return CutMapping(value)
        case Sequence():
            return CutSequence(value)
    return value


def truncate(text: str, max_chars: int) -> CutText:
    """Return the first `max_chars` of `text`, or valid JSON if `text` is JSON."""
    return CutText(shorten_json(text, max_chars) or text[:max_chars])


def without_middle(text: str, max_chars: int) -> CutText:
    """Return beginning and end of `text`, whole lines where it has them, and a mark.

    Args:
        text: Longer than `max_chars`.
        max_chars: Longest text returned.
    """
    if short := shorten_json(text, max_chars):
        return CutText(short)
    if max_chars < _LEAST_CHARS_FOR_BOTH:
        return CutText(text[len(text) - max_chars :])
    half = (max_chars - len(_MARK.format(len(text)))) // 2
    # A line end is looked for nearby only: the exception's own text may be one long line.
    head_end = text.rfind("\n", half // 2, half)
    tail_start = text.find("\n", len(text) - half, len(text) - half // 2)
    head = text[: half if head_end < 0 else head_end]
    tail = text[len(text) - half if tail_start < 0 else tail_start + 1 :]
    left_out = len(text) - len(head) - len(tail)
    return CutText(head + _MARK.format(left_out) + tail)
