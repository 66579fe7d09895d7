"""Per-span limits (OpenTelemetry specification, "Span Limits")."""

import os
from collections.abc import Mapping
from dataclasses import dataclass, fields
from typing import Final, Self

from zerostate.errors import ConfigError

DEFAULT_COUNT: Final = 128
"""The specification's default limit for attributes, events and links."""

_SPAN_COUNT: Final = "OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT"
_EVENT_COUNT: Final = "OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT"
_LINK_COUNT: Final = "OTEL_LINK_ATTRIBUTE_COUNT_LIMIT"
_ANY_COUNT: Final = "OTEL_ATTRIBUTE_COUNT_LIMIT"
_SPAN_CHARS: Final = "OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT"
_ANY_CHARS: Final = "OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT"


@dataclass(frozen=True, slots=True, kw_only=True)
class SpanLimits:
    """Limits of one span. Excess items are dropped and counted on the span.

    As in the OpenTelemetry SDK for Python, the oldest attribute, event or link is evicted.
    """

    max_attributes: int = DEFAULT_COUNT
    """Attributes of a span (OTEL_SPAN_ATTRIBUTE_COUNT_LIMIT)."""

    max_events: int = DEFAULT_COUNT
    """Events of a span (OTEL_SPAN_EVENT_COUNT_LIMIT)."""

    max_links: int = DEFAULT_COUNT
    """Links of a span (OTEL_SPAN_LINK_COUNT_LIMIT)."""

    max_event_attributes: int = DEFAULT_COUNT
    """Attributes of an event (OTEL_EVENT_ATTRIBUTE_COUNT_LIMIT)."""

    max_link_attributes: int = DEFAULT_COUNT
    """Attributes of a link (OTEL_LINK_ATTRIBUTE_COUNT_LIMIT)."""

    max_value_chars: int | None = None
    """Maximum string length in span attributes; longer values are truncated.

    None means unlimited (OTEL_SPAN_ATTRIBUTE_VALUE_LENGTH_LIMIT).
    """

    max_detail_chars: int | None = None
    """Maximum string length in event and link attributes (OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT)."""

    def __post_init__(self) -> None:
        problems = [
            f"{field.name}: must be non-negative, got {value}"
            for field in fields(self)
            if (value := getattr(self, field.name)) is not None and value < 0
        ]
        if problems:
            raise ConfigError(*problems)

    @classmethod
    def from_environ(cls, environ: Mapping[str, str] = os.environ) -> Self:
        """Read the limits from ``OTEL_*`` variables; empty variables count as unset.

        OTEL_ATTRIBUTE_COUNT_LIMIT and OTEL_ATTRIBUTE_VALUE_LENGTH_LIMIT are the
        fallbacks for the more specific variables.

        Raises:
            ConfigError: Lists each variable that is not a non-negative integer.
        """
        problems: list[str] = []

        def read(name: str) -> int | None:
            text = environ.get(name, "").strip()
            if not text:
                return None
            if not (text.isascii() and text.isdecimal()):
                problems.append(f"{name}: {text!r} is not a non-negative integer")
                return None
            return int(text)

        def count(name: str, general: int | None = None) -> int:
            specific = read(name)
            if specific is not None:
                return specific
            return DEFAULT_COUNT if general is None else general

        general_count, general_chars = read(_ANY_COUNT), read(_ANY_CHARS)
        span_chars = read(_SPAN_CHARS)
        limits = cls(
            max_attributes=count(_SPAN_COUNT, general_count),
            max_events=count("OTEL_SPAN_EVENT_COUNT_LIMIT"),
            max_links=count("OTEL_SPAN_LINK_COUNT_LIMIT"),
            max_event_attributes=count(_EVENT_COUNT, general_count),
            max_link_attributes=count(_LINK_COUNT, general_count),
            max_value_chars=general_chars if span_chars is None else span_chars,
            max_detail_chars=general_chars,
        )
        if problems:
            raise ConfigError(*problems)
        return limits
