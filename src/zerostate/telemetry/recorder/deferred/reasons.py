"""The reasons to keep work, read from its spans as the stack reads them."""

from enum import IntEnum
from typing import Final

from opentelemetry.trace import StatusCode

from zerostate.telemetry.recorder.bits import ENTRY, WORK
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.trace_analysis.reading import roles, signs
from zerostate.trace_analysis.reading.span_kind import Kind
from zerostate.trace_analysis.reading.standard_form import (
    SpanFacts,
    standard_form,
    with_event_facts,
)
from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_NS

NOTABLE_KEYS: Final = frozenset(signs.NOTABLE_KEYS)
"""A short span that has none of these attributes, no status and no event has succeeded."""

MAX_SUCCESSES: Final = 1_024
MAX_KEY_CHARS: Final = 2_048
"""Limits of the cache of successful statuses, which together allow about 3 MB."""

_successes: Final[set[tuple[object, ...]]] = set()


class Reason(IntEnum):
    """Why work is kept. The highest applies, and each has a budget of its own."""

    NONE = 0
    ERROR = 1
    """It was rejected, or it has handled an error."""
    SLOW = 2
    FAILED = 3


# Loading an enum's member is slow.
_NONE: Final = Reason.NONE
_UNSET: Final = StatusCode.UNSET
_ERROR: Final = StatusCode.ERROR


def reason_of(span: RecordedSpan, duration_ns: int) -> Reason:
    """Return the reason that an ended span gives to keep its work, apart from its slowness.

    Nearly all spans have one of a few sets of keys and status codes, so their success is cached.
    """
    detail = span.detail
    code = _UNSET if detail is None else detail.code
    if duration_ns >= MIN_WAIT_NS or code is _ERROR or (detail and detail.events):
        return _read(span, duration_ns)
    attributes, scope = span.raw_attributes, span.origin.scope.name
    statuses = map(attributes.get, signs.NOTABLE_KEYS)
    # The hash of an enum's member is slow.
    key = (scope, id(span.kind), id(code), not span.parent_id, *statuses, *attributes)
    try:
        if key in _successes:
            return _NONE
    except TypeError:  # a map is not hashable
        return _read(span, duration_ns)
    reason = _read(span, duration_ns)
    if not reason and len(_successes) < MAX_SUCCESSES and len(str(key)) < MAX_KEY_CHARS:
        _successes.add(key)
    return reason


def _read(span: RecordedSpan, duration_ns: int) -> Reason:
    try:
        read = standard_form(_facts(span, duration_ns))
        has_failed = read.error is not None
        if roles.rejection(read.attributes, has_error_status=has_failed):
            return Reason.ERROR
        if not has_failed:
            return Reason.NONE
        role = roles.role_of(read.name, read.attributes, read.scope, is_server=False)
    except Exception as exc:  # noqa: BLE001  # must not reach the application; logged
        message = "telemetry: cannot read the outcome of a span"
        span.origin.core.once.failed(exc, "outcome", message)
        return Reason.ERROR
    fails_work = span.bits & (ENTRY | WORK) or role is not roles.Role.NONE
    return Reason.FAILED if fails_work else Reason.ERROR


def _facts(span: RecordedSpan, duration_ns: int) -> SpanFacts:
    # A name can only excuse a failure, such as the cancellation of a stream.
    facts = SpanFacts(
        "",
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
