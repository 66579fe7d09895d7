"""A requester's completion of the spans that a lost peer has left open.

Their children have been exported, and a backend would show each of them as a root.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Iterator
from dataclasses import dataclass
from typing import Final, final

import trio
from cachetools import FIFOCache

from zerostate.ids import PeerId
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.tasks import CollectedTask, Reporter
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DISCARDED
from zerostate.telemetry.sharing import ForwardedSpan
from zerostate.trace_analysis.reading.span_state import STATE_ATTRIBUTE, SpanState

DISCONNECTED_S: Final = 8.0
"""Silence after which a disconnected peer is lost: four missed heartbeats."""

SILENT_S: Final = 40.0
"""Silence after which a connected peer is lost. It may be merely overloaded."""

MAX_REMEMBERED: Final = 20_000
"""Maximum number of awaited senders, and of exported spans whose owners may still ask."""


_KIND_CLIENT: Final = 3
_KIND_PRODUCER: Final = 4


@final
@dataclass(frozen=True, slots=True)
class _Handler:
    """A span of the requester whose parent, a peer's sending span, has not been reported."""

    task: CollectedTask
    span: RecordedSpan
    is_gossip: bool
    started_s: float


@final
class LostSpans:
    """The open spans of peers, and the decision who exports each.

    A span is completed once its task has ended and its peer has fallen silent.

    Args:
        resource_of: Returns the resource of a peer's spans.
    """

    def __init__(
        self,
        provider: RecorderProvider,
        resource_of: Callable[[PeerId], bytes],
        counts: Counter[str],
    ) -> None:
        self._provider = provider
        self._resource_of = resource_of
        self._counts = counts
        self._open: dict[PeerId, dict[CollectedTask, Reporter]] = {}
        self._handlers: FIFOCache[tuple[PeerId, int], _Handler] = FIFOCache(
            MAX_REMEMBERED
        )
        self._taken: FIFOCache[tuple[PeerId, int], None] = FIFOCache(MAX_REMEMBERED)
        self.has_work = trio.Event()

    @property
    def is_empty(self) -> bool:
        return not (self._open or self._handlers)

    def on_handler(
        self,
        task: CollectedTask,
        author: PeerId,
        span: RecordedSpan,
        *,
        is_gossip: bool,
    ) -> None:
        """Await the parent of `span`, which `author` has promised to return."""
        if span.parent_id not in task.trace.span_ids:
            handler = _Handler(task, span, is_gossip, trio.current_time())
            self._handlers[author, span.parent_id] = handler
            self.has_work.set()

    def on_report(
        self,
        task: CollectedTask,
        author: PeerId,
        span_ids: Iterable[bytes],
    ) -> None:
        """Record a report, after its open spans have become the reporter's snapshot."""
        for span_id in span_ids:
            self._handlers.pop((author, int.from_bytes(span_id)), None)
        reporter = task.reporters[author]
        reporter.reported_s = trio.current_time()
        if reporter.snapshot:
            self._open.setdefault(author, {})[task] = reporter
            self.has_work.set()
        else:
            self._forget(author, task)

    def is_taken(self, author: PeerId, span_id: bytes) -> bool:
        """Return whether this peer has exported the span in place of its owner."""
        return (author, int.from_bytes(span_id)) in self._taken

    def take(self, author: PeerId, span_id: bytes) -> None:
        self._taken[author, int.from_bytes(span_id)] = None

    def on_claim(self, author: PeerId, span_ids: Iterable[int]) -> list[int]:
        """Return the spans that are already exported, and leave the others to `author`."""
        claimed = set(span_ids)
        for span_id in claimed:
            self._handlers.pop((author, span_id), None)
        for reporter in self._open.get(author, {}).values():
            reporter.retain(lambda span_id: int.from_bytes(span_id) not in claimed)
        return [span_id for span_id in claimed if (author, span_id) in self._taken]

    def complete_lost(self, connected: Container[PeerId]) -> None:
        """Export the spans of ended tasks whose peers are lost."""
        now_s = trio.current_time()

        def is_due(task: CollectedTask, peer_id: PeerId, heard_s: float) -> bool:
            limit_s = SILENT_S if peer_id in connected else DISCONNECTED_S
            return task.root.end_time is not None and now_s - heard_s >= limit_s

        self._complete(is_due)

    def complete_disconnected(self, connected: Container[PeerId]) -> None:
        """Export the spans of all disconnected peers, because this peer is stopping."""
        self._complete(lambda _, peer_id, __: peer_id not in connected)

    def _complete(self, is_due: Callable[[CollectedTask, PeerId, float], bool]) -> None:
        for author, reporters in list(self._open.items()):
            for task, reporter in list(reporters.items()):
                if is_due(task, author, reporter.reported_s):
                    self._forget(author, task)
                    self._export(task, list(self._snapshot(author, reporter)))
        for key, handler in list(self._handlers.items()):
            if is_due(handler.task, key[0], handler.started_s):
                del self._handlers[key]
                if not handler.span.bits & DISCARDED:
                    self._export(handler.task, list(self._sender(key[0], handler)))

    def _export(self, task: CollectedTask, completed: list[ForwardedSpan]) -> None:
        if completed:
            self._counts["spans.completed"] += len(completed)
            task.forward(self._provider, completed)

    def _snapshot(self, author: PeerId, reporter: Reporter) -> Iterator[ForwardedSpan]:
        for span, forwarded in zip(reporter.running, reporter.snapshot, strict=True):
            self.take(author, span.span_id)
            yield _abandoned(forwarded)
        reporter.retain(lambda _: False)

    def _sender(self, author: PeerId, handler: _Handler) -> Iterator[ForwardedSpan]:
        """Yield the span that sent a handled message, with the times of the handler."""
        child, root = handler.span, handler.task.root
        span = pb.Span(
            trace_id=child.trace_id.to_bytes(16),
            span_id=child.parent_id.to_bytes(8),
            trace_state=root.trace_state.to_header() if root.trace_state else "",
            parent_span_id=root.span_id.to_bytes(8),
            name=spans.P2P_GOSSIP_PUBLISH.name if handler.is_gossip else child.name,
            kind=_KIND_PRODUCER if handler.is_gossip else _KIND_CLIENT,
            start_time_unix_nano=child.start_time,
            end_time_unix_nano=child.end_time or child.start_time,
        )
        if not self.is_taken(author, span.span_id):
            self.take(author, span.span_id)
            scope, resource = child.origin.scope.name, self._resource_of(author)
            yield _abandoned(ForwardedSpan(resource, scope, span.SerializeToString()))

    def _forget(self, author: PeerId, task: CollectedTask) -> None:
        reporters = self._open.get(author, {})
        reporters.pop(task, None)
        if not reporters:
            self._open.pop(author, None)


def unfinished(span: ForwardedSpan) -> ForwardedSpan:
    """Mark the resource of a span that ends at its peer's last report."""
    marker = pb.Resource()
    marker.attributes.add(key=attr.REPORTED_UNFINISHED).value.bool_value = True
    # Concatenated protobuf messages merge.
    return span._replace(resource=span.resource + marker.SerializeToString())


def _abandoned(span: ForwardedSpan) -> ForwardedSpan:
    marker = pb.Span()
    marker.attributes.add(key=STATE_ATTRIBUTE).value.string_value = SpanState.ABANDONED
    return unfinished(span._replace(span=span.span + marker.SerializeToString()))
