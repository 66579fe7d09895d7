"""The spans that one process records for one request or job, and their common fate.

Like the recorder, this uses no locks. A span is appended before the verdict is read, and the
verdict is stored before the spans are popped, so each span is released exactly once.
"""

from copy import copy
from typing import Final, NamedTuple, Protocol, final

from opentelemetry.trace import SpanKind, TraceState

from zerostate.telemetry.recorder.bits import DISCARDED, ENTRY, PARENT_REMOTE, SAMPLED
from zerostate.telemetry.recorder.deferred.reasons import (
    NOTABLE_KEYS,
    Reason,
    reason_of,
)
from zerostate.telemetry.recorder.span import RecordedSpan
from zerostate.trace_analysis.reading.tables.conventions import MIN_WAIT_NS

MAX_HELD_SPANS: Final = 5_000
"""The spans of one local trace that may wait. More cannot be told from an endless loop."""

_CONSUMER: Final = SpanKind.CONSUMER


class Verdict(NamedTuple):
    """The fate of a local trace.

    Attributes:
        reason: The reason for which it was kept, if that was certain.
        trace_state: The tracestate to export, if it is not that of the head sampler.
    """

    is_kept: bool
    reason: Reason = Reason.NONE
    trace_state: TraceState | None = None


SAMPLED_OUT: Final = Verdict(is_kept=False)
SAMPLED_IN: Final = Verdict(is_kept=True)


class Owner(Protocol):
    def on_end(self, local: "LocalTrace") -> None: ...

    def decide(self, local: "LocalTrace", reason: Reason) -> None: ...


class LocalTraceSource(Protocol):
    def of(self, span: RecordedSpan, parent: "LocalTrace | None") -> "LocalTrace": ...


@final
class LocalTrace:
    """The descendants of an entry span in this process. It ends with the last of them.

    It holds only ended spans, so that an abandoned one can still be collected.

    Attributes:
        name: The name of the entry span, which may change until that ends.
        variant: What else decides its usual duration, such as the program of a task.
        sender_id: The span that sent its message, or 0.
        end_ns: The latest end of its spans.
        verdict: None until `LocalTraces` decides.
    """

    __slots__ = (
        "end_ns",
        "has_entry_ended",
        "held",
        "is_sampled",
        "name",
        "open_count",
        "owner",
        "reason",
        "sender_id",
        "start_ns",
        "trace_id",
        "trace_state",
        "variant",
        "verdict",
    )

    def __init__(self, owner: Owner, entry: RecordedSpan) -> None:
        entry.bits |= ENTRY
        self.owner: Final = owner
        self.trace_id = entry.trace_id
        self.trace_state = entry.trace_state
        self.is_sampled = bool(entry.bits & SAMPLED)
        self.sender_id: Final = _sender_id(entry) if entry.kind is _CONSUMER else 0
        self.name = entry.name
        self.variant = ""
        self.start_ns = self.end_ns = entry.start_time
        self.has_entry_ended = False
        self.open_count = 0
        self.held: Final[list[RecordedSpan]] = []
        self.reason = Reason.NONE
        self.verdict: Verdict | None = None

    def continue_from(self, other: "LocalTrace", entry: RecordedSpan) -> None:
        """Take over the head decision of `other`, whose trace id `entry` has been given."""
        self.trace_id, self.is_sampled = other.trace_id, other.is_sampled
        self.trace_state = entry.trace_state = other.trace_state
        entry.bits = entry.bits | SAMPLED if other.is_sampled else entry.bits & ~SAMPLED

    def add(self, span: RecordedSpan, end_ns: int) -> None:
        """Take a span that has ended. Never raises."""
        if span.bits & ENTRY:
            self.name, self.has_entry_ended = span.name, True
        if not span.bits & DISCARDED:
            if end_ns > self.end_ns:  # noqa: PLR1730  # faster than `max`
                self.end_ns = end_ns
            duration_ns = end_ns - span.start_time
            is_notable = (
                span.detail is not None
                or duration_ns >= MIN_WAIT_NS
                or not NOTABLE_KEYS.isdisjoint(span.raw_attributes)
            )
            if is_notable and (reason := reason_of(span, duration_ns)):
                self.note(reason)
            self.held.append(span)
        self.open_count -= 1
        if not self.open_count:
            self.owner.on_end(self)
        elif len(self.held) > MAX_HELD_SPANS:
            self.owner.decide(self, Reason.SLOW)
        if self.held and (verdict := self.verdict) is not None:
            self.release(verdict)

    def note(self, reason: Reason) -> None:
        """Add a reason to keep this work, unless it has been decided."""
        self.reason = max(self.reason, reason)

    def release(self, verdict: Verdict) -> None:
        """Export or drop the spans that have ended, which are counted only now."""
        held = self.held
        while held:
            try:
                span = held.pop()
            except IndexError:  # another thread has taken the last one
                return
            origin = span.origin
            if not verdict.is_kept or origin.put is None:
                origin.core.count_sampled_out()
                continue
            origin.count_started()
            origin.count_ended()
            origin.put(self.as_exported(span))

    def as_exported(self, span: RecordedSpan) -> RecordedSpan:
        """Return `span` with the probability with which it was kept.

        It is a copy if that differs, because later children must propagate the head decision.
        """
        if self.verdict is None or self.verdict.trace_state is None:
            return span
        exported = copy(span)
        exported.bits |= SAMPLED
        exported.built_context = None
        exported.trace_state = self.verdict.trace_state
        return exported


def _sender_id(consumer: RecordedSpan) -> int:
    if consumer.detail is not None and consumer.detail.links:
        return consumer.detail.links[0].context.span_id
    return consumer.parent_id if consumer.bits & PARENT_REMOTE else 0
