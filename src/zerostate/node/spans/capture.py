"""Member side of span return: captures the spans caused by a requester's messages."""

from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from time import time_ns
from typing import Final, Literal, final

from cachetools import FIFOCache

from zerostate.ids import PeerId
from zerostate.node.spans import limits
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.holds import Holds
from zerostate.node.spans.own_export import OwnExport
from zerostate.node.spans.validation import TRANSFER_PREFIX
from zerostate.node.spans.verdicts import work_of
from zerostate.p2p import Message
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.recorder import RecordedSpan
from zerostate.telemetry.recorder.bits import DISCARDED, SAMPLED
from zerostate.telemetry.sharing import SharedSpanEncoder, current_span_id, is_handler
from zerostate.units import NS_PER_S

Sharing = Literal["all", "phases", "none"]

MAX_CAPTURES: Final = 4_096
"""Maximum number of tasks with unsent spans, and of tasks whose usage is remembered."""

MAX_CAPTURED_SPANS: Final = 50_000
"""Maximum number of unsent spans of all tasks: about 50 MB."""

_DETAIL_RATIO: Final = 0.75
"""Fraction of the limits available to ordinary spans; the rest is reserved for phases."""

_TYPICAL_SPAN_BYTES: Final = 512
"""Estimated size of a span that has not been encoded yet."""

_PHASE_PREFIXES: Final = (
    "execution.",
    TRANSFER_PREFIX,
    spans.GUILD_JOIN.name,
    spans.PAYMENT_CHANNEL_UPDATE.name,
)
_MESSAGE_PREFIX: Final = spans.P2P_MESSAGE_CLIENT.name.partition("{")[0]


def discard(span: RecordedSpan) -> None:
    """Exclude a span that has just started, and its descendants, from export."""
    span.bits = span.bits & ~SAMPLED | DISCARDED


@final
@dataclass(slots=True, eq=False)
class Capture:
    """The spans of one task that its requester has not received as finished."""

    requester: PeerId
    task_id: str
    export: OwnExport | None = None
    """None if this peer has no backend."""

    is_undecided: bool = False
    """Whether the requester decides by the task's outcome, and so must export the spans."""

    shared: list[tuple[RecordedSpan, int]] = field(default_factory=list)
    """Each span with the id of its nearest shared ancestor, parents first."""

    hidden: list[RecordedSpan] = field(default_factory=list)
    """Unshared spans, tracked while they are open because they may have shared children."""

    span_count: int = 0
    sent_bytes: int = 0
    omitted: int = 0
    receipt_sha256: bytes = b""
    heartbeat_ns: int = 0
    """Time of the last snapshot that was old enough to be reported as running."""

    is_requested: bool = False
    """Whether the next report is due even if no span has ended."""

    has_reported_open: bool = False

    stranded: set[int] = field(default_factory=set)
    """Ids of the spans that were open when the requester stopped, and of their descendants."""

    def has_capacity(self, ratio: float) -> bool:
        size_bytes = self.sent_bytes + len(self.shared) * _TYPICAL_SPAN_BYTES
        return (
            self.span_count < limits.MAX_SPANS * ratio
            and size_bytes < limits.MAX_FINISHED_BYTES * ratio
        )


@final
class Captures:
    """Attributes spans to tasks by ancestry, so that tasks may share a trace."""

    def __init__(
        self, sharing: Sharing, encoder: SharedSpanEncoder, counts: Counter[str]
    ) -> None:
        self._sharing = sharing
        self.shares: Final = sharing != "none"
        self._encoder = encoder
        self._counts = counts
        self.is_closed = False
        self.holds: Final = Holds()
        self.export_for: Callable[[PeerId], OwnExport | None] = lambda _: None
        self._active: dict[tuple[PeerId, str], Capture] = {}
        self._idle: FIFOCache[tuple[PeerId, str], Capture] = FIFOCache(MAX_CAPTURES)
        # For each tracked span: its capture, and the parent id to report for its children.
        self._tracked: dict[int, tuple[Capture, int]] = {}

    def requesters(self) -> set[PeerId]:
        """Return the requesters that have open or unsent spans."""
        return {requester for requester, _ in self._active}

    def start(self, message: Message, handler: RecordedSpan) -> None:
        """Capture `handler`, the span that handles a message, and its descendants."""
        if not self.shares:
            return
        requester = message.author
        key = (requester, message.wants_spans)
        if key not in self._active:
            if len(self._active) >= MAX_CAPTURES:
                self._counts["spans.omitted"] += 1
                return
            self._active[key] = self._idle.pop(key, Capture(*key))
        capture = self._active[key]
        capture.is_undecided |= message.is_undecided
        if capture.export is None and not self.is_closed:
            capture.export = self.export_for(requester)
        self._add(capture, handler, handler.parent_id)

    def undecided(self, requester: PeerId) -> OwnExport | None:
        """Return an export of the requester's spans that awaits its backend comparison."""
        exports = (c.export for c in self._active.values() if c.requester == requester)
        return next((e for e in exports if e and not e.decided.is_set()), None)

    def on_start(self, span: RecordedSpan) -> None:
        # An execution starts inside its handler, but may be a child of the task's root.
        is_execution = span.name == spans.EXECUTION_TASK.name
        cause_id = current_span_id() if is_execution else span.parent_id
        parent = self._tracked.get(cause_id)
        # A handler's parent id is chosen by the message's author, so it proves nothing.
        if parent is not None and not is_handler(span):
            is_child = cause_id == span.parent_id
            self._add(parent[0], span, parent[1] if is_child else span.parent_id)
            if cause_id in parent[0].stranded:
                parent[0].stranded.add(span.span_id)
                if span.name.startswith(_MESSAGE_PREFIX):
                    # The restarted requester would record a child, but reject this span.
                    discard(span)

    def is_shared(self, span: RecordedSpan, to: PeerId | None) -> bool:
        """Return whether `span` will be returned to `to`, or to anyone if that is None."""
        tracked = self._tracked.get(span.span_id)
        return (
            tracked is not None
            and tracked[1] == span.span_id
            and to in (None, tracked[0].requester)
        )

    def undecided_task(self, span_id: int) -> str:
        """Return the id of a captured span's task, if its requester decides by outcome."""
        tracked = self._tracked.get(span_id)
        return tracked[0].task_id if tracked and tracked[0].is_undecided else ""

    def promise(self, span: RecordedSpan) -> None:
        """Record that a shared span's id is sent to its requester in a message."""
        self.holds.promise(self._tracked[span.span_id][0].requester, span.span_id)

    def _add(self, capture: Capture, span: RecordedSpan, parent_id: int) -> None:
        is_phase = span.name.startswith(_PHASE_PREFIXES)
        is_wanted = is_phase or self._sharing == "all"
        is_full = len(self._tracked) >= MAX_CAPTURED_SPANS
        has_capacity = capture.has_capacity(1.0 if is_phase else _DETAIL_RATIO)
        is_returned = is_wanted and has_capacity and not is_full
        if (export := capture.export) is not None:
            is_stopping = self.is_closed or capture.stranded
            is_held = is_returned and export.may_be_shared and not is_stopping
            hold = self.holds.add(capture.requester, span.span_id) if is_held else None
            export.add(span, hold)
        if is_returned:
            capture.span_count += 1
            capture.shared.append((span, parent_id))
            self._tracked[span.span_id] = (capture, span.span_id)
            return
        if is_wanted:
            self.omit(capture, 1)
        if not is_full:
            capture.hidden.append(span)
            self._tracked[span.span_id] = (capture, parent_id)

    def omit(self, capture: Capture, span_count: int) -> None:
        capture.omitted += span_count
        self._counts["spans.omitted"] += span_count

    def on_requester_stop(self, requester: PeerId) -> None:
        for capture in self._active.values():
            if capture.requester == requester:
                capture.is_requested = True
                for span, _ in capture.shared:
                    capture.stranded.add(span.span_id)
                    if span.end_time is None and (work := work_of(span)):
                        work.verdicts.interrupt(work)

    def close(self) -> None:
        """Report the open spans as cancelled, which they are once the connections close."""
        self.is_closed = True
        for capture in self._active.values():
            for span, _ in capture.shared:
                if span.end_time is None:
                    span.set_attribute(attr.CANCELLED, True)

    def drain(self, requester: PeerId) -> Iterator[tuple[Capture, pb.TaskSpans, int]]:
        """Yield the due reports for `requester`, each with its number of finished spans.

        A report is due if a span has ended, or a heartbeat is due. Yielded spans are
        forgotten.
        """
        for key in [key for key in self._active if key[0] == requester]:
            capture = self._active[key]
            report = self._report(capture)
            if not capture.shared and not capture.hidden:
                self._idle[key] = self._active.pop(key)
            if report is not None:
                yield capture, *report

    def _report(self, capture: Capture) -> tuple[pb.TaskSpans, int] | None:
        finished = self._take_finished(capture)
        now_ns = time_ns()
        is_running = bool(capture.shared) and (
            now_ns - capture.shared[0][0].start_time >= limits.MIN_RUNNING_S * NS_PER_S
        )
        silent_s = abs(now_ns - capture.heartbeat_ns) / NS_PER_S
        is_due = is_running and silent_s >= limits.HEARTBEAT_INTERVAL_S
        if not (finished or is_due or capture.is_requested):
            return None
        capture.is_requested = False
        if is_running:
            capture.heartbeat_ns = now_ns
        capture.has_reported_open = bool(capture.shared)
        for span, _ in capture.shared:
            self.holds.promise(capture.requester, span.span_id)
        encoded = self._encoder.encode(finished, now_ns)
        # Open spans are always included: they connect finished ones to the requester's.
        running = self._encoder.encode(capture.shared, now_ns)
        if len(running) > limits.MAX_RUNNING_BYTES:
            self._counts["spans.snapshots_omitted"] += 1
            running = b""
        if capture.sent_bytes + len(encoded) > limits.MAX_FINISHED_BYTES:
            self.omit(capture, len(finished))
            finished, encoded = [], b""
        capture.sent_bytes += len(encoded)
        is_shared = capture.export is not None and capture.export.is_shared
        report = pb.TaskSpans(
            task_id=capture.task_id,
            receipt_sha256=capture.receipt_sha256,
            omitted=capture.omitted,
            finished=encoded,
            running=running,
            is_exported=is_shared and not capture.is_undecided,
            is_offered=is_shared and capture.is_undecided,
            asks_first=True,
        )
        return report, len(finished)

    def _take_finished(self, capture: Capture) -> list[tuple[RecordedSpan, int]]:
        shared, capture.shared = capture.shared, []
        hidden, capture.hidden = capture.hidden, []
        finished = []
        for span, parent_id in shared:
            if span.end_time is None and not self.is_closed:
                capture.shared.append((span, parent_id))
                continue
            del self._tracked[span.span_id]
            # A span may be discarded when it ends, like those of a lost join race.
            if not span.bits & DISCARDED:
                finished.append((span, parent_id))
                if capture.is_undecided:
                    self.holds.on_reported_end(capture.requester, span.span_id)
            else:
                self.holds.release(capture.requester, (span.span_id,))
                # Otherwise the requester would eventually complete it.
                capture.is_requested |= capture.has_reported_open
            if span.name == spans.EXECUTION_RECEIPT.name:
                sha256 = span.raw_attributes.get(attr.RECEIPT_SHA256, "")
                capture.receipt_sha256 = bytes.fromhex(str(sha256))
        for span in hidden:
            if span.end_time is None:
                capture.hidden.append(span)
            else:
                del self._tracked[span.span_id]
        return finished
