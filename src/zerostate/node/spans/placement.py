"""The choice of what decides a new span: its task, the library, or the sampler alone."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

from zerostate.node.spans.capture import Captures
from zerostate.node.spans.tasks import TASK_NAMES, CollectedTasks
from zerostate.node.spans.verdicts import HeldWork, Verdicts, work_of
from zerostate.p2p import Message
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DEFERRED
from zerostate.telemetry.recorder.deferred.local_trace import LocalTraceSource
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.telemetry.sharing import NewSpan, ParentContext, is_turned_off

_REMOTE_RELAY_ROLES: Final = ("accept", "forward")


@final
class Placement:
    """Chooses the local trace of each span. Without one, only the sampler decides.

    Attributes:
        message: The message whose handler is about to start, if its trace is continued.
    """

    def __init__(
        self,
        provider: RecorderProvider,
        tasks: CollectedTasks,
        captures: Captures,
        *,
        collects: bool,
    ) -> None:
        self.verdicts: Final = Verdicts(provider)
        self._sampler: Final = provider.sampler
        self._library: Final = provider.local_traces
        self._tasks: Final = tasks
        self._captures: Final = captures
        self._collects: Final = collects
        self._is_off: Final = is_turned_off(self._sampler, spans.TASK_RUN.name, None)
        self.message: Message | None = None

    @contextmanager
    def receiving(self, message: Message) -> Iterator[None]:
        """Place the span that starts inside the block as the handler of `message`."""
        self.message = message
        try:
            yield
        finally:
            self.message = None

    def source_of(self, span: NewSpan) -> LocalTraceSource | None:
        if span.is_handler:
            return self._of_handler(span.parent_context())
        if span.name == spans.EXECUTION_TASK.name:
            # It starts inside its handler, but may be a child of the task's root.
            span = span.under_current_span()
        if isinstance(cause := span.parent, RecordedSpan):
            return (work_of(cause) or self._library) if cause.bits & DEFERRED else None
        parent = span.parent_context()
        if self._captures.undecided_task(parent.span_id) and not self._is_off:
            return HeldWork(self.verdicts)
        if self._library is None or span.name == spans.JOB_RUN.name:
            return None
        return self._of_entry(span, parent)

    def _of_entry(
        self, span: NewSpan, parent: ParentContext
    ) -> LocalTraceSource | None:
        name, attributes = span.name, span.attributes or {}
        if name in TASK_NAMES:
            return self._of_task(parent)
        if parent.span_id:
            return self._of_continuation(name, parent)
        # Anyone can make a relay fail, and so could choose what this peer exports.
        is_remote = attributes.get(attr.RELAY_DIRECTION) in _REMOTE_RELAY_ROLES
        is_excluded = is_remote or is_turned_off(self._sampler, name, attributes)
        return None if is_excluded else self._library

    def _of_handler(self, parent: ParentContext) -> LocalTraceSource | None:
        message = self.message
        if message is None:  # the author is not trusted with this peer's sampling
            return None
        task = self._tasks.find(parent.trace_id, parent.span_id, message.shared_task)
        if task is not None:
            is_traced = message.is_undecided or parent.is_sampled
            return task.work if is_traced else None
        if not message.is_undecided or self._is_off:
            return None
        if message.wants_spans and self._captures.shares:
            return HeldWork(self.verdicts)
        return self._library

    def _of_task(self, parent: ParentContext) -> HeldWork | None:
        outer = self._tasks.find(parent.trace_id, parent.span_id)
        if outer is not None and outer.root.span_id == parent.span_id:
            return outer.work  # an attempt of a call, a task of a job, or a late result
        if parent.is_sampled and not parent.is_weighted:
            return None
        is_whole = self._collects and not parent.span_id
        return HeldWork(self.verdicts, is_task=True, is_whole=is_whole)

    def _of_continuation(self, name: str, parent: ParentContext) -> HeldWork | None:
        """Place a span whose parent is a stored context."""
        if (task := self._tasks.find(parent.trace_id, parent.span_id)) is not None:
            return task.work
        if name != spans.PAYMENT_FLOW.name or parent.is_sampled:
            return None
        # A payment outlives its task's record only if it has failed or was interrupted.
        return HeldWork(self.verdicts, is_task=True, reason=Reason.ERROR)
