"""Data model of the semantic convention registry."""

from dataclasses import dataclass
from typing import Literal

Kind = Literal["INTERNAL", "CLIENT", "SERVER", "PRODUCER", "CONSUMER"]
"""OpenTelemetry's span kinds."""

Instrument = Literal["counter", "updowncounter", "gauge", "histogram"]
"""OpenTelemetry's instruments."""

Sensitivity = Literal["public", "guild", "private", "secret", "evidence"]
"""Who may read an attribute's value: everyone (``public``), guild members (``guild``),
the peer's operator (``private``) or no one (``secret``). ``evidence`` is a signed
record that any recipient of the span may read and that is invalid if altered.
"""


@dataclass(frozen=True, slots=True)
class SpanSpec:
    """One registered span."""

    name: str
    """Name or pattern, e.g. ``p2p.message.{type}``."""

    kind: Kind
    """OpenTelemetry span kind."""

    brief: str
    """One-line description, shown in the span reference."""


@dataclass(frozen=True, slots=True)
class MetricSpec:
    """One registered metric."""

    name: str
    instrument: Instrument
    unit: str
    """UCUM, e.g. ``s`` or ``{span}``."""
    brief: str
