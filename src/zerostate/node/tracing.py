"""A task's spans and trace, and which traces a node records."""

from collections import OrderedDict
from contextlib import AbstractContextManager
from typing import Final, final

from google.protobuf.message import DecodeError
from opentelemetry.context import Context
from opentelemetry.trace import Span, TracerProvider
from typing_extensions import override

from zerostate.ids import PeerId, TaskId
from zerostate.node import messages_pb2 as pb
from zerostate.p2p import Message
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry import LayerTracer, TraceCarrier
from zerostate.telemetry.sampling import (
    AlwaysOff,
    ComposableSampler,
    ConsistentProbability,
    Intent,
    ParentBased,
    Query,
    Rule,
    Rules,
    Sampler,
    parent_based,
    usable_sampler,
)
from zerostate.telemetry.spans import error_type

MAX_PINNED_TASKS: Final = 10_000
"""Tasks whose trace is remembered; the one pinned first is forgotten first."""

BACKGROUND_NAMES: Final = (spans.GUILD_HEARTBEAT.name,)
"""Spans that are background work whenever they are roots. Roots of other names are if
they say so with ``zerostate.background``: regular health checks and the DHT's upkeep,
whose names somebody's own call has too."""


class NodeTracer(LayerTracer):
    """Opens ``task.*`` spans."""

    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("node", provider)

    def trace_task(
        self, task_id: TaskId, *, within: TraceCarrier | None = None
    ) -> AbstractContextManager[Span]:
        """Cover one task, from guild formation to payment: the root of its trace.

        `within` is the span of a task that is run again after a restart.
        """
        context = Context() if within is None else within.extract()
        return self.span(spans.TASK_RUN, {attr.TASK_ID: task_id}, context=context)

    def trace_result(
        self, task_id: TaskId, *, executor: PeerId
    ) -> AbstractContextManager[Span]:
        """Cover the requester's wait for the result."""
        return self.span(
            spans.TASK_RESULT, {attr.TASK_ID: task_id, attr.PEER_ID: executor}
        )


@final
class TaskNotes:
    """What becomes known of a task while it runs, said on its root span."""

    def __init__(self, span: Span) -> None:
        self._span = span

    @property
    def are_recorded(self) -> bool:
        """Whether the span, and so its trace, is recorded for others to see."""
        return self._span.get_span_context().trace_flags.sampled

    def candidates(self, count: int) -> None:
        """Say how many members of the guild offer all that the task needs."""
        self._span.set_attribute(attr.TASK_CANDIDATES, count)

    def bids(self, count: int) -> None:
        """Say how many bids were within the task's terms."""
        self._span.set_attribute(attr.TASK_BIDS, count)

    def asked(self, count: int) -> None:
        """Say how many bidders have been asked so far."""
        self._span.set_attribute(attr.TASK_ASKED, count)

    def declined(self, executor: PeerId, failure: Exception) -> None:
        """Say that the bidder that was asked did not accept."""
        self._span.add_event(
            attr.EVENT_TASK_DECLINED,
            {attr.PEER_ID: executor, attr.ERROR_TYPE: error_type(failure)},
        )


@final
class TaskTraces:
    """The traces of the tasks that this peer runs or has run elsewhere.

    Otherwise the sender of a later message for a task could draw this peer's work on it
    into a trace of its choice, apart from the one that the receipt names.
    """

    def __init__(self, *, limit: int = MAX_PINNED_TASKS) -> None:
        self._limit = limit
        self._traces: OrderedDict[tuple[PeerId, str], str] = OrderedDict()

    def pin(self, requester: PeerId, task_id: str, trace_id: str) -> bool:
        """Return whether the task belongs to that trace; the first one named is it.

        Args:
            requester: Whose task it is: one peer's tasks do not bind another's.
            task_id: Which task.
            trace_id: 32 hex digits; empty, for a message that carries none, belongs to
                any task and pins nothing.
        """
        if not trace_id or (requester, task_id) in self._traces:
            return self.agrees(requester, task_id, trace_id)
        self._traces[requester, task_id] = trace_id
        if len(self._traces) > self._limit:
            self._traces.popitem(last=False)
        return True

    def has_answer(self, requester: PeerId, message: Message) -> bool:
        """Return whether what an executor sends is in the trace of `requester`'s task."""
        try:
            # Every message that an executor sends begins with the task's id.
            task_id = pb.TaskAccept.FromString(message.body).task_id
        except DecodeError:
            return True
        return self.agrees(requester, task_id, message.carrier.trace_id)

    def agrees(self, requester: PeerId, task_id: str, trace_id: str) -> bool:
        """Return whether nothing is known against the task's being in that trace."""
        return not trace_id or self._traces.get((requester, task_id)) in (
            None,
            trace_id,
        )


def node_sampler(sampling_rate: float | None, background_rate: float) -> Sampler:
    """Return the sampler of a node.

    A span with a parent follows it, unless the environment says otherwise.

    Args:
        sampling_rate: Share of the traces that start here; None takes
            OTEL_TRACES_SAMPLER and its default.
        background_rate: Share of background traces, if that is less.

    Raises:
        ValueError: A rate is not between 0 and 1.
    """
    given = (
        parent_based(sampling_rate) if sampling_rate is not None else usable_sampler()
    )
    if isinstance(given, ParentBased):
        return ParentBased(_roots(given.root, background_rate))
    return _roots(given, background_rate)


def _roots(others: Sampler, background_rate: float) -> Rules:
    # All that the environment can name is composable; else nothing would be kept.
    usual = others if isinstance(others, ComposableSampler) else AlwaysOff()
    background = _Scarcer(usual, ConsistentProbability(background_rate))
    marked = Rule(sampler=background, attributes={attr.BACKGROUND: True}, is_root=True)
    named = [
        Rule(sampler=background, name=name, is_root=True) for name in BACKGROUND_NAMES
    ]
    return Rules([*named, marked], otherwise=usual)


@final
class _Scarcer(ComposableSampler):
    """Keeps what two samplers would both keep."""

    def __init__(self, one: ComposableSampler, other: ComposableSampler) -> None:
        self._both = (one, other)

    @override
    def intent(self, query: Query) -> Intent:
        one, other = (sampler.intent(query) for sampler in self._both)
        if one.threshold is None or other.threshold is None:
            return one if one.threshold is None else other
        return one if one.threshold >= other.threshold else other

    @override
    def __repr__(self) -> str:
        one, other = self._both
        return f"the scarcer of {one!r} and {other!r}"
