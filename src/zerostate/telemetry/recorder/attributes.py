"""Validation and normalisation of attribute values.

Follows the OpenTelemetry SDK for Python, but also limits nesting and shields the caller
from misbehaving values, such as a ``__str__`` that raises or a self-referential list.
"""

from collections.abc import Mapping, Sequence
from typing import Final, final

from opentelemetry.util.types import AnyValue

from zerostate.telemetry.sanitising.plain_values import PLAIN_TYPES, is_plain
from zerostate.telemetry.sanitising.truncation import (
    STACKTRACE_SUFFIXES,
    TRUNCATED_TYPES,
    is_numeric,
    mark_truncated,
    truncate,
    truncate_middle,
)

NUMBER_TYPES: Final = frozenset((bool, int, float))
"""Fast-path types when a string length limit is set."""

MAX_DEPTH: Final = 16
"""Maximum nesting depth.

Each level takes three protobuf messages and parsers reject 100, which would lose the
entire batch.
"""

MAX_ITEMS: Final = 16_384
"""Maximum number of values in one nested attribute, across all levels."""


@final
class PlainAttributes(dict[str, AnyValue]):
    """Attributes that spans may copy without inspecting them, because many share them.

    Create them with `plain_attributes`, and do not modify them.
    """

    __slots__ = ()


def plain_attributes(attributes: Mapping[str, AnyValue]) -> Mapping[str, AnyValue]:
    """Return `attributes` as `PlainAttributes`, unless they need to be normalised."""
    plain = PlainAttributes(attributes)
    return plain if is_plain(plain) else attributes


def clean_value(value: object, max_chars: int | None) -> AnyValue:
    """Return a normalised copy of `value` that uses only exact built-in types.

    Strings are truncated to `max_chars`, sequences become tuples, and mappings become
    dicts with non-empty string keys. Other objects are converted with ``str``, or
    become None if they define neither ``__str__`` nor ``__repr__``. A truncated result
    has a truncation marker type.

    Exceptions raised by the value propagate; `store` is the non-raising wrapper.
    """
    if type(value) is tuple and len(value) <= MAX_ITEMS and is_numeric(value):
        return value
    cleaner = _Normaliser(max_chars)
    cleaned = cleaner.clean(value, 0)
    is_truncated = cleaner.is_truncated or value.__class__ in TRUNCATED_TYPES
    return mark_truncated(cleaned) if is_truncated else cleaned


def store(
    attributes: dict[str, AnyValue], key: object, value: object, max_chars: int | None
) -> bool:
    """Normalise `key` and `value` and add them to `attributes`. Never raises.

    Returns:
        False if the key is invalid or converting the value raised; the caller counts
            the drop.
    """
    try:
        text = clean_key(key)
        if text is None:
            return False
        if (
            max_chars is not None
            and isinstance(value, str)
            and len(value) > max_chars
            and text.endswith(STACKTRACE_SUFFIXES)
        ):
            attributes[text] = truncate_middle(str.__str__(value), max_chars)
        else:
            attributes[text] = clean_value(value, max_chars)
    except Exception:  # noqa: BLE001  # user-defined __str__ or __iter__; counted as dropped
        return False
    return True


def clean_mapping(
    attributes: Mapping[str, AnyValue] | None, max_count: int, max_chars: int | None
) -> tuple[dict[str, AnyValue], int]:
    """Return a normalised copy of `attributes` and the number of attributes dropped.

    Never raises: a non-mapping, or a mapping that fails during iteration, counts as one
    drop.
    """
    if type(attributes) is dict and max_chars is None:
        # Copied first, because another thread may modify the original.
        copy = attributes.copy()
        if len(copy) <= max_count and is_plain(copy):
            return copy, 0
    cleaned: dict[str, AnyValue] = {}
    if attributes is None:
        return cleaned, 0
    plain = PLAIN_TYPES if max_chars is None else NUMBER_TYPES
    try:
        for key, value in attributes.items():
            if value.__class__ in plain and key.__class__ is str and key:
                cleaned[key] = value
            else:
                store(cleaned, key, value, max_chars)
        total = len(attributes)
    except Exception:  # noqa: BLE001  # not a mapping, or one that raises; counted
        total = len(cleaned) + 1
    if len(cleaned) > max_count:
        evict(cleaned, max_count)
    return cleaned, total - len(cleaned)


def evict(attributes: dict[str, AnyValue], max_count: int) -> int:
    """Evict the oldest attributes until `max_count` remain; return the number evicted.

    Never raises, and counts exactly under concurrent modification. Two concurrent calls may
    evict one attribute too many.
    """
    dropped = 0
    while len(attributes) > max_count:
        try:
            # No function call between lookup and deletion, so no thread switch.
            for oldest in attributes:
                del attributes[oldest]
                dropped += 1
                break
        except (
            KeyError,
            RuntimeError,
        ):  # modified concurrently anyway; check the size again
            continue
    return dropped


@final
class _Normaliser:
    """Normaliser for one value, with an item budget shared by all nesting levels."""

    __slots__ = ("_max_chars", "_remaining", "is_truncated")

    def __init__(self, max_chars: int | None) -> None:
        self._max_chars = max_chars
        self._remaining = MAX_ITEMS
        self.is_truncated = False

    def clean(self, value: object, depth: int) -> AnyValue:
        cleaned: AnyValue
        # Use the base class methods: an enum's __str__, for example, returns its name.
        match value:
            case None | bool():
                cleaned = value
            case str():
                cleaned = self._text(str.__str__(value))
            case int():
                cleaned = int.__index__(value)
            case float():
                cleaned = float.__float__(value)
            case bytes():
                cleaned = bytes.__getitem__(value, slice(None))
            case Sequence():
                cleaned = self._sequence(value, depth + 1)
            case Mapping():
                cleaned = self._mapping(value, depth + 1)
            case _:
                cleaned = _str_or_none(value)
        return cleaned

    def _text(self, text: str) -> str:
        if self._max_chars is None or len(text) <= self._max_chars:
            return text
        self.is_truncated = True
        return str.__str__(truncate(text, self._max_chars))

    def _sequence(self, value: Sequence[object], depth: int) -> AnyValue:
        if depth > MAX_DEPTH:
            self.is_truncated = True
            return None
        items: list[AnyValue] = []
        for item in value:
            if not self._consume_item():
                break
            items.append(self.clean(item, depth))
        return tuple(items)

    def _mapping(self, value: Mapping[object, object], depth: int) -> AnyValue:
        if depth > MAX_DEPTH:
            self.is_truncated = True
            return None
        items: dict[str, AnyValue] = {}
        for key, item in value.items():
            if not self._consume_item():
                break
            text = clean_key(key)
            if text is not None:
                items[text] = self.clean(item, depth)
        return items

    def _consume_item(self) -> bool:
        self._remaining -= 1
        if self._remaining >= 0:
            return True
        self.is_truncated = True
        return False


def clean_key(key: object) -> str | None:
    """Return `key` as a string, or None if it is empty or has no string form."""
    if isinstance(key, str):
        return str.__str__(key) or None
    return _str_or_none(key) if key else None


def _str_or_none(value: object) -> str | None:
    kind = type(value)
    if kind.__str__ is object.__str__ and kind.__repr__ is object.__repr__:
        return None
    return str(value)
