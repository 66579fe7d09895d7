"""Rate-limited publishing of outbound gossip."""

import logging
from typing import Final, final

import trio
from cachetools import FIFOCache

from zerostate.errors import OverloadedError
from zerostate.ids import MessageId, PeerId, new_message_id
from zerostate.p2p.context import PeerContext
from zerostate.p2p.limits import BlockingTokenBucket
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.frames import check_size
from zerostate.p2p.messages.message import MAX_TOPIC_CHARS
from zerostate.p2p.types import Published, require_registered

READY_POLL_S: Final = 0.02
"""Polling interval while waiting for a topic's first subscriber.

The mesh settles within about 30 ms of a subscription.
"""

MAX_NUMBERED_TOPICS: Final = 65_536
"""Maximum topics with a sequence counter.

An evicted topic starts again at 1, which receivers interpret as a restart.
"""

_logger: Final = logging.getLogger("zerostate.p2p")


@final
class Publisher:
    def __init__(self, context: PeerContext, codec: MessageCodec) -> None:
        self._context = context
        self._host = context.host
        self._codec = codec
        self._pacer = BlockingTokenBucket(
            rate_per_s=context.config.gossip_rate_per_s,
            burst=context.config.gossip_burst,
            max_waiting=context.config.max_gossip_queue,
        )
        self._sequences: FIFOCache[str, int] = FIFOCache(MAX_NUMBERED_TOPICS)

    async def publish(
        self,
        topic: str,
        message_type: str,
        body: bytes,
        *,
        to: PeerId | None,
        ttl_s: float,
    ) -> Published:
        require_registered(message_type)
        if not 0 < len(topic) <= MAX_TOPIC_CHARS:
            raise ValueError(
                f"topic must have 1 to {MAX_TOPIC_CHARS} characters, got {topic!r}"
            )
        message_id = new_message_id()
        with self._context.tracer.trace_message(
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
            self._context.counts["gossip.dropped.queue_full"] += 1
            raise
        with trio.move_on_after(self._context.config.gossip_ready_timeout_s):
            while not self._host.topic_peers(topic):  # noqa: ASYNC110  # py-libp2p has no event for "any subscriber"
                await trio.sleep(READY_POLL_S)
        if self._host.topic_peers(topic):
            return
        self._context.counts["gossip.published_to_nobody"] += 1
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
        tracer = self._context.tracer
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
                self._context.trust.outgoing(tracer.carrier(), None),
                ttl_s=ttl_s,
                message_id=message_id,
                to=to,
                topic=topic,
                sequence=sequence,
                **tracer.exchange.on_send(span, message_type, to),
            )
            max_bytes = self._codec.max_gossip_bytes
            if len(envelope) > max_bytes and self._sequences.get(topic) == sequence:
                # Reuse the number; otherwise receivers would count a lost message.
                self._sequences[topic] = sequence - 1
            check_size(len(envelope), max_bytes=max_bytes)
            peers = await self._publish(topic, envelope)
            tracer.record_peers(span, peers)
            return Published(message_id, envelope, peers, message_type, len(body))

    async def _publish(self, topic: str, envelope: bytes) -> int:
        expected = len(self._host.topic_peers(topic))
        peers = await self._host.publish(topic, envelope)
        self._context.counts["gossip.sent"] += 1
        if peers < expected:
            self._context.counts["gossip.not_taken"] += expected - peers
        return peers
