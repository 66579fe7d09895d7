"""Publishes this peer's messages over the gossip mesh, at a limited rate."""

import logging
from typing import Final, final

import trio

from zerostate.errors import OverloadedError
from zerostate.ids import MessageId, PeerId, new_message_id
from zerostate.p2p.context import Parts
from zerostate.p2p.limits import Pacer, RecentDict
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.frames import check_size
from zerostate.p2p.messages.message import MAX_TOPIC_CHARS
from zerostate.p2p.types import Published, require_registered

READY_POLL_S: Final = 0.02
"""How often a publication checks for the topic's first subscriber, in seconds; the mesh
settles within about 30 ms of a subscription."""

MAX_NUMBERED_TOPICS: Final = 65_536
"""Topics whose last sequence number is remembered. A topic that is forgotten begins at
1 again, which receivers take for a restart."""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Publisher:
    """Seals messages and publishes them."""

    def __init__(self, parts: Parts, codec: MessageCodec) -> None:
        self._parts = parts
        self._host = parts.host
        self._codec = codec
        self._pacer = Pacer(
            rate_per_s=parts.config.gossip_rate_per_s,
            burst=parts.config.gossip_burst,
            max_waiting=parts.config.max_gossip_queue,
        )
        self._sequences: RecentDict[str, int] = RecentDict(MAX_NUMBERED_TOPICS)

    async def publish(
        self,
        topic: str,
        message_type: str,
        body: bytes,
        *,
        to: PeerId | None,
        ttl_s: float,
    ) -> Published:
        """See `zerostate.p2p.node.PeerNode.publish`."""
        require_registered(message_type)
        if not 0 < len(topic) <= MAX_TOPIC_CHARS:
            raise ValueError(
                f"a topic has 1 to {MAX_TOPIC_CHARS} characters: {topic!r}"
            )
        message_id = new_message_id()
        with self._parts.tracer.trace_message(
            message_type, body_size=len(body), message_id=message_id
        ):
            check_size(len(body), max_bytes=self._codec.max_gossip_bytes)
            await self._wait_ready(topic)
            return await self._send(
                topic, message_type, body, message_id=message_id, to=to, ttl_s=ttl_s
            )

    async def _wait_ready(self, topic: str) -> None:
        try:
            await self._pacer.turn()
        except OverloadedError:
            self._parts.counts["gossip.dropped.queue_full"] += 1
            raise
        with trio.move_on_after(self._parts.config.gossip_ready_timeout_s):
            while not self._host.topic_peers(topic):  # noqa: ASYNC110  # py-libp2p has no event for "any subscriber"
                await trio.sleep(READY_POLL_S)
        if self._host.topic_peers(topic):
            return
        self._parts.counts["gossip.published_to_nobody"] += 1
        _logger.warning("no other peer is subscribed to %s yet", topic)

    async def _send(
        self,
        topic: str,
        message_type: str,
        body: bytes,
        *,
        message_id: MessageId,
        to: PeerId | None,
        ttl_s: float,
    ) -> Published:
        tracer = self._parts.tracer
        sequence = self._sequences.get(topic, 0) + 1
        self._sequences[topic] = sequence
        with tracer.trace_gossip_publish(
            topic,
            message_type,
            message_id=message_id,
            to=to,
            body_size=len(body),
            sequence=sequence,
        ) as span:
            envelope = await self._codec.seal(
                message_type,
                body,
                self._parts.trust.outgoing(tracer.carrier(), None),
                ttl_s=ttl_s,
                message_id=message_id,
                to=to,
                topic=topic,
                sequence=sequence,
            )
            max_bytes = self._codec.max_gossip_bytes
            if len(envelope) > max_bytes and self._sequences.get(topic) == sequence:
                # The number is reused, or receivers would count a lost message.
                self._sequences[topic] = sequence - 1
            check_size(len(envelope), max_bytes=max_bytes)
            peers = await self._publish(topic, envelope)
            tracer.record_peers(span, peers)
            return Published(message_id, envelope, peers, message_type, len(body))

    async def _publish(self, topic: str, envelope: bytes) -> int:
        expected = len(self._host.topic_peers(topic))
        peers = await self._host.publish(topic, envelope)
        self._parts.counts["gossip.sent"] += 1
        if peers < expected:
            self._parts.counts["gossip.not_taken"] += expected - peers
        return peers
