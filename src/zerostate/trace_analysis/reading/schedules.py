"""The times at which a span's message, and the retry of its job, are due."""

import math
import re
from collections.abc import Mapping
from datetime import datetime
from typing import Final, NamedTuple

from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.tables import schedule_keys as table
from zerostate.trace_analysis.reading.tables.conventions import (
    QUEUE_WAIT_S,
    RETRY_REASON,
    first_text,
)
from zerostate.units import NS_PER_S

_RETRY_TIME: Final = re.compile(table.RETRY_TIME, re.ASCII)

_MAX_OFFSET_S: Final = 10**9
"""A time that is decades away from its span has another unit than the expected one."""


class Schedule(NamedTuple):
    """Offsets from the start of a span, which are infinite if it does not record them."""

    due_in_s: float = math.inf
    retry_in_s: float = math.inf


UNSCHEDULED: Final = Schedule()


def schedule_of(
    kind: int, attributes: Mapping[str, object], start_ns: int, duration_ns: int
) -> Schedule:
    """Read the schedule of a span. Malformed values are ignored."""
    if kind == Kind.SERVER or attributes.keys().isdisjoint(table.SCHEDULE_KEYS):
        return UNSCHEDULED
    start_s = start_ns / NS_PER_S
    offsets_s = [
        _unix_s(attributes[key], unit_s) - start_s
        for key, unit_s in table.DUE_TIMES.items()
        if key in attributes
    ]
    if kind == Kind.PRODUCER:
        offsets_s += [_number(attributes.get(k)) * s for k, s in table.DELAYS.items()]
    else:
        offsets_s.append(-_number(attributes.get(QUEUE_WAIT_S)))
    retry_in_s = math.nan
    if retry := _RETRY_TIME.match(first_text(attributes, *RETRY_REASON)):
        retry_in_s = (
            duration_ns / NS_PER_S + _number(retry[1])
            if retry[1]
            else _unix_s(retry[2], 1) - start_s
        )
    return Schedule(_first_valid(offsets_s), _first_valid([retry_in_s]))


def _first_valid(offsets_s: list[float]) -> float:
    return next((each for each in offsets_s if abs(each) < _MAX_OFFSET_S), math.inf)


def _number(value: object) -> float:
    if isinstance(value, bool) or not isinstance(value, str | int | float):
        return math.nan
    try:
        return float(value)
    except ValueError:
        return math.nan


def _unix_s(value: object, unit_s: float) -> float:
    if not (isinstance(value, str) and ":" in value):
        return _number(value) * unit_s
    try:
        time = datetime.fromisoformat(value)
    except ValueError:
        return math.nan
    # The time zone of the sender is unknown.
    return time.timestamp() if time.tzinfo else math.nan
