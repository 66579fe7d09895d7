"""Both sides of span return, attached to a node's tracer provider and its messages."""

import logging
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping
from contextlib import (
    AbstractAsyncContextManager,
    AbstractContextManager,
    ExitStack,
    asynccontextmanager,
    contextmanager,
    nullcontext,
)
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final, final
from weakref import WeakValueDictionary

import trio
from cachetools import FIFOCache
from google.protobuf.message import DecodeError
from typing_extensions import override

from zerostate.clock import Clock
from zerostate.errors import P2PError, RemoteError
from zerostate.ids import PeerId
from zerostate.node.peer_names import PeerNames
from zerostate.node.spans import limits
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.backend import Backend
from zerostate.node.spans.capture import Capture, Captures, Sharing, discard
from zerostate.node.spans.collector import Collector, RunningSpan, running_spans
from zerostate.node.spans.comparison import BackendComparisons
from zerostate.node.spans.journal import JOURNALLED_NAMES, SpanJournal
from zerostate.node.spans.placement import Placement
from zerostate.node.spans.tasks import CollectedTask, CollectedTasks, Parent
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.background import Supervisor, open_background, start_clean
from zerostate.p2p.span_exchange import ExchangeFields, SpanExchange, SpanT
from zerostate.p2p.types import TASK_SPANS
from zerostate.semconv import attributes as attr
from zerostate.telemetry import TracerProvider
from zerostate.telemetry.recorder import RecordedSpan, RecorderProvider
from zerostate.telemetry.recorder.bits import DEFERRED
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.telemetry.sharing import (
    ObservedProvider,
    SharedSpanEncoder,
    export_encoder,
    exported_host_name,
    exports,
)
from zerostate.telemetry.trust import Admission, Treatment

if TYPE_CHECKING:
    from collections.abc import MutableMapping

SEND_INTERVAL_S: Final = 0.5
"""Interval at which spans are batched. A small task then costs one message per peer."""

SEND_TIMEOUT_S: Final = 10.0
"""Timeout of one message, which includes the requester's clock measurement."""

RECONNECT_GRACE_S: Final = 30.0
"""Time for which finished spans are retained while their requester is disconnected."""

SHUTDOWN_TIMEOUT_S: Final = 0.5

MAX_NAMES: Final = 256

NAMES_TIMEOUT_S: Final = 4 * SEND_INTERVAL_S
"""Maximum wait for the first spans of peers, which have their names."""

NAMES_POLL_S: Final = 0.05

_MAX_REPORT_BYTES: Final = limits.MAX_FINISHED_BYTES + limits.MAX_RUNNING_BYTES + 1024

_MAX_TASKS_BYTES: Final = limits.MAX_MESSAGE_BYTES - 8 * limits.MAX_CLAIMS - 1024

_logger: Final = logging.getLogger("zerostate.node")


@final
class SpanReturns(SpanExchange):
    """Returns spans to other requesters, and collects those of this peer's tasks.

    It is inactive unless `provider` is ZeroState's own recorder. A requester that
    exports no spans does not request any. Without a `backend`, no peer is assumed to
    share it.

    Attributes:
        provider: The provider that the node's layers must record with.
        names: The service names of the peers that have recently returned spans.
        peer_names: Those names, overridden by the roster's.
    """

    def __init__(
        self,
        provider: TracerProvider,
        *,
        sharing: Sharing,
        collects: bool,
        backend: Backend | None = None,
    ) -> None:
        self._backend = backend
        self._counts: Counter[str] = Counter()
        self._recorder = provider if isinstance(provider, RecorderProvider) else None
        resource = self._recorder.resource_attributes if self._recorder else {}
        self._captures = Captures(sharing, SharedSpanEncoder(resource), self._counts)
        self._host_name = exported_host_name(self._recorder) if self._recorder else ""
        self._tasks = CollectedTasks()
        self.names: Final[FIFOCache[PeerId, str]] = FIFOCache(MAX_NAMES)
        self.peer_names: Final = PeerNames(self.names)
        self._collects = collects and bool(self._recorder and exports(self._recorder))
        self._placement: Placement | None = None
        if (recorder := self._recorder) is not None:
            self._placement = Placement(
                recorder, self._tasks, self._captures, collects=self._collects
            )
            on_start = partial(self._on_start, self._placement)
            provider = ObservedProvider(recorder, on_start, self._placement.source_of)
        self.provider: Final = provider
        self._peers: PeerNode | None = None
        self._collector: Collector | None = None
        self._has_work = trio.Event()
        # Weak: a lock exists while a task holds it or waits for it.
        self._locks: MutableMapping[PeerId, trio.Lock] = WeakValueDictionary()

    def _on_start(self, placement: Placement, span: RecordedSpan) -> None:
        self._captures.on_start(span)
        if self._collects or span.bits & DEFERRED:
            message = placement.message
            self._tasks.on_start(span, message.shared_task if message else "")

    def _collected_task_of(self, span: RecordedSpan) -> CollectedTask | None:
        return self._tasks.task_of(span) if self._collects else None

    def keep(self, task_id: str) -> None:
        """Export a running or recent task whatever its outcome, unless it has been decided."""
        if (task := self._tasks.get(task_id)) is not None:
            task.note(Reason.ERROR)

    @override
    def on_send(
        self, span: object, message_type: str, to: PeerId | None, /
    ) -> ExchangeFields:
        if not isinstance(span, RecordedSpan):
            return {}
        fields: ExchangeFields = {"is_undecided": bool(span.bits & DEFERRED)}
        if (task := self._collected_task_of(span)) is not None:
            task.parents[span.span_id.to_bytes(8)] = Parent(to, message_type)
            fields["wants_spans"] = task.task_id
        elif self._captures.is_shared(span, to):
            self._captures.promise(span)
            fields["shares_spans"] = True
        fields["shared_task"] = self._captures.undecided_task(span.span_id)
        return fields

    @override
    def handling(
        self,
        block: AbstractContextManager[SpanT],
        message: Message,
        admission: Admission,
        /,
    ) -> AbstractContextManager[SpanT]:
        if self._placement is None or admission.treatment is not Treatment.CONTINUE:
            return block
        return self._handling(block, message, self._placement)

    @contextmanager
    def _handling(
        self,
        block: AbstractContextManager[SpanT],
        message: Message,
        placement: Placement,
    ) -> Iterator[SpanT]:
        with ExitStack() as stack:
            with placement.receiving(message):
                span = stack.enter_context(block)
            if isinstance(span, RecordedSpan) and span.parent_id:
                self._on_receive(span, message)
            yield span

    def _on_receive(self, span: RecordedSpan, message: Message) -> None:
        if (task := self._collected_task_of(span)) is not None:
            # A peer cannot obtain the spans of our own tasks by requesting them.
            if message.shares_spans and self._captures.is_closed:
                # Its parent may have started after the author's last report.
                discard(span)
            elif message.shares_spans:
                task.sharers.add(message.author)
                if self._collector is not None:
                    self._collector.lost.on_handler(
                        task, message.author, span, is_gossip=message.topic is not None
                    )
            elif message.topic is None:
                span.set_attribute(attr.PEER_SHARES_SPANS, False)
        elif message.wants_spans:
            self._captures.start(message, span)
            self._has_work.set()

    @override
    def stats(self) -> Mapping[str, int]:
        return self._counts

    def journal(
        self, path: Path, interval_s: float
    ) -> AbstractAsyncContextManager[None]:
        """Journal the spans of this peer's tasks for the duration of the block."""
        recorder, provider = self._recorder, self.provider
        if not (
            recorder and exports(recorder) and isinstance(provider, ObservedProvider)
        ):
            return nullcontext()
        journal = SpanJournal(path, recorder)
        provider.wrappers.update(dict.fromkeys(JOURNALLED_NAMES, journal.recording))
        return journal.serve(interval_s)

    async def wait_for_names(self, connected: frozenset[PeerId]) -> None:
        """Wait briefly until the `connected` peers that promised spans are in `names`."""
        sharers = {peer_id for task in self._tasks for peer_id in task.sharers}
        with trio.move_on_after(NAMES_TIMEOUT_S):
            while (sharers & connected) - self.names.keys():  # noqa: ASYNC110  # brief and rare
                await trio.sleep(NAMES_POLL_S)

    def running(self, task_id: str) -> tuple[RunningSpan, ...]:
        """Return the open spans that peers last reported for a task, parents first."""
        task = self._tasks.get(task_id)
        return () if task is None else running_spans(task)

    @asynccontextmanager
    async def serve(
        self, peers: PeerNode, clock: Clock, upkeep: Supervisor
    ) -> AsyncIterator[None]:
        """Send and accept spans for the duration of the block."""
        if self._recorder is not None:
            collector = self._collector = Collector(
                peers, self._recorder, self._tasks, clock, self._counts
            )
            collector.names = self.names
            peers.handle(TASK_SPANS, partial(self._on_message, collector))
        self._peers = peers
        try:
            async with open_background() as nursery:
                self._compare_backends(peers, clock, nursery)
                start_clean(nursery, upkeep.run, "returning spans", self._run)
                if self._collector is not None:
                    complete = self._collector.complete_lost_spans
                    start_clean(nursery, upkeep.run, "completing spans", complete)
                if self._placement is not None:
                    decide = self._placement.verdicts.run
                    start_clean(nursery, upkeep.run, "sampling tasks", decide)
                try:
                    yield
                finally:
                    self._captures.export_for = lambda _: None
        finally:
            await self.close()

    def _compare_backends(
        self, peers: PeerNode, clock: Clock, nursery: trio.Nursery
    ) -> None:
        recorder, collector = self._recorder, self._collector
        if self._backend and collector and recorder and exports(recorder):
            collector.comparisons = BackendComparisons(
                self._backend,
                peers,
                clock=clock,
                encoder=export_encoder(recorder),
                nursery=nursery,
                counts=self._counts,
            )
            self._captures.export_for = collector.comparisons.export_for

    async def close(self) -> None:
        """Exchange the last spans, once. The connections must not have been cancelled."""
        if self._captures.is_closed:
            return
        self._captures.close()
        with trio.CancelScope(shield=True):
            with trio.move_on_after(SHUTDOWN_TIMEOUT_S):
                await self.flush()
            for requester in self._captures.holds.requesters():
                self._captures.holds.release_all(requester)
            if self._collector is not None:
                await self._collector.close(SHUTDOWN_TIMEOUT_S)
            if self._placement is not None:
                self._placement.verdicts.close()

    async def _on_message(self, collector: Collector, message: Message) -> bytes:
        if not message.body:  # from a requester that is stopping
            self._captures.on_requester_stop(message.author)
            try:
                await self._send(message.author, 0.0)
            finally:
                self._captures.holds.release_all(message.author)
        return await collector.on_message(message)

    async def flush(self) -> None:
        """Send all finished spans to connected requesters now. Never raises."""
        async with trio.open_nursery() as nursery:
            # The spans of a message that is still in flight have left their captures.
            for requester in {*self._requesters(), *self._locks}:
                start_clean(nursery, self._send, requester, 0.0)

    def _requesters(self) -> set[PeerId]:
        return self._captures.requesters() | self._captures.holds.requesters()

    async def _run(self) -> None:
        async with trio.open_nursery() as nursery:
            while True:
                await self._has_work.wait()
                await trio.sleep(SEND_INTERVAL_S)
                requesters = self._requesters()
                if not requesters:
                    self._has_work = trio.Event()
                for requester in requesters:
                    if self._peers and requester not in self._peers.connected():
                        self._captures.holds.release_unanswered(requester)
                    # A slow requester must not delay the others.
                    if requester not in self._locks:
                        nursery.start_soon(self._send, requester, RECONNECT_GRACE_S)

    async def _send(self, requester: PeerId, grace_s: float) -> None:
        peers = self._peers
        if peers is None:
            return
        if requester not in peers.connected() and not grace_s:
            return
        async with self._locks.setdefault(requester, trio.Lock()):
            with trio.move_on_after(grace_s or SEND_TIMEOUT_S):
                await peers.wait_here(requester)
            is_full = True
            while is_full:
                is_full = await self._send_batch(peers, requester)

    async def _send_batch(self, peers: PeerNode, requester: PeerId) -> bool:
        """Send one message; return whether reports may remain because it was full."""
        captures = self._captures
        while not captures.is_closed and (export := captures.undecided(requester)):
            await export.decided.wait()
        message = pb.ReturnedSpans()
        batch: list[tuple[Capture, int]] = []
        size_bytes, is_full = 0, False
        for capture, report, span_count in self._captures.drain(requester):
            message.tasks.append(report)
            batch.append((capture, span_count))
            size_bytes += report.ByteSize()
            is_full = (
                len(batch) == limits.MAX_MESSAGE_TASKS
                or size_bytes + _MAX_REPORT_BYTES > _MAX_TASKS_BYTES
            )
            if is_full:
                break
        holds = captures.holds
        # A span is claimed only with or after the report of its end.
        if not is_full and (batch or requester in peers.connected()):
            message.claims.extend(
                holds.claimable(requester, with_open=captures.is_closed)
            )
        if not (batch or message.claims):
            return False
        await self._deliver(peers, requester, message, batch)
        return is_full

    async def _deliver(
        self,
        peers: PeerNode,
        requester: PeerId,
        message: pb.ReturnedSpans,
        batch: list[tuple[Capture, int]],
    ) -> None:
        holds = self._captures.holds
        if any(report.is_exported or report.is_offered for report in message.tasks):
            message.host_name = self._host_name
            self._offer_if_failing(message)
        body = message.SerializeToString()
        try:
            response = await peers.request(
                requester, TASK_SPANS, body, timeout_s=SEND_TIMEOUT_S
            )
        except P2PError as exc:
            _logger.debug("cannot return spans to %s: %s", requester, exc)
            for capture, span_count in batch:
                self._captures.omit(capture, span_count)
            if isinstance(exc, RemoteError):
                holds.release(requester, message.claims)
            holds.release_unanswered(requester)
        else:
            self._counts["spans.returned"] += sum(count for _, count in batch)
            holds.release(requester, message.claims, _taken(response))
        if message.claims and self._recorder is not None:
            # This peer has the only copy, which a crash would lose until the next batch.
            self._recorder.force_flush(0)

    def _offer_if_failing(self, message: pb.ReturnedSpans) -> None:
        """Have the requester export the reported spans while this peer's exports fail."""
        if self._backend is not None and self._backend.is_failing():
            for report in message.tasks:
                report.is_offered |= report.is_exported
                report.is_exported = False


def _taken(response: bytes) -> frozenset[int]:
    """Return the spans that a requester has exported."""
    try:
        return frozenset(pb.TakenSpans.FromString(response).span_ids)
    except DecodeError:
        return frozenset()
