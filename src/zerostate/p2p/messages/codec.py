"""Message signing, verification and replay protection for one peer."""

import heapq
from collections import Counter
from functools import partial
from typing import Final, Unpack, final

import trio

from zerostate.clock import Clock
from zerostate.errors import MessageRefusedError
from zerostate.evidence.identity import Identity
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.config import P2PConfig
from zerostate.p2p.messages.message import (
    MAX_CLOCK_SKEW_S,
    Fields,
    check_on_stream,
    check_times,
    decode_message,
    encode_message,
    open_message,
)
from zerostate.p2p.types import Message
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.units import NS_PER_S

MAX_SEEN: Final = 131_072
"""Maximum message ids in the replay cache (about 30 MB).

When it is full, new messages are rejected, because evicting an id early would allow a
replay.
"""

MAX_SEEN_PER_AUTHOR: Final = 32_768
"""Maximum ids per author, so that no single author can fill the replay cache.

This exceeds what an author may gossip during the retention period (100/s for 240 s).
"""

OFF_LOOP_BYTES: Final = 1 << 20
"""Size from which messages are signed and verified in a worker thread.

Hashing 16 MiB would block the event loop for about 100 ms.
"""

_Key = tuple[PeerId, MessageId]


@final
class ReplayCache:
    """Replay cache of processed message ids, keyed by author.

    An id is retained until its message would be rejected as too old, so no message can
    be replayed. The size never exceeds `MAX_SEEN`.
    """

    def __init__(
        self, *, limit: int = MAX_SEEN, author_limit: int = MAX_SEEN_PER_AUTHOR
    ) -> None:
        self._limit = limit
        self._author_limit = author_limit
        self._seen: set[_Key] = set()
        self._horizons: list[tuple[int, _Key]] = []
        self._authors: Counter[PeerId] = Counter()

    def __contains__(self, message: Message) -> bool:
        return (message.author, message.id) in self._seen

    def __len__(self) -> int:
        return len(self._seen)

    def add(self, message: Message, *, now_unix_ns: int) -> None:
        """Add `message` to the cache.

        Raises:
            MessageRefusedError: ``replayed`` if it is already present, or ``seen_full``
                if the cache is full. It is not added.
        """
        self._remove_old(now_unix_ns)
        if message in self:
            raise MessageRefusedError("replayed")
        if (
            len(self._seen) >= self._limit
            or self._authors[message.author] >= self._author_limit
        ):
            raise MessageRefusedError("seen_full", "replay cache is full")
        key = (message.author, message.id)
        horizon = message.sent_unix_ns + MAX_CLOCK_SKEW_S * NS_PER_S
        heapq.heappush(self._horizons, (horizon, key))
        self._seen.add(key)
        self._authors[message.author] += 1

    def _remove_old(self, now_unix_ns: int) -> None:
        while self._horizons and self._horizons[0][0] < now_unix_ns:
            _, key = heapq.heappop(self._horizons)
            self._seen.discard(key)
            author = key[0]
            self._authors[author] -= 1
            if not self._authors[author]:
                del self._authors[author]


@final
class MessageCodec:
    """Signs outbound messages, verifies inbound ones and counts rejections.

    Attributes:
        refused: Rejected messages by reason.
        counts: Other counters: ``headers.dropped``, malformed trace headers of messages
            that were accepted nevertheless.
        max_stream_bytes: Largest envelope on a stream.
        max_gossip_bytes: Largest envelope over gossip.
    """

    def __init__(self, config: P2PConfig, identity: Identity, clock: Clock) -> None:
        self._identity = identity
        self._clock = clock
        self._seen = ReplayCache()
        self.refused: Final[Counter[str]] = Counter()
        self.counts: Final[Counter[str]] = Counter()
        self.max_stream_bytes: Final = config.max_stream_message_bytes
        self.max_gossip_bytes: Final = config.max_gossip_bytes

    async def seal(
        self,
        message_type: str,
        body: bytes,
        carrier: TraceCarrier,
        *,
        ttl_s: float,
        **fields: Unpack[Fields],
    ) -> bytes:
        """Return a signed message that expires in `ttl_s` seconds.

        Raises:
            UnknownMessageTypeError: Nothing was signed.
        """
        seal = partial(
            self.seal_small, message_type, body, carrier, ttl_s=ttl_s, **fields
        )
        if len(body) < OFF_LOOP_BYTES:
            return seal()
        return await trio.to_thread.run_sync(seal)

    def seal_small(
        self,
        message_type: str,
        body: bytes,
        carrier: TraceCarrier,
        *,
        ttl_s: float,
        **fields: Unpack[Fields],
    ) -> bytes:
        """Synchronous variant of `seal`, for bodies that are always small."""
        sent_unix_ns = self._clock.wall_ns()
        return encode_message(
            self._identity,
            message_type=message_type,
            body=body,
            sent_unix_ns=sent_unix_ns,
            expires_unix_ns=sent_unix_ns + round(ttl_s * NS_PER_S),
            carrier=carrier,
            **fields,
        )

    async def open_from_stream(self, data: bytes, remote: PeerId) -> Message:
        """Decode and verify a message from a direct stream, without checking its timestamps.

        Raises:
            MessageRefusedError: The message violates the protocol. The caller must pass the
                error to `count_rejection`.
        """
        if len(data) < OFF_LOOP_BYTES:
            message = open_message(data)
        else:
            message = await trio.to_thread.run_sync(open_message, data)
        self._count_dropped_headers(message)
        check_on_stream(message, me=self._identity.peer_id, remote=remote)
        return message

    def decode_gossip(self, data: bytes, topic: str) -> Message:
        """Decode and verify a gossip message.

        Raises:
            MessageRefusedError: The message is invalid. The caller must pass the error to
                `count_rejection`.
        """
        if len(data) > self.max_gossip_bytes:
            raise MessageRefusedError("gossip_too_large", f"{len(data)} bytes")
        message = decode_message(data, now_unix_ns=self._clock.wall_ns(), topic=topic)
        self._count_dropped_headers(message)
        return message

    def _count_dropped_headers(self, message: Message) -> None:
        if message.dropped_headers:
            self.counts["headers.dropped"] += message.dropped_headers

    def check_times(self, message: Message) -> None:
        """Check the clock skew and expiry of `message`.

        Raises:
            MessageRefusedError: ``clock_skew`` or ``expired``. The caller must pass the
                error to `count_rejection`.
        """
        check_times(message, self._clock.wall_ns())

    def was_seen(self, message: Message) -> bool:
        return message in self._seen

    def now_unix_ns(self) -> int:
        return self._clock.wall_ns()

    def admit(self, message: Message) -> None:
        """Add `message` to the replay cache.

        Raises:
            MessageRefusedError: ``replayed`` or ``seen_full``. The caller must pass the
                error to `count_rejection`.
        """
        self._seen.add(message, now_unix_ns=self._clock.wall_ns())

    def count_rejection(self, exc: Exception) -> None:
        if isinstance(exc, MessageRefusedError):
            self.refused[exc.reason] += 1
