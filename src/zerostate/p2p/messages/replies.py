"""Reply writer, and the reply cache for retried requests."""

from collections import OrderedDict
from dataclasses import dataclass, field
from typing import Final, final

from zerostate.errors import ZeroStateError
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import FairSharePool
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.frames import FrameWriter
from zerostate.p2p.messages.message import MAX_CLOCK_SKEW_S
from zerostate.p2p.types import Message
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.units import NS_PER_S

MAX_CACHED_REPLIES: Final = 4096
MAX_CACHED_BYTES: Final = 64 << 20

AUTHOR_SHARE: Final = 4
"""Divisor of both cache limits that gives the per-author limits.

An author over its limit has its own oldest reply evicted.
"""

REPLY_TTL_S: Final = 110.0
"""Lifetime of a reply, which may be resent until `zerostate.p2p.config.MAX_TIMEOUT_S`."""

MAX_UNREAD_BYTES: Final = 1 << 20
"""Queued reply bytes at which reading requests from the stream pauses.

This applies backpressure to a peer that does not read its replies.
"""

ACK_NEW: Final = b"\x01"

ACK_DUPLICATE: Final = b"\x00"


@dataclass(slots=True)
class _Author:
    replies: OrderedDict[MessageId, bytes] = field(default_factory=OrderedDict)
    size_bytes: int = 0


@final
class ReplyCache:
    """Cache of sealed replies to retryable requests, limited in count and total size.

    A reply is retained until its request would be rejected as too old, or until it is
    evicted. A later retry is rejected as ``replayed``, so eviction never causes a
    request to be processed twice. The caller ensures this by calling
    `MessageCodec.admit` before processing a request.
    """

    def __init__(
        self, *, limit: int = MAX_CACHED_REPLIES, limit_bytes: int = MAX_CACHED_BYTES
    ) -> None:
        self._limit = limit
        self._limit_bytes = limit_bytes
        self._authors: dict[PeerId, _Author] = {}
        self._oldest: OrderedDict[tuple[PeerId, MessageId], int] = OrderedDict()
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._oldest)

    def find(self, message: Message) -> bytes | None:
        author = self._authors.get(message.author)
        return author.replies.get(message.id) if author is not None else None

    def add(self, message: Message, reply: bytes, *, now_unix_ns: int) -> None:
        """Cache the first reply to `message`; oversized replies are not cached."""
        self._remove_old(now_unix_ns)
        horizon = message.sent_unix_ns + MAX_CLOCK_SKEW_S * NS_PER_S
        if len(reply) > self._limit_bytes // AUTHOR_SHARE or horizon < now_unix_ns:
            return
        author = self._authors.setdefault(message.author, _Author())
        if message.id in author.replies:
            return
        author.replies[message.id] = reply
        author.size_bytes += len(reply)
        self.size_bytes += len(reply)
        self._oldest[message.author, message.id] = horizon
        while author.size_bytes > self._limit_bytes // AUTHOR_SHARE or len(
            author.replies
        ) > max(1, self._limit // AUTHOR_SHARE):
            self._remove(message.author, next(iter(author.replies)))
        while self.size_bytes > self._limit_bytes or len(self) > self._limit:
            self._remove(*next(iter(self._oldest)))

    def _remove_old(self, now_unix_ns: int) -> None:
        # Insertion order approximates age. An entry that lingers is harmless: its
        # request is rejected anyway, and the cache is bounded.
        while self._oldest:
            key, horizon = next(iter(self._oldest.items()))
            if horizon >= now_unix_ns:
                return
            self._remove(*key)

    def _remove(self, author_id: PeerId, message_id: MessageId) -> None:
        author = self._authors[author_id]
        size_bytes = len(author.replies.pop(message_id))
        author.size_bytes -= size_bytes
        self.size_bytes -= size_bytes
        del self._oldest[author_id, message_id]
        if not author.replies:
            del self._authors[author_id]


@final
class ReplyWriter:
    """Seals replies and sends them on one stream.

    `run` must run as long as the stream is used; see `FrameWriter`.
    """

    def __init__(
        self, stream: Stream, codec: MessageCodec, *, budget: FairSharePool
    ) -> None:
        self._stream = stream
        self._codec = codec
        self._writer = FrameWriter(
            stream,
            max_bytes=codec.max_stream_bytes,
            budget=budget,
            on_broken=stream.aclose,
        )
        self.run: Final = self._writer.run
        self.stop: Final = self._writer.stop

    async def seal(
        self, request: Message, body: bytes, failure: ZeroStateError | None = None
    ) -> bytes:
        """Return the sealed reply to `request`, containing either `body` or `failure`."""
        return await self._codec.seal(
            request.type,
            body,
            TraceCarrier(),
            ttl_s=REPLY_TTL_S,
            to=request.author,
            in_reply_to=request.id,
            error_code=failure.code if failure else "",
            error_message=str(failure) if failure else "",
        )

    def send(self, reply: bytes) -> None:
        """Send a sealed reply immediately if possible; otherwise queue it.

        Raises:
            MessageTooLargeError: `reply` exceeds the size limit.
            OverloadedError: The send buffer is full.
            PeerLostError: The stream has ended.
        """
        self._writer.put(object(), reply)

    async def reply(self, request: Message, body: bytes) -> None:
        self.send(await self.seal(request, body))

    async def refuse(self, request: Message, failure: ZeroStateError) -> None:
        """Seal and `send` an error reply."""
        self.send(await self.seal(request, b"", failure))

    async def wait_read(self) -> None:
        """Wait until fewer than `MAX_UNREAD_BYTES` of replies are queued.

        Raises:
            PeerLostError: The stream has ended.
        """
        await self._writer.wait_unsent_below(MAX_UNREAD_BYTES)

    async def aclose(self) -> None:
        """Drop queued replies and close the stream."""
        self.stop()
        await self._stream.aclose()
