"""GossipSub subclasses that add limits and report dropped messages."""

import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any, Final, final
from weakref import WeakKeyDictionary, WeakValueDictionary

import trio
from libp2p.abc import IHost, INetStream
from libp2p.io.exceptions import IOException, MessageTooLarge
from libp2p.peer.id import ID
from libp2p.pubsub.gossipsub import GossipSub
from libp2p.pubsub.pb import rpc_pb2
from libp2p.pubsub.pubsub import Pubsub
from libp2p.pubsub.utils import maybe_consume_signed_record
from libp2p.utils.varint import read_varint_prefixed_bytes_limited
from typing_extensions import override

from zerostate.p2p._libp2p.failures import ExceptionBarrier

MAX_IDS: Final = 1024
"""Maximum IHAVE ids, and maximum IWANT ids, processed per RPC.

This covers 10 s of one peer's messages; libp2p caches 5 s.
"""

MAX_IDONTWANTS: Final = 64
"""Maximum IDONTWANT lists accepted per RPC; libp2p retains ten message ids from them."""

MAX_BACK_OFF_S: Final = 3600
"""Maximum PRUNE backoff that a neighbour can impose."""

MAX_SUBSCRIPTIONS: Final = 128
"""Maximum subscription changes per RPC; if exceeded, all are ignored.

A peer has one topic for each of its 64 guilds, plus the announcement topic.
"""


@final
class ReportingRouter(GossipSub):
    """GossipSub router that reports the neighbours for which a message was queued."""

    def __init__(self, guard: ExceptionBarrier, **options: Any) -> None:  # noqa: ANN401  # passed to py-libp2p
        super().__init__(**options)
        self._guard = guard
        self._watched: dict[bytes, set[ID]] = {}

    @override
    async def handle_rpc(self, rpc: rpc_pb2.RPC, sender_peer_id: ID) -> None:
        """Process a neighbour's control messages, capped at what an honest peer would send.

        libp2p stores state for every topic that a neighbour names, even unknown ones,
        responds to every GRAFT, and resends a message for every request.
        """
        rpc.control.CopyFrom(self._within_limits(rpc.control))
        await super().handle_rpc(rpc, sender_peer_id)

    def _within_limits(self, control: rpc_pb2.ControlMessage) -> rpc_pb2.ControlMessage:
        """Return the deduplicated entries of `control` that concern subscribed topics."""
        offered = {i.topicID: i for i in control.ihave if i.topicID in self.mesh}
        grafts = {g.topicID: g for g in control.graft if g.topicID in self.mesh}
        prunes = {p.topicID: p for p in control.prune if p.topicID in self.mesh}
        requested = dict.fromkeys(
            i for iwant in control.iwant for i in iwant.messageIDs
        )
        limited = rpc_pb2.ControlMessage(
            graft=grafts.values(),
            idontwant=control.idontwant[:MAX_IDONTWANTS],
            # Drop peer exchange: peers suggested by gossip are never dialled.
            prune=(
                rpc_pb2.ControlPrune(
                    topicID=topic, backoff=min(prune.backoff, MAX_BACK_OFF_S)
                )
                for topic, prune in prunes.items()
            ),
        )
        remaining = MAX_IDS
        for topic, ihave in offered.items():
            ids = ihave.messageIDs[:remaining]
            remaining -= len(ids)
            limited.ihave.add(topicID=topic, messageIDs=ids)
        if requested:
            limited.iwant.add(messageIDs=list(requested)[:MAX_IDS])
        return limited

    @override
    def _periodic_security_cleanup(self) -> None:
        """Remove expired state and state for unsubscribed topics on each heartbeat.

        libp2p never drops message arrival times or per-neighbour state for former
        topics, and scans all of it on each heartbeat. Every task has its own guild and
        therefore its own topic.
        """
        super()._periodic_security_cleanup()
        self.recent_message_deliveries.clear()
        now_s = time.time()
        for topic, until in list(self.back_off.items()):
            for neighbour in [n for n, end_s in until.items() if end_s <= now_s]:
                del until[neighbour]
            if not until:
                del self.back_off[topic]
        for table in self._scoring_tables():
            for topics in table.values():
                for former in topics.keys() - self.mesh.keys():
                    del topics[former]

    def _scoring_tables(self) -> Iterator[Mapping[ID, dict[str, Any]]]:
        """Yield the peer scoring tables, each keyed by neighbour and topic."""
        yield self.graft_flood_tracking
        yield self.ihave_message_limits
        if self.scorer is not None:
            yield self.scorer.time_in_mesh
            yield self.scorer.first_message_deliveries
            yield self.scorer.mesh_message_deliveries
            yield self.scorer.invalid_messages

    @override
    async def heartbeat(self) -> None:
        """Run the mesh maintenance loop, restarting it after a failure."""
        while True:
            try:
                await super().heartbeat()
            except Exception as exc:  # noqa: BLE001  # top-level loop handler
                self._guard.note("tasks", "the gossip heartbeat", exc)
                await trio.sleep(self.heartbeat_interval)

    @contextmanager
    def watching(self, data: bytes) -> Iterator[set[ID]]:
        """Yield a set that collects the neighbours for which `data` is queued inside the block."""
        queued_for: set[ID] = set()
        self._watched[data] = queued_for
        try:
            yield queued_for
        finally:
            del self._watched[data]

    @override
    def send_rpc(self, peer_id: ID, rpc: rpc_pb2.RPC, priority: bool = False) -> None:
        """Queue `rpc` for a neighbour and record any watched messages in it.

        The signed peer record that py-libp2p adds to every RPC is removed. Signing and
        verifying it costs a busy peer a seventh of its time, and connected peers
        already have the addresses from identify.
        """
        rpc.ClearField("senderRecord")
        if self.pubsub is not None and peer_id in self.pubsub.peer_queues:
            for queued_for in self._watched_in(rpc):
                queued_for.add(peer_id)
        super().send_rpc(peer_id, rpc, priority)

    @override
    async def _emit_idontwant_for_message(
        self, msg_id: bytes, topic_ids: Iterable[str]
    ) -> None:
        """Disable IDONTWANT notifications.

        They avoid duplicates of large messages (gossipsub v1.2). For small messages
        they cause as much traffic as the messages themselves.
        """

    @override
    def _handle_dropped_rpc(self, peer_id: ID, rpc: rpc_pb2.RPC, reason: str) -> None:
        for queued_for in self._watched_in(rpc):
            queued_for.discard(peer_id)
        super()._handle_dropped_rpc(peer_id, rpc, reason)

    def _watched_in(self, rpc: rpc_pb2.RPC) -> Iterator[set[ID]]:
        for message in rpc.publish if self._watched else ():
            if message.data in self._watched:
                yield self._watched[message.data]


@final
class SequentialPubsub(Pubsub):
    """Pubsub that processes each neighbour's messages sequentially, with checkpoints.

    libp2p 0.8.1 spawns a task for every message in an RPC without yielding, so one
    hostile RPC can block the process for seconds. Here, Yamux flow control applies
    backpressure to a neighbour that sends too fast.
    """

    def __init__(
        self, host: IHost, router: ReportingRouter, guard: ExceptionBarrier
    ) -> None:
        super().__init__(host, router, max_subscriptions_per_rpc=MAX_SUBSCRIPTIONS)
        # libp2p seeds sequence numbers with the time in seconds. A peer that published
        # more than one message per second would reuse them after a restart and be
        # ignored for two minutes.
        self.counter = time.time_ns()
        self._guard = guard
        self._writing: WeakKeyDictionary[INetStream, trio.Lock] = WeakKeyDictionary()
        self._adding: WeakValueDictionary[ID, trio.Lock] = WeakValueDictionary()

    @override
    async def write_msg(self, stream: INetStream, rpc_msg: rpc_pb2.RPC) -> bool:
        """Write one RPC atomically; return whether the write succeeded.

        Yamux splits data above 64 KiB, and several tasks of libp2p write to one stream.
        Without the lock they could interleave, and the neighbour could not parse
        anything after that.
        """
        lock = self._writing.setdefault(stream, trio.Lock())
        async with lock:
            return await super().write_msg(stream, rpc_msg)

    @override
    async def continuously_read_stream(self, stream: INetStream) -> None:
        neighbour = stream.muxed_conn.peer_id
        try:
            while self.manager.is_running:
                data = await read_varint_prefixed_bytes_limited(
                    stream, self.max_inbound_rpc_size
                )
                await self._process(neighbour, rpc_pb2.RPC.FromString(data))
        except MessageTooLarge as exc:
            self._guard.note("streams", "a gossip RPC", exc)
            await stream.reset()
            self._handle_dead_peer(neighbour)
        except IOException:
            return

    async def _process(self, neighbour: ID, rpc: rpc_pb2.RPC) -> None:
        if not maybe_consume_signed_record(rpc, self.host, neighbour):
            return
        for message in rpc.publish:
            if self._is_subscribed_to_msg(message):
                await self._push(neighbour, message)
            await trio.lowlevel.checkpoint()
        if len(rpc.subscriptions) <= self.max_subscriptions_per_rpc:
            for change in rpc.subscriptions:
                self.handle_subscription(neighbour, change)
        if rpc.HasField("control"):
            await self.router.handle_rpc(rpc, neighbour)

    async def _push(self, neighbour: ID, message: rpc_pb2.Message) -> None:
        try:
            await self.push_msg(neighbour, message)
        except Exception as exc:  # noqa: BLE001  # top-level message handler
            self._guard.note("tasks", "a gossip message", exc)

    @override
    def _build_announce_rpc(
        self, topic_id: str, subscribe: bool
    ) -> tuple[rpc_pb2.RPC, rpc_pb2.RPC.SubOpts]:
        """Build the RPC that announces a subscription change.

        The signed peer record is omitted; see `ReportingRouter.send_rpc`.
        """
        change = rpc_pb2.RPC.SubOpts(subscribe=subscribe, topicid=topic_id)
        return rpc_pb2.RPC(subscriptions=[change]), change

    @override
    async def _handle_new_peer(self, peer_id: ID) -> None:
        """Open the outbound stream to a neighbour and announce all subscribed topics.

        libp2p sends the subscriptions in its first message, and later changes only once
        that message is out, so a change in between is lost. With two simultaneous
        connections it also opens two streams and leaks the first.
        """
        lock = self._adding.setdefault(peer_id, trio.Lock())
        async with lock:
            await self._add(peer_id)

    async def _add(self, peer_id: ID) -> None:
        announced = set(self.topic_ids)
        is_known = peer_id in self.peers
        await super()._handle_new_peer(peer_id)
        queue = self.peer_queues.get(peer_id)
        if is_known or queue is None:
            return
        for topic in announced ^ set(self.topic_ids):
            rpc, change = self._build_announce_rpc(topic, topic in self.topic_ids)
            self._enqueue_or_retry_announce(peer_id, queue, rpc, change)

    @override
    async def handle_dead_peer_queue(self) -> None:
        """Close our stream to each neighbour whose connection has ended.

        libp2p does so only if there is no other connection. A neighbour that was killed
        and reconnects immediately has one, and would never receive anything from us
        again.
        """
        async with self.dead_peer_receive_channel as disconnected:
            self.event_handle_dead_peer_queue_started.set()
            async for neighbour in disconnected:
                stream = self.peers.get(neighbour)
                if stream is None or stream.muxed_conn.is_closed:
                    self._handle_dead_peer(neighbour)

    @override
    def _handle_dead_peer(self, peer_id: ID) -> None:
        """Remove a neighbour, retaining its subscriptions if it is still connected.

        The subscriptions arrived on the inbound stream and are not resent. If libp2p
        dropped them, the neighbour would never receive another message.
        """
        topics = [t for t, peers in self.peer_topics.items() if peer_id in peers]
        try:
            super()._handle_dead_peer(peer_id)
        except Exception as exc:  # noqa: BLE001  # called by a loop for all neighbours
            self._guard.note("tasks", "forgetting a gossip neighbour", exc)
        if self._peer_is_connected(peer_id):
            for topic in topics:
                known = rpc_pb2.RPC.SubOpts(subscribe=True, topicid=topic)
                self.handle_subscription(peer_id, known)
