"""Truncation that keeps a JSON document valid.

Works on slices of the source, so numbers, escapes and duplicate keys that are kept stay
exactly as they were written.

Long strings are shortened first. If necessary, the first elements of arrays and the
last members of objects are dropped.
"""

import json
import re
from typing import Final

from zerostate._base.json_syntax import DECODER, STRING, is_json

MAX_DEPTH: Final = 32
"""Maximum nesting depth that is shortened, since each level rescans its text.

A deeper value that does not fit is omitted.
"""

ELLIPSIS: Final = "[...]"
"""Replaces the characters removed from a string."""

_EMBEDDED_DEPTH: Final = 6
"""Depth cost of JSON embedded in a string, whose truncation takes several passes."""

_MIN_ELEMENT_CHARS: Final = 200
"""Minimum length of a truncated array element; older elements are omitted instead."""

_MIN_MEMBER_CHARS: Final = 24
"""Minimum length of a truncated object member; large enough for any double."""

_STRING_OR_SPACE: Final = re.compile(rf"({STRING})|\s++")


def shorten_json(text: str, max_chars: int, *, keeps_ends: bool = False) -> str | None:
    """Truncate JSON `text` to at most `max_chars`; return None if it is invalid or cannot fit.

    Long strings are shortened first. If that is not enough, arrays lose their first
    elements and objects their last members. The last element of an array, which is the
    newest message of a conversation, stays complete if it fits.

    `keeps_ends` removes the middle of a string instead of its end. Use it only for redacted
    text: the end could hold a secret whose name was in the middle.
    """
    return _Truncator(keeps_ends=keeps_ends).document(text, max_chars, 0)


class _Truncator:
    """JSON truncator. Methods return at most `budget` characters, or None if nothing fits."""

    def __init__(self, *, keeps_ends: bool) -> None:
        self._keeps_ends = keeps_ends

    def document(self, text: str, budget: int, depth: int) -> str | None:
        if not is_json(text):
            return None
        compact = "".join(filter(None, _STRING_OR_SPACE.split(text)))
        try:
            return self._value(compact, budget, depth, is_newest=True)
        except RecursionError:  # nested just below the limit of the decoder
            return None

    def _value(
        self, text: str, budget: int, depth: int, *, is_newest: bool
    ) -> str | None:
        if len(text) <= budget:
            return text
        if budget < len("[]") or depth > MAX_DEPTH:
            return None
        if text[0] == '"':
            return self._string(text, budget, depth)
        if text[0] == "[":
            return self._array(text, budget, depth + 1, is_newest=is_newest)
        if text[0] == "{":
            return self._object(text, budget, depth + 1, is_newest=is_newest)
        return None

    def _string(self, text: str, budget: int, depth: int) -> str:
        content: str = DECODER.decode(text)
        chars = min(budget - len('""'), len(content))
        embedded: str | None = content
        while chars >= len(ELLIPSIS):
            if embedded is not None:
                embedded = self.document(embedded, chars, depth + _EMBEDDED_DEPTH)
            short = embedded or self._elided(content, chars)
            encoded = json.dumps(short, ensure_ascii=text.isascii())
            if len(encoded) <= budget:
                return encoded
            # Escapes took more space. The extra 2% bounds the number of attempts.
            chars = len(short) * budget * 49 // (len(encoded) * 50)
        return '""'

    def _elided(self, content: str, chars: int) -> str:
        kept = chars - len(ELLIPSIS)
        tail = kept // 2 if self._keeps_ends else 0
        return content[: kept - tail] + ELLIPSIS + content[len(content) - tail :]

    def _array(self, text: str, budget: int, depth: int, *, is_newest: bool) -> str:
        *older, last = _children(text)
        capacity = budget - len("[]")
        reserved = len(last) if is_newest and len(last) <= capacity else capacity // 2
        reserved = min(reserved, len(last))
        count, needed = 0, reserved
        for element in reversed(older):
            needed += min(len(element), _MIN_ELEMENT_CHARS) + len(",")
            if needed > capacity:
                break
            count += 1
        shares = self._share(
            older[len(older) - count :],
            capacity - reserved - count,
            depth,
            is_newest=False,
        )
        kept = [element for element in shares if element]
        capacity -= sum(map(len, kept)) + len(kept)
        if newest := self._value(last, capacity, depth, is_newest=is_newest):
            kept.append(newest)
        return f"[{','.join(kept)}]"

    def _object(self, text: str, budget: int, depth: int, *, is_newest: bool) -> str:
        children = _children(text)
        keys, values = [], []
        capacity = spare = budget - len("{}") + len(",")  # the last member has no comma
        for key, value in zip(children[::2], children[1::2], strict=True):
            overhead = len(key) + len(":,")
            needed = overhead + min(len(value), _MIN_MEMBER_CHARS)
            if needed <= spare:
                spare -= needed
                capacity -= overhead
                keys.append(key)
                values.append(value)
        shares = self._share(values, capacity, depth, is_newest=is_newest)
        members = [f"{k}:{v}" for k, v in zip(keys, shares, strict=True) if v]
        return f"{{{','.join(members)}}}"

    def _share(
        self, values: list[str], capacity: int, depth: int, *, is_newest: bool
    ) -> list[str | None]:
        """Shorten `values` to equal shares of `capacity`, passing unused space to longer ones."""
        results: list[str | None] = [None] * len(values)
        by_length = sorted(range(len(values)), key=lambda index: len(values[index]))
        for done, index in enumerate(by_length):
            share = capacity // (len(values) - done)
            result = self._value(values[index], share, depth, is_newest=is_newest)
            results[index] = result
            capacity -= len(result or "")
        return results


def _children(container: str) -> list[str]:
    """Return the elements of a compact array, or the keys and values of an object."""
    children, start = [], 1
    while start < len(container) - 1:
        _, end = DECODER.raw_decode(container, start)
        children.append(container[start:end])
        start = end + 1
    return children
