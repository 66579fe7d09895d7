"""The ``ot`` member of a tracestate: sampling threshold and explicit randomness.

Follows the OpenTelemetry specification ("TraceState Handling" and "TraceState:
Probability Sampling"), for example ``ot=th:c;rv:6e6d1a75832a2f``. A trace is sampled if
its 56-bit randomness R is at least the rejection threshold T, so a higher rate samples
a superset of the traces of a lower rate.
"""

import math
import re
from functools import lru_cache
from typing import Final, NamedTuple

from opentelemetry.trace import SpanContext, TraceState

from zerostate.telemetry.tracestate import MAX_TRACESTATE_MEMBERS, W3CTraceState

OTEL_KEY: Final = "ot"

MAX_OTEL_VALUE_CHARS: Final = 256
"""Maximum length of the ``ot`` value ("TraceState Handling")."""

RANDOMNESS_BITS: Final = 56
"""Width of R and T (W3C Trace Context level 2: the random part of a trace id)."""

MAX_THRESHOLD: Final = 1 << RANDOMNESS_BITS
"""Exclusive upper bound of a threshold. "Never sample" has no threshold representation."""

RANDOMNESS_MASK: Final = MAX_THRESHOLD - 1
"""Extracts R from a trace id when there is no explicit randomness."""

THRESHOLD_DIGITS: Final = 4
"""Significant hex digits of a threshold computed here, as recommended to SDKs."""

_HEX_DIGITS: Final = RANDOMNESS_BITS // 4
_PARSED_STATES: Final = 1024
"""Size of the parse cache; all spans of a trace share one value."""

_IS_THRESHOLD: Final = re.compile(r"[0-9a-f]{1,14}").fullmatch
_IS_RANDOMNESS: Final = re.compile(r"[0-9a-f]{14}").fullmatch
_IS_MEMBER: Final = re.compile(r"[a-z][a-z0-9]*:[A-Za-z0-9._-]*").fullmatch


class OtelState(NamedTuple):
    threshold: int | None = None
    """Rejection threshold: 0 samples everything; None if the probability is unknown."""

    randomness: int | None = None
    """Explicit randomness; if None, the trace id's last 56 bits are used."""

    rest: tuple[str, ...] = ()
    """Other well-formed sub-keys, propagated unchanged."""

    def render(self) -> str:
        """Return the member's value, omitting `rest` entries that exceed the length limit."""
        parts = []
        if self.threshold is not None:
            parts.append(f"th:{render_threshold(self.threshold)}")
        if self.randomness is not None:
            parts.append(f"rv:{self.randomness:014x}")
        value = ";".join(parts)
        for member in self.rest:
            longer = f"{value};{member}" if value else member
            if len(longer) <= MAX_OTEL_VALUE_CHARS:
                value = longer
        return value


NO_STATE: Final = OtelState()


@lru_cache(_PARSED_STATES)
def parse_otel_value(value: str) -> OtelState:
    """Parse the value of an ``ot`` member.

    Malformed sub-keys are dropped and not propagated. An oversized value yields `NO_STATE`.
    """
    if len(value) > MAX_OTEL_VALUE_CHARS:
        return NO_STATE
    fields: dict[str, str] = {}
    for member in value.split(";"):
        if _IS_MEMBER(member):
            key, _, text = member.partition(":")
            fields.setdefault(key, text)
    threshold = fields.pop("th", "")
    randomness = fields.pop("rv", "")
    return OtelState(
        int(threshold.ljust(_HEX_DIGITS, "0"), 16)
        if _IS_THRESHOLD(threshold)
        else None,
        int(randomness, 16) if _IS_RANDOMNESS(randomness) else None,
        tuple(f"{key}:{text}" for key, text in fields.items()),
    )


def otel_state(state: TraceState) -> OtelState:
    """Return the parsed ``ot`` member of `state`, or `NO_STATE` if it has none."""
    value = state.get(OTEL_KEY) if state else None
    return parse_otel_value(value) if value else NO_STATE


def with_otel_state(state: TraceState | None, otel: OtelState) -> W3CTraceState:
    """Return `state` with `otel` as its first member, or without ``ot`` if `otel` is empty.

    If the tracestate is full, its last member is evicted.
    """
    others = {key: value for key, value in (state or {}).items() if key != OTEL_KEY}
    value = otel.render()
    if not value:
        return W3CTraceState(checked=others)
    if len(others) >= MAX_TRACESTATE_MEMBERS:
        others.popitem()
    return W3CTraceState(checked={OTEL_KEY: value} | others)


def randomness_of(span: SpanContext) -> int:
    """Return the trace's randomness: the explicit ``rv``, or the trace id's last 56 bits."""
    explicit = otel_state(span.trace_state).randomness
    return span.trace_id & RANDOMNESS_MASK if explicit is None else explicit


def threshold_of(probability: float) -> int | None:
    """Return the threshold for sampling `probability`, or None for 0.

    Rounded to `THRESHOLD_DIGITS` hex digits after any leading ``f`` digits. The threshold
    never decreases as `probability` decreases.

    Raises:
        ValueError: `probability` is not between 0 and 1.
    """
    if not 0.0 <= probability <= 1.0:
        raise ValueError(f"probability must be between 0 and 1, got {probability}")
    if probability == 0.0:
        return None
    kept = max(1, round(math.ldexp(probability, RANDOMNESS_BITS)))
    leading = max(0, -math.frexp(probability)[1]) // 4
    step = 1 << 4 * max(0, _HEX_DIGITS - THRESHOLD_DIGITS - leading)
    rounded = (MAX_THRESHOLD - kept + step // 2) // step * step
    return min(rounded, MAX_THRESHOLD - 1)


def probability_of(threshold: int) -> float:
    return (MAX_THRESHOLD - threshold) / MAX_THRESHOLD


def render_threshold(threshold: int) -> str:
    """Format `threshold` for ``th:``, as hex without trailing zeros."""
    return f"{threshold:014x}".rstrip("0") or "0"
