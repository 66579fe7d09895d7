"""Caching encoder from attributes to OTLP ``KeyValue`` fields."""

from collections.abc import Callable
from typing import Final, final

from opentelemetry.util.types import AnyValue, AttributeValue

from zerostate._base.redaction.secret_patterns import find_mark
from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry.recorder.attributes import NUMBER_TYPES
from zerostate.telemetry.recorder.sanitised_strings import CleanText, StringFieldCache
from zerostate.telemetry.recorder.wire import (
    SMALL_VARINTS,
    any_value,
    delimited,
    pack_double,
    text_bytes,
    varint,
)
from zerostate.telemetry.sanitising.truncation import TRUNCATED_TYPES

SPAN_TAG: Final = b"\x4a"
"""Tag of ``Span.attributes``, the most common attribute field."""

MAX_KEYS: Final = 128
"""Keys cached per value type; the cache is cleared when full."""

MAX_VALUES: Final = 64
"""Values cached per key; cleared when full.

At up to 300 bytes each, all caches together stay below 5 MB, and typically hold about
10 KB.
"""

MAX_CHARS: Final = 64
"""Maximum length of a string that is cached without counting its bytes."""

MAX_LONG_BYTES: Final = 256 * 1024
"""Total size of longer strings, such as statements, at which all strings are evicted."""

_Clean = Callable[[str, AttributeValue], AttributeValue | None]

_Fields = dict[str, dict[AnyValue, bytes]]
"""Fields by key, then by value."""

_SMALL: Final = 256
"""Lengths below this have precomputed prefixes (30 KB)."""

_FIELD_HEADS: Final = tuple(SPAN_TAG + length for length in SMALL_VARINTS[:_SMALL])
"""Tag and length prefix of an attribute, indexed by length."""

_TEXT_HEADS: Final = tuple(
    b"\x12" + varint(len(length) + 1 + count) + b"\x0a" + length
    for count, length in enumerate(SMALL_VARINTS[:_SMALL])
)
"""Prefix of a string value, indexed by its length in bytes."""


@final
class AttributeEncoder:
    """Attribute encoder that applies the sanitiser and caches results. Not thread-safe.

    Args:
        sanitise: Attribute sanitiser; None exports everything. Its optional ``free_chars``
            method enables a fast path; see `Sanitiser.free_chars`.
        clean_text: Sanitiser for keys.
        count_truncated: Called with the number of truncated values, whose keys are then listed
            in an extra attribute. None disables both.

    Attributes:
        truncated_keys: Keys of truncated values that have not been listed yet.
    """

    __slots__ = (
        "_bools",
        "_count_truncated",
        "_floats",
        "_free",
        "_free_chars",
        "_ints",
        "_keys",
        "_long_bytes",
        "_sanitise",
        "_strings",
        "truncated_keys",
    )

    def __init__(
        self,
        sanitise: _Clean | None,
        clean_text: CleanText | None = None,
        count_truncated: Callable[[int], None] | None = None,
    ) -> None:
        self._sanitise: Final = sanitise
        free_chars: Callable[[str], int] | None = getattr(sanitise, "free_chars", None)
        self._free_chars: Final = free_chars
        self._free: Final[dict[str, int]] = {}
        self._count_truncated: Final = count_truncated
        self.truncated_keys: Final[list[str]] = []
        self._keys: Final = StringFieldCache(b"\x0a", clean_text, self.truncated_keys)
        # Separate caches per type, because 1, 1.0 and True are equal as dictionary
        # keys.
        self._strings: Final[_Fields] = {}
        self._long_bytes = 0
        self._ints: Final[_Fields] = {}
        self._bools: Final[_Fields] = {}
        self._floats: Final[dict[str, bytes]] = {}

    def append_to(self, parts: list[bytes], attributes: dict[str, AnyValue]) -> None:
        """Append one field for each of `attributes`, with `SPAN_TAG`.

        Raises:
            RuntimeError: `attributes` changed during iteration; `parts` is partly filled.
        """
        for key, value in attributes.items():
            kind = type(value)
            if kind is str:
                fields = self._strings
            elif kind is int:
                fields = self._ints
            elif kind is bool:
                fields = self._bools
            elif kind is float and (head := self._floats.get(key)):
                parts.append(head + pack_double(value))
                continue
            else:
                field = self.field(key, value)
                if field and kind in TRUNCATED_TYPES:
                    self.truncated_keys.append(key)
                parts.append(field)
                continue
            by_value = fields.get(key)
            cached = None if by_value is None else by_value.get(value)
            parts.append(
                self._encode_and_cache(fields, key, value) if cached is None else cached
            )

    def fields(self, tag: bytes, attributes: dict[str, AnyValue]) -> bytes:
        """Encode `attributes` as repeated fields with `tag`."""
        truncated_before = len(self.truncated_keys)
        parts: list[bytes] = []
        self.append_to(parts, attributes)
        if len(self.truncated_keys) > truncated_before:
            parts.append(self.truncated_keys_field(truncated_before))
        return b"".join([tag + part[1:] for part in parts if part])

    def truncated_keys_field(self, start: int = 0) -> bytes:
        """Remove the truncated keys from index `start` and encode them as an attribute."""
        keys = tuple(dict.fromkeys(self.truncated_keys[start:]))
        del self.truncated_keys[start:]
        if self._count_truncated is None:
            return b""
        self._count_truncated(len(keys))
        return self.field(TRUNCATED, keys)

    def field(self, key: str, value: AnyValue) -> bytes:
        """Encode one attribute; the result is empty if the sanitiser drops it."""
        if self._sanitise is not None and not self._skips_sanitiser(key, value):
            cleaned = self._sanitise(key, value)
            if cleaned is None:
                return b""
            if cleaned is not value:
                if type(cleaned) in TRUNCATED_TYPES:
                    self.truncated_keys.append(key)
                value = cleaned
        # Fast path for strings, the most common type.
        if isinstance(value, str):
            text = text_bytes(value)
            if len(text) < _SMALL:
                body = self._keys.field(key) + _TEXT_HEADS[len(text)] + text
                if len(body) < _SMALL:
                    return _FIELD_HEADS[len(body)] + body
                return delimited(SPAN_TAG, body)
        elif type(value) is float and self._skips_sanitiser(key, value):
            self._cache_float_prefix(key)
        body = self._keys.field(key) + delimited(b"\x12", any_value(value))
        return delimited(SPAN_TAG, body)

    def _encode_and_cache(self, fields: _Fields, key: str, value: AnyValue) -> bytes:
        """Encode an attribute after a cache miss, and add it to `fields`."""
        field = self.field(key, value)
        if self.truncated_keys:
            return field  # not cached, so that every truncation is counted
        if isinstance(value, str) and len(value) > MAX_CHARS:
            # The value stays in memory too, however short its redacted field is.
            size_bytes = len(field) + len(value)
            if size_bytes > MAX_LONG_BYTES // MAX_VALUES:
                return field
            self._long_bytes += size_bytes
            if self._long_bytes > MAX_LONG_BYTES:
                self._long_bytes = size_bytes
                fields.clear()
        by_value = fields.get(key)
        if by_value is None:
            if len(fields) >= MAX_KEYS:
                fields.clear()
            by_value = fields[key] = {}
        if len(by_value) >= MAX_VALUES:
            by_value.clear()
        by_value[value] = field
        return field

    def _skips_sanitiser(self, key: str, value: AnyValue) -> bool:
        """Return whether `value` can be exported without calling the sanitiser."""
        if value is None or self._sanitise is None:
            return True
        if self._free_chars is None:
            return False
        free = self._free.get(key)
        if free is None:
            if len(self._free) >= MAX_KEYS:
                self._free.clear()
            free = self._free[key] = self._free_chars(key)
        if type(value) is str:
            return len(value) <= free and find_mark(value) is None
        return free >= 0 and type(value) in NUMBER_TYPES

    def _cache_float_prefix(self, key: str) -> None:
        """Cache the prefix of a double attribute: everything except the number."""
        if len(self._floats) >= MAX_KEYS:
            self._floats.clear()
        named = self._keys.field(key)
        # AnyValue is the tag and eight bytes.
        self._floats[key] = SPAN_TAG + varint(len(named) + 11) + named + b"\x12\x09\x21"
