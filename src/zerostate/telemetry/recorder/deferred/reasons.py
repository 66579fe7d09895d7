"""The reasons to keep work, read from its spans as the stack reads them."""

from enum import IntEnum
from typing import Final

from opentelemetry.trace import StatusCode

from zerostate.telemetry.recorder.bits import WORK
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.trace_analysis.reading import roles, signs
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import (
    SpanFacts,
    standard_form,
    with_event_facts,
)

NOTABLE_KEYS: Final = frozenset(signs.NOTABLE_KEYS)
"""A short span that has none of these attributes, no status and no event has succeeded."""

MAX_SUCCESSES: Final = 1_024
MAX_VALUE_CHARS: Final = 64
"""Limits of the cache of successful statuses, which together allow less than 1 MB."""

_successes: Final[set[tuple[object, ...]]] = set()


class Reason(IntEnum):
    """Why work is kept. The highest applies, and each has a budget of its own."""

    NONE = 0
    ERROR = 1
    """It was rejected, or it has handled an error."""
    SLOW = 2
    FAILED = 3


def reason_of(span: RecordedSpan, duration_ns: int, *, is_entry: bool) -> Reason:
    """Return the reason that an ended span gives to keep its work, apart from its slowness."""
    facts = _facts(span, duration_ns)
    read = standard_form(facts)
    has_failed = read.error is not None
    if roles.rejection(read.attributes, has_error_status=has_failed):
        return Reason.ERROR
    if not has_failed:
        return Reason.NONE
    role = roles.role_of(read.name, read.attributes, read.scope, is_server=False)
    fails_work = is_entry or span.bits & WORK or role is not roles.Role.NONE
    return Reason.FAILED if fails_work else Reason.ERROR


def reason_of_plain(span: RecordedSpan, *, is_entry: bool) -> Reason:
    """Like `reason_of`, but faster, for a short span without a status or events.

    Nearly all such spans have the same few status codes, so their success is cached.
    """
    attributes = span.raw_attributes
    statuses = [(key, attributes[key]) for key in NOTABLE_KEYS.intersection(attributes)]
    key = (span.origin.scope.name, span.kind.name, *statuses)
    try:
        if key in _successes:
            return Reason.NONE
    except TypeError:  # a map is not hashable
        return reason_of(span, 0, is_entry=is_entry)
    reason = reason_of(span, 0, is_entry=is_entry)
    is_small = all(len(str(value)) <= MAX_VALUE_CHARS for _, value in statuses)
    if not reason and is_small and len(_successes) < MAX_SUCCESSES:
        _successes.add(key)
    return reason


def _facts(span: RecordedSpan, duration_ns: int) -> SpanFacts:
    facts = SpanFacts(
        span.name,
        Kind[span.kind.name],
        span.raw_attributes,
        scope=span.origin.scope.name,
        is_root=not span.parent_id,
        duration_ns=duration_ns,
    )
    if (detail := span.detail) is None:
        return facts
    of_events = (pair for event in detail.events for pair in event.attributes.items())
    return facts._replace(
        attributes=with_event_facts(facts.attributes, of_events),
        error=(detail.description or "") if detail.code is StatusCode.ERROR else None,
        is_ok=detail.code is StatusCode.OK,
    )
