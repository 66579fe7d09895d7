"""A requester's record of its own spans, and of the span contexts that it has sent."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from time import time_ns
from typing import Final, NamedTuple, final

from zerostate.ids import PeerId
from zerostate.node.spans import limits
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.verdicts import HeldWork, work_of
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.telemetry.sharing import ForwardedSpan, forward_spans
from zerostate.units import NS_PER_S

_SWEEP_INTERVAL_S: Final = 10

TASK_NAMES: Final = (spans.TASK_RUN.name, spans.TASK_CALL.name)

_ROOT_NAMES: Final = (*TASK_NAMES, spans.JOB_RUN.name)


class Parent(NamedTuple):
    """A span under which a peer may report spans."""

    peer_id: PeerId | None
    """The peer that may; None for the context of a broadcast."""

    message_type: str
    """Type of the requester's message from which the span descends."""


@final
@dataclass(slots=True)
class Reporter:
    """What one peer has returned for one task."""

    span_count: int = 0
    finished_bytes: int = 0
    open_ids: set[bytes] = field(default_factory=set)
    """Accepted spans that may be reported again, because they have not finished."""

    offset_ns: int | None = None
    """The peer's clock offset. It is fixed per task, so that its spans move together."""

    running: list[pb.Span] = field(default_factory=list)
    snapshot: list[ForwardedSpan] = field(default_factory=list)
    """The `running` spans, ready for export."""

    is_exported: bool = False
    """Whether the peer itself exports its spans to the requester's backend."""

    is_offered: bool = False
    """Whether it does so for the spans that the requester has not taken."""

    reported_s: float = 0.0

    heartbeat_s: float | None = None

    logged: Counter[bytes] = field(default_factory=Counter)
    """Number of the program's log lines that have been exported, by span id."""

    def retain(self, is_open: Callable[[bytes], bool]) -> None:
        """Drop the running spans whose ids do not satisfy `is_open`."""
        pairs = zip(self.running, self.snapshot, strict=True)
        kept = [pair for pair in pairs if is_open(pair[0].span_id)]
        self.running = [span for span, _ in kept]
        self.snapshot = [forwarded for _, forwarded in kept]


@final
@dataclass(slots=True, eq=False)
class CollectedTrace:
    span_ids: dict[int, "CollectedTask"] = field(default_factory=dict)
    """Every own and returned span, with its task."""

    tasks: dict[str, "CollectedTask"] = field(default_factory=dict)


@final
@dataclass(slots=True, eq=False)
class CollectedTask:
    task_id: str
    root: RecordedSpan
    trace: CollectedTrace
    span_ids: list[int] = field(default_factory=list)
    parents: dict[bytes, Parent] = field(default_factory=dict)
    """The contexts that were sent and the spans that were accepted, by span id."""

    results: dict[object, RecordedSpan] = field(default_factory=dict)
    """The ``task.result`` span of each executor."""

    reporters: dict[PeerId, Reporter] = field(default_factory=dict)
    sharers: set[PeerId] = field(default_factory=set)
    """The peers that have promised the parent of one of this peer's spans."""

    @property
    def work(self) -> HeldWork | None:
        """The work whose verdict the task follows; None if it is sampled in any case."""
        return work_of(self.root)

    def note(self, reason: Reason) -> None:
        """Add a reason to keep the task, unless it has been decided."""
        if (work := self.work) is not None:
            work.local.note(reason)

    def when_kept(self, callback: Callable[[], None]) -> None:
        """Call `callback` as soon as the task is known to be exported, with any weight."""
        if (work := self.work) is None or self.root.is_kept():
            callback()
        else:
            work.when_kept(callback)

    def forward(
        self, provider: RecorderProvider, returned: Iterable[ForwardedSpan]
    ) -> None:
        """Export other peers' spans with the task's own, or drop them with these."""
        if (work := self.work) is None:
            forward_spans(provider, returned)
        elif held := list(returned):
            size_bytes = sum(len(span.span) for span in held)
            # The generator reads the verdict only when it is consumed.
            weighted = (self.weighted(span) for span in held)
            work.when_kept(partial(forward_spans, provider, weighted), size_bytes)

    def weighted(self, returned: ForwardedSpan) -> ForwardedSpan:
        """Return another peer's span with the probability with which the task was kept."""
        verdict = None if (work := self.work) is None else work.local.verdict
        if verdict is None or verdict.trace_state is None:
            return returned
        span = pb.Span.FromString(returned.span)
        span.trace_state = verdict.trace_state.to_header()
        return returned._replace(span=span.SerializeToString())

    def reserve(self, span_id: int) -> None:
        self.span_ids.append(span_id)
        self.trace.span_ids[span_id] = self


@final
class CollectedTasks:
    """The tasks for which this peer accepts spans.

    A span belongs to its nearest ``task.run``, ``task.call`` or ``job.run`` ancestor. If
    its parent is unknown, it belongs to the task that its message names, or else to the
    oldest task of its trace.
    """

    def __init__(self) -> None:
        self._traces: dict[int, CollectedTrace] = {}
        self._tasks: dict[str, CollectedTask] = {}
        self._swept_ns = 0

    def __iter__(self) -> Iterator[CollectedTask]:
        return iter(self._tasks.values())

    def get(self, task_id: str) -> CollectedTask | None:
        return self._tasks.get(task_id)

    def task_of(self, span: RecordedSpan) -> CollectedTask | None:
        trace = self._traces.get(span.trace_id)
        return None if trace is None else trace.span_ids.get(span.span_id)

    def find(
        self, trace_id: int, parent_id: int, task_id: str = ""
    ) -> CollectedTask | None:
        """Return the task of a span with this parent, if its trace has any."""
        if (trace := self._traces.get(trace_id)) is None:
            return None
        task = trace.span_ids.get(parent_id) or trace.tasks.get(task_id)
        return task or next(iter(trace.tasks.values()))

    def on_start(self, span: RecordedSpan, task_id: str = "") -> None:
        task = self.find(span.trace_id, span.parent_id, task_id)
        # A deferred payment can outlive its task's record.
        is_late_payment = task is None and span.name == spans.PAYMENT_FLOW.name
        if span.name in _ROOT_NAMES or is_late_payment:
            task = self._open(span)
        elif task is None:
            return
        task.reserve(span.span_id)
        if span.name == spans.TASK_RESULT.name:
            if task.results:  # a backup is a retry that follows no error
                task.note(Reason.ERROR)
            task.results[span.raw_attributes.get(attr.PEER_ID)] = span

    def _open(self, root: RecordedSpan) -> CollectedTask:
        self._sweep()
        task_id = str(root.raw_attributes.get(attr.TASK_ID) or f"{root.span_id:016x}")
        if task_id in self._tasks:
            self._close(self._tasks[task_id])
        trace = self._traces.setdefault(root.trace_id, CollectedTrace())
        task = CollectedTask(task_id, root, trace)
        trace.tasks[task_id] = self._tasks[task_id] = task
        if root.parent_id and root.parent_id not in trace.span_ids:
            # The caller's span, or the original root of a resumed task.
            task.reserve(root.parent_id)
        return task

    def _sweep(self) -> None:
        now_ns = time_ns()
        if abs(now_ns - self._swept_ns) < _SWEEP_INTERVAL_S * NS_PER_S:
            return
        self._swept_ns = now_ns
        for task in list(self._tasks.values()):
            end_ns = task.root.end_time
            if end_ns is not None and now_ns - end_ns > limits.LINGER_S * NS_PER_S:
                self._close(task)

    def _close(self, task: CollectedTask) -> None:
        del self._tasks[task.task_id], task.trace.tasks[task.task_id]
        for span_id in task.span_ids:
            task.trace.span_ids.pop(span_id, None)
        if not task.trace.tasks:
            del self._traces[task.root.trace_id]
