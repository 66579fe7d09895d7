"""Attributes as OTLP ``KeyValue`` fields, remembered where they repeat."""

from collections.abc import Callable
from typing import Final, final

from opentelemetry.util.types import AnyValue, AttributeValue

from zerostate.semconv.attributes import TRUNCATED
from zerostate.telemetry.recorder.attributes import NUMBER_TYPES
from zerostate.telemetry.recorder.sanitised_strings import CleanText, CleanTexts
from zerostate.telemetry.recorder.wire import (
    SMALL_VARINTS,
    any_value,
    delimited,
    pack_double,
    text_bytes,
    varint,
)
from zerostate.telemetry.sanitising.secret_patterns import find_mark
from zerostate.telemetry.truncation import CUT_TYPES

SPAN_TAG: Final = b"\x4a"
"""Tag of ``Span.attributes``, the most frequent place."""

MAX_KEYS: Final = 128
"""Keys remembered for each type of value; then all of that type are forgotten."""

MAX_VALUES: Final = 64
"""Values remembered for each key; then the key's are forgotten. At 300 bytes or less
each, all that is remembered is below 5 MB, and usually some 10 KB."""

MAX_CHARS: Final = 64
"""Longest text remembered: longer ones seldom repeat."""

_Clean = Callable[[str, AttributeValue], AttributeValue | None]

_Fields = dict[str, dict[AnyValue, bytes]]
"""Fields by key, then by value."""

_SMALL: Final = 256
"""Texts and attributes for whose lengths the bytes are kept ready; 30 KB."""

_FIELD_HEADS: Final = tuple(SPAN_TAG + length for length in SMALL_VARINTS[:_SMALL])
"""Tag and length of an attribute, by its length."""

_TEXT_HEADS: Final = tuple(
    b"\x12" + varint(len(length) + 1 + count) + b"\x0a" + length
    for count, length in enumerate(SMALL_VARINTS[:_SMALL])
)
"""What stands before a text that is a value, by the text's length in bytes."""


@final
class Pairs:
    """Encodes attributes, after asking the sanitiser. One thread at a time.

    Args:
        sanitise: What may leave; None: everything. If it has a method ``free_chars``,
            that says what it need not be asked about, as `Sanitiser.free_chars` does.
        clean_text: The same for keys.
        count_cuts: Is told how many values were too long and were cut; their keys are
            listed in an attribute beside them. None: neither.

    Attributes:
        cut: Keys of cut values that have not been listed yet.
    """

    __slots__ = (
        "_bools",
        "_count_cuts",
        "_floats",
        "_free",
        "_free_chars",
        "_ints",
        "_keys",
        "_sanitise",
        "_texts",
        "cut",
    )

    def __init__(
        self,
        sanitise: _Clean | None,
        clean_text: CleanText | None = None,
        count_cuts: Callable[[int], None] | None = None,
    ) -> None:
        self._sanitise: Final = sanitise
        free_chars: Callable[[str], int] | None = getattr(sanitise, "free_chars", None)
        self._free_chars: Final = free_chars
        self._free: Final[dict[str, int]] = {}
        self._count_cuts: Final = count_cuts
        self.cut: Final[list[str]] = []
        self._keys: Final = CleanTexts(b"\x0a", clean_text, self.cut)
        # By type first: 1, 1.0 and True are one and the same key of a dictionary.
        self._texts: Final[_Fields] = {}
        self._ints: Final[_Fields] = {}
        self._bools: Final[_Fields] = {}
        self._floats: Final[dict[str, bytes]] = {}

    def append_to(self, parts: list[bytes], attributes: dict[str, AnyValue]) -> None:
        """Append one field for each of `attributes`, with `SPAN_TAG`.

        Raises:
            RuntimeError: `attributes` was changed meanwhile; `parts` has some already.
        """
        for key, value in attributes.items():
            kind = type(value)
            if kind is str:
                fields = self._texts
            elif kind is int:
                fields = self._ints
            elif kind is bool:
                fields = self._bools
            elif kind is float and (head := self._floats.get(key)):
                parts.append(head + pack_double(value))
                continue
            else:
                field = self.field(key, value)
                if field and kind in CUT_TYPES:
                    self.cut.append(key)
                parts.append(field)
                continue
            known = fields.get(key)
            found = None if known is None else known.get(value)
            parts.append(self._new(fields, key, value) if found is None else found)

    def fields(self, tag: bytes, attributes: dict[str, AnyValue]) -> bytes:
        """Return one field for each of `attributes`, with another tag."""
        already_cut = len(self.cut)
        parts: list[bytes] = []
        self.append_to(parts, attributes)
        if len(self.cut) > already_cut:
            parts.append(self.list_cut(already_cut))
        return b"".join([tag + part[1:] for part in parts if part])

    def list_cut(self, start: int = 0) -> bytes:
        """Return the field that lists what is in `cut` from `start` on, and forget it."""
        keys = tuple(dict.fromkeys(self.cut[start:]))
        del self.cut[start:]
        if self._count_cuts is None:
            return b""
        self._count_cuts(len(keys))
        return self.field(TRUNCATED, keys)

    def field(self, key: str, value: AnyValue) -> bytes:
        """Return the field of one attribute; empty if it is not to leave."""
        if self._sanitise is not None and not self._is_free(key, value):
            cleaned = self._sanitise(key, value)
            if cleaned is None:
                return b""
            if cleaned is not value:
                if type(cleaned) in CUT_TYPES:
                    self.cut.append(key)
                value = cleaned
        # Most are texts, for which `any_value` would be a detour.
        if isinstance(value, str):
            text = text_bytes(value)
            if len(text) < _SMALL:
                body = self._keys.field(key) + _TEXT_HEADS[len(text)] + text
                if len(body) < _SMALL:
                    return _FIELD_HEADS[len(body)] + body
                return delimited(SPAN_TAG, body)
        elif type(value) is float and self._is_free(key, value):
            self._remember_float(key)
        body = self._keys.field(key) + delimited(b"\x12", any_value(value))
        return delimited(SPAN_TAG, body)

    def _new(self, fields: _Fields, key: str, value: AnyValue) -> bytes:
        """Return the field of an attribute that `fields` lacks, and remember it there."""
        field = self.field(key, value)
        if self.cut:
            return field  # if it was cut, that is to be counted each time
        known = fields.get(key)
        if known is None:
            if len(fields) >= MAX_KEYS:
                fields.clear()
            known = fields[key] = {}
        if not isinstance(value, str) or len(value) <= MAX_CHARS:
            if len(known) >= MAX_VALUES:
                known.clear()
            known[value] = field
        return field

    def _is_free(self, key: str, value: AnyValue) -> bool:
        """Return whether `value` leaves as it is, and the sanitiser need not be asked."""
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

    def _remember_float(self, key: str) -> None:
        """Remember all of a double's field but the number."""
        if len(self._floats) >= MAX_KEYS:
            self._floats.clear()
        named = self._keys.field(key)
        # AnyValue is the tag and eight bytes.
        self._floats[key] = SPAN_TAG + varint(len(named) + 11) + named + b"\x12\x09\x21"
