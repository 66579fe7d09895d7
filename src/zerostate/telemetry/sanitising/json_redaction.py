"""Value-by-value redaction of JSON that preserves validity and formatting."""

import json
import re
from collections.abc import Callable, Iterable
from typing import Final

from zerostate.telemetry.json_text import DECODER, STRING
from zerostate.telemetry.sanitising.secret_names import (
    REDACTED,
    is_placeholder,
    is_schema,
    is_secret_number,
)

_MASK: Final = f'"{REDACTED}"'
_MAX_NUMBER_CHARS: Final = 64
"""Longer numbers under a secret key are masked without being parsed."""

_PATH_ITEM_KEYS: Final = frozenset(
    (
        "get",
        "put",
        "post",
        "patch",
        "delete",
        "head",
        "options",
        "parameters",
        "summary",
    )
)
_TOKEN: Final = re.compile(rf"({STRING})(\s*+:\s*+)?|-?\d[\d.eE+-]*+")


def redact_json(
    text: str,
    *,
    clean: Callable[[str], str],
    is_secret_key: Callable[[str], bool],
    matches: Iterable[tuple[int, int]],
    count_masked: Callable[[], None],
) -> str:
    """Redact secrets in the valid JSON document `text`.

    Args:
        text: The document.
        clean: Redacts the content of a string or key, or the digits of a number.
        is_secret_key: Whether the strings and numbers under a key are masked.
        matches: Ranges of `text` that are secret. One that extends beyond a string or
            number masks every value that it overlaps.
        count_masked: Called for each value that is masked entirely.
    """
    ranges = sorted(matches, reverse=True)
    parts, copied = [], 0
    secret_key, secret_end, schema_end = "", 0, 0
    for token in _TOKEN.finditer(text):
        raw, start = token[1] or token[0], token.start()
        end = start + len(raw)
        content = _content(raw)
        is_masked = False
        if not token[2]:
            while ranges and ranges[-1][1] <= start:
                ranges.pop()
            is_masked = _is_crossed(ranges, start, end) or (
                start < secret_end and _is_secret(secret_key, raw, content)
            )
        elif start >= secret_end and is_secret_key(content):
            is_container = text[token.end()] in "{["
            if start >= schema_end or not is_container:
                value, value_end = DECODER.raw_decode(text, token.end())
                # In OpenAPI, "/token" is the path of an operation.
                is_route = content.startswith("/") and isinstance(value, dict)
                if is_schema(value) or (is_route and value.keys() <= _PATH_ITEM_KEYS):
                    schema_end = value_end
                else:
                    secret_key, secret_end = content, value_end
        if is_masked:
            count_masked()
            new = _MASK
        elif (cleaned := clean(content)) != content:
            new = json.dumps(cleaned, ensure_ascii=raw.isascii())
        else:
            continue
        parts += [text[copied:start], new]
        copied = end
    return "".join([*parts, text[copied:]]) if parts else text


def _content(raw: str) -> str:
    if raw[0] != '"':
        return raw
    return DECODER.decode(raw) if "\\" in raw else raw[1:-1]


def _is_crossed(ranges: list[tuple[int, int]], start: int, end: int) -> bool:
    """Return whether a range overlaps the token and is not strictly inside it."""
    while ranges and start < ranges[-1][0] and ranges[-1][1] < end:
        ranges.pop()
    return bool(ranges) and ranges[-1][0] < end


def _is_secret(key: str, raw: str, content: str) -> bool:
    if raw[0] == '"':
        return not is_placeholder(content)
    return len(raw) > _MAX_NUMBER_CHARS or is_secret_number(key, json.loads(raw))
