"""Parser for concatenated JSON objects in any Unicode encoding."""

import json
import re
from collections.abc import Iterator
from typing import Final

from zerostate.errors import OtlpDecodeError

_WHITESPACE: Final = re.compile(r"[ \t\r\n]*")
_STRING_OR_BRACKET: Final = re.compile(r'(?s)"(?:[^"\\]++|\\.)*+"?|[\[\]{}]')

_MAX_DEPTH: Final = 200
"""Within the parser's limit, and beyond the depth at which values are truncated."""

# Raw newlines in strings are invalid JSON, but scripts emit them and they are
# unambiguous.
_DECODER: Final = json.JSONDecoder(strict=False)


def json_objects(body: bytes) -> Iterator[dict[str, object]]:
    """Yield each of the concatenated JSON objects in `body`.

    Accepts UTF-8, UTF-16 and UTF-32, with or without a byte-order mark. Invalid bytes
    become U+FFFD.

    Raises:
        OtlpDecodeError: `body` is not a sequence of JSON objects.
    """
    text = body.decode(json.detect_encoding(body), errors="replace")
    position = _skip_whitespace(text, 0)
    while True:
        try:
            try:
                document, position = _DECODER.raw_decode(text, position)
            except RecursionError:
                text = _without_deep_values(text[position:])
                document, position = _DECODER.raw_decode(text)
        # ValueError also covers integers with thousands of digits.
        except (ValueError, RecursionError) as error:
            raise OtlpDecodeError(f"invalid JSON: {error}") from error
        if not isinstance(document, dict):
            raise OtlpDecodeError("request: expected a JSON object")
        yield document
        position = _skip_whitespace(text, position)
        if position == len(text):
            return


def _without_deep_values(text: str) -> str:
    """Replace the arrays and objects below `_MAX_DEPTH` with null."""
    parts, copied, depth = [], 0, 0
    for token in _STRING_OR_BRACKET.finditer(text):
        if token[0] in "[{" and (depth := depth + 1) == _MAX_DEPTH:
            parts.append(text[copied : token.start()])
            copied = len(text)
        elif token[0] in "]}" and (depth := depth - 1) == _MAX_DEPTH - 1:
            parts.append("null")
            copied = token.end()
    return "".join([*parts, text[copied:]])


def _skip_whitespace(text: str, position: int) -> int:
    match = _WHITESPACE.match(text, position)
    return position if match is None else match.end()
