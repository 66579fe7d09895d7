"""Replacement of member values in JSON text, which may be embedded or truncated.

The text is tokenised instead of parsed, so everything else stays exactly as it was written.
"""

import json
import re
from collections.abc import Callable
from typing import Final, final

_MAX_LEVELS: Final = 8
"""Levels of JSON inside JSON strings that are inspected, since each one is rescanned."""

_STRING: Final = r'"((?:[^"\\]++|\\.)*+)"?'
_START: Final = re.compile(r'\A\s*+["\[]|\{\s*+"|"\{\s*+\\"')
_TOKEN: Final = re.compile(rf"{_STRING}(\s*+:\s*+)?|[{{}}\[\]]", re.DOTALL)
_SCALAR: Final = re.compile(rf"{_STRING}|[^\s,\]}}]*+", re.DOTALL)
_PARTIAL_ESCAPE: Final = re.compile(r"\\u[0-9a-fA-F]{0,3}\Z")
_DEPTH_CHANGE: Final = {"{": 1, "[": 1, "}": -1, "]": -1}
_DECODER: Final = json.JSONDecoder(strict=False)


@final
class MemberMasker:
    """Masks the values of selected keys.

    Args:
        is_selected: Whether the value of a key is passed to `replacement` instead of
            being searched.
        replacement: Receives the key, the value (the content of a string, otherwise its
            JSON) and whether it is a string. Returns the new string, or None to keep it.
        too_deep: Replaces a string that is nested too deeply to be inspected.
    """

    def __init__(
        self,
        is_selected: Callable[[str], bool],
        replacement: Callable[[str, str, bool], str | None],
        too_deep: str,
    ) -> None:
        self._is_selected = is_selected
        self._replacement = replacement
        self._too_deep = too_deep

    def mask(self, text: str, level: int = 0) -> str:
        """Return the masked text; the same object if nothing is replaced."""
        if '"' not in text:
            return text
        parts: list[str] = []
        copied = position = depth = 0
        while token := _next_token(text, position, depth):
            if level > _MAX_LEVELS:
                return self._too_deep
            start, position = token.span()
            new = None
            if token[1] is None:
                depth += _DEPTH_CHANGE[token[0]]
            elif not token[2] or not depth:
                if "\\" in token[1]:
                    content = _unescape(token[1])
                    masked = self.mask(content, level + 1)
                    new = None if masked is content else masked
                position -= len(token[2] or "")
            elif self._is_selected(key := _unescape(token[1])):
                start = position
                position, value, is_string = _value_at(text, start)
                if position > start:
                    new = self._replacement(key, value, is_string)
            if new is not None:
                parts += [text[copied:start], json.dumps(new, ensure_ascii=False)]
                copied = position
        return "".join([*parts, text[copied:]]) if parts else text


def _next_token(text: str, position: int, depth: int) -> re.Match[str] | None:
    if depth <= 0:
        # Quotes in the prose between documents need not be balanced.
        if (start := _START.search(text, position)) is None:
            return None
        position = start.start()
    return _TOKEN.search(text, position)


def _value_at(text: str, start: int) -> tuple[int, str, bool]:
    """Return the end of a value, its content, and whether it is a string."""
    if not text.startswith(("{", "["), start) and (
        scalar := _SCALAR.match(text, start)
    ):
        is_string = scalar[1] is not None
        return scalar.end(), _unescape(scalar[1]) if is_string else scalar[0], is_string
    depth = 0
    for token in _TOKEN.finditer(text, start):
        if token[1] is None and not (depth := depth + _DEPTH_CHANGE[token[0]]):
            return token.end(), text[start : token.end()], False
    return len(text), text[start:], False


def _unescape(content: str) -> str:
    if "\\" not in content:
        return content
    for candidate in (content, _PARTIAL_ESCAPE.sub("", content)):
        try:
            decoded: str = _DECODER.decode(f'"{candidate}"')
        except ValueError:
            continue
        # An unpaired surrogate cannot be encoded, so it stays an escape.
        return decoded.encode(errors="backslashreplace").decode()
    return content
