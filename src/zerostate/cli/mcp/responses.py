"""Truncation and paging of the text that MCP tools return."""

from collections.abc import Iterable, Sequence
from itertools import accumulate, takewhile
from typing import Final

from zerostate._base.control_characters import escape
from zerostate.cli.text import format_count
from zerostate.errors import InvalidQueryError

MAX_RESPONSE_CHARS: Final = 20_000
"""Response size limit: about 7,000 tokens, a small part of a model's context window."""

_MAX_LINE_CHARS: Final = MAX_RESPONSE_CHARS // 4


def join_page(lines: Iterable[str], offset: int, advice: str = "") -> str:
    """Join the lines from `offset` that fit in a response, and name the next offset."""
    escaped = (escape(line, keep="\t") for line in lines)
    # A line that exceeds a response could otherwise never be read.
    wrapped = [
        line[start : start + _MAX_LINE_CHARS]
        for line in escaped
        for start in range(0, len(line) or 1, _MAX_LINE_CHARS)
    ]
    offset = max(0, offset)
    if offset >= len(wrapped):
        raise InvalidQueryError(
            f"offset must be less than {len(wrapped)}, got {offset}"
        )
    ends = accumulate(len(line) + 1 for line in wrapped[offset:])
    end = offset + sum(1 for _ in takewhile(MAX_RESPONSE_CHARS.__ge__, ends))
    remedies = filter(None, (f"continue with offset={end}", advice))
    return join_truncated(wrapped[offset:], ", or ".join(remedies))


def join_truncated(lines: Iterable[str], advice: str) -> str:
    """Join `lines`, truncating at about `MAX_RESPONSE_CHARS` with a notice that ends in `advice`."""
    escaped = [escape(line, keep="\t") for line in lines]
    included: Sequence[str] = escaped
    size = 0
    for index, line in enumerate(escaped):
        size += len(line) + 1
        if size > MAX_RESPONSE_CHARS:
            included = escaped[:index]
            break
    if len(included) == len(escaped):
        return "\n".join(escaped)
    notice = f"… truncated: {format_count(len(escaped) - len(included), 'more line')}"
    return "\n".join([*included, f"{notice}; {advice}" if advice else notice])
