"""Requester side of span return: validates, attributes and exports returned spans."""

import logging
import os
from collections import Counter
from collections.abc import Mapping, MutableMapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final, NoReturn, final

import trio
from cachetools import FIFOCache
from google.protobuf.message import DecodeError

from zerostate.clock import Clock
from zerostate.errors import MessageTooLargeError, P2PError, WireError
from zerostate.ids import PeerId
from zerostate.node.old_peers import upgrade_message
from zerostate.node.spans import limits
from zerostate.node.spans import messages_pb2 as pb
from zerostate.node.spans.clocks import clock_offset_ns
from zerostate.node.spans.lost_spans import LostSpans, unfinished
from zerostate.node.spans.program_logs import export_program_logs
from zerostate.node.spans.tasks import CollectedTask, CollectedTasks, Reporter
from zerostate.node.spans.validation import STATUS_ERROR, ReturnedSpan, accept
from zerostate.p2p import Message, PeerNode
from zerostate.p2p.types import TASK_SPANS
from zerostate.semconv import attributes as attr
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.deferred.reasons import Reason
from zerostate.telemetry.running_spans.running import forward_heartbeat
from zerostate.telemetry.sharing import (
    ForwardedSpan,
    encode_forwarded,
    exported_host_name,
)
from zerostate.trace_analysis.labels.peer_names import distinct_name
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.node.spans.comparison import BackendComparisons

NAMESPACE: Final = "zerostate"
"""``service.namespace`` of all peers, so that none can pose as one of the operator's services."""

_UNKNOWN_SERVICE: Final = "unknown_service"

LOSS_POLL_S: Final = 1.0

MAX_PEERS: Final = 1_024

MIN_HEARTBEAT_GAP_S: Final = 0.2
"""Minimum time between exported snapshots, which no cumulative limit bounds."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(frozen=True, slots=True)
class RunningSpan:
    """An open span of another peer, as last reported."""

    peer_id: PeerId
    name: str
    start_ns: int
    """By the requester's clock."""

    attributes: Mapping[str, object]
    """The scalar attributes."""


@final
class Collector:
    def __init__(
        self,
        peers: PeerNode,
        provider: RecorderProvider,
        tasks: CollectedTasks,
        clock: Clock,
        counts: Counter[str],
    ) -> None:
        self._peers = peers
        self._provider = provider
        self._tasks = tasks
        self._clock = clock
        self._counts = counts
        self._host_name = exported_host_name(provider)
        self._local_peers: FIFOCache[PeerId, None] = FIFOCache(MAX_PEERS)
        """The peers that share this peer's backend and host."""

        self.names: MutableMapping[PeerId, str] = {}
        self._outdated: FIFOCache[PeerId, None] = FIFOCache(MAX_PEERS)
        self.comparisons: BackendComparisons | None = None
        self.lost: Final = LostSpans(provider, self._resource_of, counts)

    async def on_message(self, message: Message) -> bytes:
        """Handle a ``task_spans`` request. Invalid spans are counted, not reported back."""
        if len(message.body) > limits.MAX_MESSAGE_BYTES:
            self._counts["spans.rejected.too_large"] += 1
            raise MessageTooLargeError(
                f"task_spans exceeds {limits.MAX_MESSAGE_BYTES} bytes"
            )
        try:
            body = pb.ReturnedSpans.FromString(message.body)
        except DecodeError as exc:
            self._counts["spans.rejected.malformed"] += 1
            raise WireError("not a ReturnedSpans message") from exc
        if body.comparison and self.comparisons is not None:
            return await self.comparisons.respond(message.author, body.comparison)
        if len(body.tasks) > limits.MAX_MESSAGE_TASKS:
            self._counts["spans.rejected.too_many"] += 1
            raise MessageTooLargeError(
                f"task_spans names more than {limits.MAX_MESSAGE_TASKS} tasks"
            )
        if len(body.claims) > limits.MAX_CLAIMS:
            self._counts["spans.rejected.too_many"] += 1
            raise MessageTooLargeError(
                f"task_spans claims more than {limits.MAX_CLAIMS} spans"
            )
        if not all(report.asks_first for report in body.tasks):
            self._counts["spans.rejected.malformed"] += 1
            self._reject_outdated(message.author)
        if body.host_name and body.host_name == self._host_name:
            self._local_peers[message.author] = None
        for report in body.tasks:
            task = self._tasks.get(report.task_id)
            if task is None:
                self._counts["spans.rejected.unknown_task"] += 1
            else:
                await self._collect(task, message.author, report)
                await trio.lowlevel.checkpoint()
        taken = self.lost.on_claim(message.author, body.claims)
        return pb.TakenSpans(span_ids=taken).SerializeToString()

    def _reject_outdated(self, author: PeerId) -> NoReturn:
        """Reject the spans of a peer that may export them itself without asking."""
        text = upgrade_message(author)
        if author not in self._outdated:
            self._outdated[author] = None
            _logger.warning("traces lack the spans of a peer: %s", text)
        raise WireError(text)

    async def complete_lost_spans(self) -> None:
        """Export the spans that lost peers have left open, until cancelled."""
        lost = self.lost
        while True:
            await lost.has_work.wait()
            await trio.sleep(LOSS_POLL_S)
            lost.complete_lost(self._peers.connected())
            if lost.is_empty:
                lost.has_work = trio.Event()

    async def _collect(
        self, task: CollectedTask, author: PeerId, report: pb.TaskSpans
    ) -> None:
        accepted = accept(task, author, report, self._counts)
        if not accepted.spans:
            if not (report.finished or report.running) and author in task.reporters:
                task.reporters[author].retain(lambda _: False)
            return
        reporter = task.reporters[author]
        if reporter.offset_ns is None:
            # Shielded, because the spans have been accepted and will not be sent again.
            with trio.CancelScope(shield=True):
                reporter.offset_ns = await clock_offset_ns(
                    self._peers, self._clock, author
                )
        if reporter.offset_ns:
            for returned in accepted.spans:
                returned.shift(-reporter.offset_ns)
        spans = [returned.span for returned in accepted.spans]
        if any(span.status.code == STATUS_ERROR for span in spans):
            task.note(Reason.ERROR)
        export_program_logs(author, reporter, spans, task.when_kept)
        resource = self._resource(author, accepted.resource, reporter, report.omitted)
        lost = self.lost
        new = [r for r in accepted.spans if not lost.is_taken(author, r.span.span_id)]
        finished = [returned for returned in new if returned.is_finished]
        reporter.is_exported, reporter.is_offered = (
            report.is_exported,
            report.is_offered,
        )
        if not report.is_exported:
            task.forward(self._provider, _forwarded(resource, finished))
            for returned in finished if report.is_offered else ():
                lost.take(author, returned.span.span_id)
        self._counts["spans.accepted"] += len(finished)
        running = [returned for returned in new if not returned.is_finished]
        reporter.running = [returned.span for returned in running]
        reporter.snapshot = _forwarded(resource, running)
        lost.on_report(task, author, (span.span_id for span in spans))
        if task.root.is_kept() and _is_heartbeat_due(reporter):
            self._send_heartbeat(task, reporter, has_finished=bool(finished))

    def _send_heartbeat(
        self, task: CollectedTask, reporter: Reporter, *, has_finished: bool
    ) -> None:
        if has_finished or reporter.heartbeat_s is None:
            # Start an export without waiting, or the running spans would lack their
            # finished ancestors and siblings until the next batch.
            self._provider.force_flush(0)
        reporter.heartbeat_s = trio.current_time()
        snapshot = map(task.weighted, reporter.snapshot)
        forward_heartbeat(self._provider, encode_forwarded(snapshot))

    async def close(self, timeout_s: float) -> None:
        """Request the peers' latest spans, and export those that are still open.

        Executors outlast a requester's restart, after which it cannot validate their spans.
        """
        connected = self._peers.connected()
        sharers = {p for task in self._tasks for p in (*task.sharers, *task.reporters)}
        # A witness of an undecided task may not have reported yet, and would drop its spans.
        sharers |= {
            parent.peer_id
            for task in self._tasks
            if task.work is not None
            for parent in task.parents.values()
            if parent.peer_id is not None
        }
        with trio.move_on_after(timeout_s):
            async with trio.open_nursery() as nursery:
                for peer_id in sharers & connected:
                    nursery.start_soon(self._request_report, peer_id)
        self.lost.complete_disconnected(connected)
        for task in self._tasks:
            for peer_id in connected & task.reporters.keys():
                reporter = task.reporters[peer_id]
                # A member that shares the backend exports these spans when they end.
                if not (reporter.is_exported or (reporter.is_offered and task.work)):
                    task.forward(self._provider, map(unfinished, reporter.snapshot))

    async def _request_report(self, peer_id: PeerId) -> None:
        with suppress(P2PError):
            await self._peers.request(peer_id, TASK_SPANS, b"")

    def _resource_of(self, peer_id: PeerId) -> bytes:
        name = self.names.get(peer_id, _UNKNOWN_SERVICE)
        strings = {"service.name": name, "host.name": self._host_of(peer_id)}
        return _encode_resource(peer_id, strings, {})

    def _host_of(self, peer_id: PeerId) -> str | None:
        # Without it, Jaeger takes the asynchronous spans of one host for clock skew.
        return self._host_name if peer_id in self._local_peers else None

    def _resource(
        self,
        author: PeerId,
        claimed: Mapping[str, str],
        reporter: Reporter,
        omitted: int,
    ) -> bytes:
        """Build the resource of returned spans. The peer chooses only a name and a version."""
        name = claimed.get("service.name", "")
        if not name.isprintable() or not name.strip():
            name = _UNKNOWN_SERVICE
        if name == self._provider.resource_attributes.get("service.name"):
            # Jaeger's API ignores the namespace.
            name = distinct_name(name, author)
        self.names[author] = name
        strings = {
            "service.name": name,
            "service.version": claimed.get("service.version"),
            "host.name": self._host_of(author),
        }
        numbers = {
            attr.REPORTED_CLOCK_OFFSET_NS: reporter.offset_ns,
            attr.REPORTED_OMITTED_SPANS: omitted,
        }
        return _encode_resource(author, strings, numbers)


def _encode_resource(
    author: PeerId, strings: Mapping[str, str | None], numbers: Mapping[str, int | None]
) -> bytes:
    identity = {
        "service.namespace": NAMESPACE,
        "service.instance.id": author,
        attr.PEER_ID: author,
        attr.REPORTED_BY: author,
    }
    resource = pb.Resource()
    for key, text in {**strings, **identity}.items():
        if text:
            resource.attributes.add(key=key).value.string_value = text
    for key, number in numbers.items():
        if number:
            resource.attributes.add(key=key).value.int_value = number
    return resource.SerializeToString()


def peer_resource(peer_id: PeerId) -> dict[str, str]:
    """Return the resource attributes that identify this peer in its own spans.

    The namespace is that of returned spans, so that a shared stack sees one service.
    """
    resource: dict[str, str] = {"service.instance.id": peer_id, attr.PEER_ID: peer_id}
    if "service.namespace" in os.environ.get("OTEL_RESOURCE_ATTRIBUTES", ""):
        return resource
    return {**resource, "service.namespace": NAMESPACE}


def running_spans(task: CollectedTask) -> tuple[RunningSpan, ...]:
    return tuple(
        RunningSpan(peer_id, span.name, span.start_time_unix_nano, _scalars(span))
        for peer_id, reporter in task.reporters.items()
        for span in reporter.running
    )


def _scalars(span: pb.Span) -> dict[str, object]:
    return {
        pair.key: getattr(pair.value, kind)
        for pair in span.attributes
        if (kind := pair.value.WhichOneof("value")) not in (None, "array_value")
    }


def _is_heartbeat_due(reporter: Reporter) -> bool:
    last_s = reporter.heartbeat_s
    if last_s is not None and trio.current_time() - last_s < MIN_HEARTBEAT_GAP_S:
        return False
    return any(
        span.end_time_unix_nano - span.start_time_unix_nano
        >= limits.MIN_RUNNING_S * NS_PER_S
        for span in reporter.running
    )


def _forwarded(resource: bytes, spans: Sequence[ReturnedSpan]) -> list[ForwardedSpan]:
    return [
        ForwardedSpan(resource, returned.scope, returned.encode()) for returned in spans
    ]
