"""The application of the table of secrets to text, JSON and structured values."""

import json
import operator
import re
from collections.abc import Callable, Container, Mapping, Sequence
from functools import cache, partial
from typing import Any, Final, final

from zerostate._base.control_characters import COLOUR_CODE
from zerostate._base.json_syntax import is_json, starts_like_json
from zerostate._base.redaction.json_redaction import redact_json
from zerostate._base.redaction.preconditions import contains_any
from zerostate._base.redaction.secret_names import REDACTED, SecretNames
from zerostate._base.redaction.secret_patterns import (
    SECRET_PATTERNS,
    fold,
    may_hold_secret,
    secrets_across_values,
)

MAX_JSON_LEVELS: Final = 8
"""Levels of JSON inside JSON strings that are parsed; deeper ones are plain text."""

MAX_DEPTH: Final = 40
"""Levels of a structure that are inspected. Every caller's own limit is lower."""

_MAX_OUTLINE_CHARS: Final = 256
"""Part of each string in a structure that decides whether it, or a neighbour, is secret."""


@final
class Redactor:
    """Replaces secrets with `REDACTED`. Unchanged values are returned as the same object.

    Args:
        extra_names: Secret names in addition to the built-in ones.
        patterns: Additional patterns, each with the name under which it is counted.
        is_enabled: Whether the built-in names and patterns apply.
        count: Called with the name of each rule that changes a value.
    """

    def __init__(
        self,
        extra_names: tuple[str, ...] = (),
        patterns: Sequence[tuple[str, re.Pattern[str]]] = (),
        *,
        is_enabled: bool = True,
        count: Callable[[str], None] = lambda _rule: None,
    ) -> None:
        self.names: Final = SecretNames(extra_names)
        self.may_hold_secret: Final = (
            _is_json_or_may_hold_secret if extra_names else may_hold_secret
        )
        self._patterns = patterns
        self._is_enabled = is_enabled
        self._count = count

    def text(self, text: str, json_level: int = 0) -> str:
        """Redact a string. JSON stays valid, and keeps its formatting."""
        is_suspect = self._is_enabled and self.may_hold_secret(text)
        if not (is_suspect or self._patterns):
            return text
        if "\x1b" in text:
            # A colour code between a name and its value would hide the secret.
            plain = COLOUR_CODE.sub("", text).replace("\x1b", "")
            redacted = self.text(plain, json_level)
            return text if redacted is plain else redacted
        if json_level < MAX_JSON_LEVELS and is_json(text):
            return self._json(text, partial(self.text, json_level=json_level + 1))
        if is_suspect:
            text = self._known_secrets(text)
        for name, pattern in self._patterns:
            text = self._replaced(name, pattern.sub(REDACTED, text), text)
        return text

    def structure(self, value: Any, kept_keys: Container[str] = ()) -> Any:  # noqa: ANN401  # the result has the type of `value`
        """Mask the items of nested mappings and sequences that are secret by their position.

        These are the items that `text` would replace entirely in the JSON form of `value`,
        because of their key or their neighbours. The caller passes the remaining strings
        to `text`. Entries with one of `kept_keys` are not changed.
        """
        document = json.dumps(_outline(value, MAX_DEPTH), ensure_ascii=False)
        if not (self._is_enabled and self.may_hold_secret(document)):
            return value
        masked = self._json(document, str, has_patterns=False)
        if masked is document:
            return value
        return _merged(value, json.loads(masked), kept_keys)

    def _json(
        self, text: str, clean: Callable[[str], str], *, has_patterns: bool = True
    ) -> str:
        # These may span several values: a key and its value, or the lines of a PEM file.
        patterns = self._patterns if has_patterns else ()
        matches = [m.span() for _, rule in patterns for m in rule.finditer(text)]
        if self._is_enabled:
            matches += secrets_across_values(text)
        return redact_json(
            text,
            # Keys and short values repeat in every element of an array.
            clean=cache(clean),
            names=self.names if self._is_enabled else None,
            matches=matches,
            count_masked=partial(self._count, "secret_name"),
        )

    def _known_secrets(self, text: str) -> str:
        folded = fold(text)
        for pattern in SECRET_PATTERNS:
            if contains_any(folded, pattern.triggers):
                new = self._replaced(pattern.name, pattern.redact(text, folded), text)
                if new is not text:
                    text, folded = new, fold(new)
        return text

    def _replaced(self, rule: str, new: str, old: str) -> str:
        if new == old:
            return old
        self._count(rule)
        return new


def encoding_of(value: bytes) -> str:
    """Return the encoding in which to redact: UTF-8 for JSON, otherwise the lossless Latin-1."""
    try:
        is_utf8_json = value.startswith((b"{", b"[")) and is_json(value.decode())
    except UnicodeDecodeError:
        is_utf8_json = False
    return "utf-8" if is_utf8_json else "latin-1"


def _outline(value: object, levels: int) -> object:
    """Return a copy of `value` that JSON can encode, with the same items."""
    if isinstance(value, bytes):
        return value[:_MAX_OUTLINE_CHARS].decode("latin-1")
    if isinstance(value, str):
        return value[:_MAX_OUTLINE_CHARS]
    if isinstance(value, Mapping) and levels:
        return {str(key): _outline(item, levels - 1) for key, item in value.items()}
    if isinstance(value, list | tuple) and levels:
        return [_outline(item, levels - 1) for item in value]
    return value if isinstance(value, int | float) else None


def _merged(value: object, masked: Any, kept_keys: Container[str]) -> object:  # noqa: ANN401  # parsed JSON
    """Return `value` with the masks of its redacted outline."""
    if masked == REDACTED:
        return value if value == REDACTED else REDACTED
    if isinstance(value, Mapping) and masked:
        items = [
            item if key in kept_keys else _merged(item, masked[str(key)], kept_keys)
            for key, item in value.items()
        ]
        is_same = all(map(operator.is_, items, value.values()))
        return value if is_same else dict(zip(value, items, strict=True))
    if isinstance(value, list | tuple) and masked:
        items = [_merged(*pair, kept_keys) for pair in zip(value, masked, strict=True)]
        if not all(map(operator.is_, items, value)):
            return items if isinstance(value, list) else tuple(items)
    return value


def _is_json_or_may_hold_secret(text: str) -> bool:
    return starts_like_json(text) is not None or may_hold_secret(text)
