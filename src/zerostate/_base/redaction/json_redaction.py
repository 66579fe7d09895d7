"""Value-by-value redaction of JSON that preserves validity and formatting."""

import json
import re
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

from zerostate._base.json_syntax import DECODER, STRING
from zerostate._base.redaction.secret_names import (
    PAIR_NAME_KEYS,
    PAIR_VALUE_KEYS,
    REDACTED,
    SecretNames,
    is_ambiguous_name,
    is_placeholder,
    is_schema,
    is_secret_number,
    is_secret_text,
)

_MASK: Final = f'"{REDACTED}"'
_MAX_NUMBER_CHARS: Final = 64
"""Longer numbers under a secret key are masked without being parsed."""

_MAX_DECODED_RATIO: Final = 16
"""Limit of the text that is decoded for nested ambiguous keys, relative to the document.

Without it, deep nesting would take quadratic time. Beyond it, the strings that remain under
the outermost of these keys are masked.
"""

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
_STRUCTURE: Final = re.compile(rf"({STRING})\s*+:\s*+({STRING})?|{STRING}|[{{}}]")


class _SecretStrings:
    """The values of ambiguous keys and of pairs, in which only strings can be secret."""

    def __init__(self, document: str) -> None:
        self.end = 0
        """Strings are secret up to this offset."""
        self._document = document
        self._inspected_end = 0
        self._remaining_chars = _MAX_DECODED_RATIO * len(document)

    def inspect(self, key: str, start: int, *, is_pair: bool) -> None:
        """Move `end` past the value at `start` if it is secret. Offsets must ascend."""
        if start < self._inspected_end and self._remaining_chars < 0:
            self.end = self._inspected_end
            return
        value, end = DECODER.raw_decode(self._document, start)
        self._inspected_end = max(self._inspected_end, end)
        self._remaining_chars -= end - start
        if (is_pair and not is_schema(value)) or is_secret_text(key, value):
            self.end = max(self.end, end)


def redact_json(
    text: str,
    *,
    clean: Callable[[str], str],
    names: SecretNames | None,
    matches: Iterable[tuple[int, int]],
    count_masked: Callable[[], None],
) -> str:
    """Redact secrets in the valid JSON document `text`.

    Args:
        text: The document.
        clean: Redacts the content of a string or key, or the digits of a number.
        names: The keys whose values are masked; None for no keys.
        matches: Ranges of `text` that are secret. One that extends beyond a string or
            number masks every value that it overlaps.
        count_masked: Called for each value that is masked entirely.
    """
    # Keys repeat in every element of an array.
    is_secret_key = cache(lambda key: names is not None and names.matches_member(key))
    is_ambiguous = cache(lambda key: names is not None and is_ambiguous_name(key))
    pair_values = _secret_pair_values(text, names) if names else set()
    strings = _SecretStrings(text)
    ranges = sorted(matches, reverse=True)
    parts, copied = [], 0
    secret_key, secret_end, schema_end = "", 0, 0
    # Within a secret's value, a key may make smaller numbers secret than the outer one does.
    inner_key = ""
    for token in _TOKEN.finditer(text):
        raw, start = token[1] or token[0], token.start()
        end = start + len(raw)
        content = _content(raw)
        is_masked = False
        if not token[2]:
            while ranges and ranges[-1][1] <= start:
                ranges.pop()
            is_masked = (
                _is_crossed(ranges, start, end)
                or (start < secret_end and _is_secret(secret_key, raw, content))
                or (start < secret_end and _is_secret(inner_key, raw, content))
                or (
                    start < strings.end
                    and raw[0] == '"'
                    and not is_placeholder(content)
                )
            )
        elif is_secret_key(content):
            inner_key = content
            is_object = text[token.end()] == "{"
            if start >= secret_end and (start >= schema_end or not is_object):
                value, value_end = DECODER.raw_decode(text, token.end())
                # In OpenAPI, "/token" is the path of an operation.
                is_route = content.startswith("/") and isinstance(value, dict)
                if is_schema(value) or (is_route and value.keys() <= _PATH_ITEM_KEYS):
                    schema_end = value_end
                else:
                    secret_key, secret_end = content, value_end
        elif start in pair_values or is_ambiguous(content):
            strings.inspect(content, token.end(), is_pair=start in pair_values)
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


def _secret_pair_values(text: str, names: SecretNames) -> set[int]:
    """Return the offsets of the ``"value"`` keys in objects whose name is a secret's."""
    offsets: set[int] = set()
    if 'alue"' not in text:
        return offsets
    is_secret_name = cache(names.matches_pair)
    # The name may follow the value, so each open object collects both.
    objects: list[tuple[list[str], list[int]]] = []
    for token in _STRUCTURE.finditer(text):
        if token[0] == "{":
            objects.append(([], []))
        elif token[0] == "}":
            pair_names, values = objects.pop()
            if values and any(map(is_secret_name, pair_names)):
                offsets.update(values)
        elif token[1] and token[1][1:-1] in PAIR_VALUE_KEYS:
            objects[-1][1].append(token.start())
        elif token[2] and token[1][1:-1] in PAIR_NAME_KEYS:
            objects[-1][0].append(_content(token[2]))
    return offsets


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
