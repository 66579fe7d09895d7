"""libp2p's GossipSub, with limits, and with reports of what it drops."""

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

from zerostate.p2p._libp2p.failures import Guard

MAX_IDS: Final = 1024
"""Message ids of one RPC that are processed, offered and requested ones each: what a
peer publishes in 10 s (libp2p keeps five)."""

MAX_IDONTWANTS: Final = 64
"""Lists of unneeded messages that are accepted in one RPC; libp2p remembers ten
messages of them."""

MAX_BACK_OFF_S: Final = 3600
"""Longest time for which a neighbour may keep us from grafting it, in seconds."""

MAX_SUBSCRIPTIONS: Final = 128
"""Changes of subscriptions in one RPC; if there are more, none is accepted. A peer has
one topic for each of its guilds (64), and one for all."""


@final
class ReportingRouter(GossipSub):
    """py-libp2p's router, which also reports for whom a message was queued."""

    def __init__(self, guard: Guard, **options: Any) -> None:  # noqa: ANN401  # they are py-libp2p's
        """Accept the options of py-libp2p's router, and a guard for its failures."""
        super().__init__(**options)
        self._guard = guard
        self._watched: dict[bytes, set[ID]] = {}

    @override
    async def handle_rpc(self, rpc: rpc_pb2.RPC, sender_peer_id: ID) -> None:
        """Process a neighbour's control messages, within the limits of honest ones.

        libp2p stores a note for each topic that a neighbour names, whether it exists or
        not, answers each graft, and sends a message each time that it is requested.
        """
        rpc.control.CopyFrom(self._within_limits(rpc.control))
        await super().handle_rpc(rpc, sender_peer_id)

    def _within_limits(self, control: rpc_pb2.ControlMessage) -> rpc_pb2.ControlMessage:
        """Return the entries of `control` for topics of ours, each once."""
        offered = {i.topicID: i for i in control.ihave if i.topicID in self.mesh}
        grafts = {g.topicID: g for g in control.graft if g.topicID in self.mesh}
        prunes = {p.topicID: p for p in control.prune if p.topicID in self.mesh}
        requested = dict.fromkeys(
            i for iwant in control.iwant for i in iwant.messageIDs
        )
        kept = rpc_pb2.ControlMessage(
            graft=grafts.values(),
            idontwant=control.idontwant[:MAX_IDONTWANTS],
            # Without the suggested peers: we dial no peer that gossip names.
            prune=(
                rpc_pb2.ControlPrune(
                    topicID=topic, backoff=min(prune.backoff, MAX_BACK_OFF_S)
                )
                for topic, prune in prunes.items()
            ),
        )
        left = MAX_IDS
        for topic, ihave in offered.items():
            ids = ihave.messageIDs[:left]
            left -= len(ids)
            kept.ihave.add(topicID=topic, messageIDs=ids)
        if requested:
            kept.iwant.add(messageIDs=list(requested)[:MAX_IDS])
        return kept

    @override
    def _periodic_security_cleanup(self) -> None:
        """Remove expired notes, and those for topics that we left, at each heartbeat.

        libp2p itself keeps forever when each message came, and notes about each
        neighbour in each former topic, and goes through all of them at each heartbeat.
        Each guild has a topic, and each task a guild.
        """
        super()._periodic_security_cleanup()
        self.recent_message_deliveries.clear()
        now_s = time.time()
        for topic, until in list(self.back_off.items()):
            for neighbour in [n for n, end_s in until.items() if end_s <= now_s]:
                del until[neighbour]
            if not until:
                del self.back_off[topic]
        for notes in self._notes():
            for topics in notes.values():
                for former in topics.keys() - self.mesh.keys():
                    del topics[former]

    def _notes(self) -> Iterator[Mapping[ID, dict[str, Any]]]:
        """Return the data for scoring neighbours, by neighbour and topic."""
        yield self.graft_flood_tracking
        yield self.ihave_message_limits
        if self.scorer is not None:
            yield self.scorer.time_in_mesh
            yield self.scorer.first_message_deliveries
            yield self.scorer.mesh_message_deliveries
            yield self.scorer.invalid_messages

    @override
    async def heartbeat(self) -> None:
        """Repair the meshes regularly, even after a failure that a peer caused."""
        while True:
            try:
                await super().heartbeat()
            except Exception as exc:  # noqa: BLE001  # the top of a loop
                self._guard.note("tasks", "the gossip heartbeat", exc)
                await trio.sleep(self.heartbeat_interval)

    @contextmanager
    def watching(self, data: bytes) -> Iterator[set[ID]]:
        """Yield the neighbours for which a message with that data is queued.

        The set is filled when the message is published inside the block.
        """
        queued_for: set[ID] = set()
        self._watched[data] = queued_for
        try:
            yield queued_for
        finally:
            del self._watched[data]

    @override
    def send_rpc(self, peer_id: ID, rpc: rpc_pb2.RPC, priority: bool = False) -> None:
        """Queue `rpc` for a neighbour, and note the watched messages in it.

        The signed record of our addresses, which py-libp2p puts into each RPC, is
        removed. Signing and verifying it took a seventh of a busy peer's time, and
        connected peers know our addresses from the identify protocol.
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
        """Do not notify neighbours that we have a message.

        That avoids duplicates of large messages (gossipsub v1.2). Ours are small, and
        the notifications caused as much traffic as the messages themselves.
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
    """Processes a neighbour's messages one after the other, and lets other tasks run.

    libp2p 0.8.1 starts a task for each message of an RPC, all before any other task
    runs: one RPC of a stranger blocked the process for seconds. Here a neighbour that
    sends too fast has to wait, by Yamux's flow control.
    """

    def __init__(self, host: IHost, router: ReportingRouter, guard: Guard) -> None:
        """Accept a guard for the failures that messages cause."""
        super().__init__(host, router, max_subscriptions_per_rpc=MAX_SUBSCRIPTIONS)
        # libp2p numbers messages from the time in seconds. A peer that had published more than
        # one a second would repeat numbers after a restart, and not be heard for two minutes.
        self.counter = time.time_ns()
        self._guard = guard
        self._writing: WeakKeyDictionary[INetStream, trio.Lock] = WeakKeyDictionary()
        self._adding: WeakValueDictionary[ID, trio.Lock] = WeakValueDictionary()

    @override
    async def write_msg(self, stream: INetStream, rpc_msg: rpc_pb2.RPC) -> bool:
        """Write one RPC completely; return whether the stream accepted it.

        Yamux splits data above 64 KiB, and several tasks of libp2p write to one stream.
        Without the lock they could interleave, and the neighbour could not parse
        anything after that.
        """
        lock = self._writing.setdefault(stream, trio.Lock())
        async with lock:
            return await super().write_msg(stream, rpc_msg)

    @override
    async def continuously_read_stream(self, stream: INetStream) -> None:
        """Process the RPCs on `stream` until it ends."""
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
        except Exception as exc:  # noqa: BLE001  # the top of a neighbour's message
            self._guard.note("tasks", "a gossip message", exc)

    @override
    def _build_announce_rpc(
        self, topic_id: str, subscribe: bool
    ) -> tuple[rpc_pb2.RPC, rpc_pb2.RPC.SubOpts]:
        """Return the RPC that announces a change of our subscriptions.

        Without the record of our addresses: see `ReportingRouter.send_rpc`.
        """
        change = rpc_pb2.RPC.SubOpts(subscribe=subscribe, topicid=topic_id)
        return rpc_pb2.RPC(subscriptions=[change]), change

    @override
    async def _handle_new_peer(self, peer_id: ID) -> None:
        """Open our stream to a neighbour, and announce each of our topics to it.

        libp2p announces them in its first message, and later changes only to neighbours
        whose first message was sent already. A change in between was never announced.
        For two simultaneous connections it would open two streams, and never close the
        first.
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
        """Forget a neighbour; while it is connected, only our stream to it.

        Its subscriptions came on its own stream and are not repeated. libp2p would
        forget them too, and never send a message to it again.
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
