"""Requests of other peers: read from their streams, handled within limits, answered."""

import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from typing import Final, Protocol, final

import trio

from zerostate.errors import (
    InternalError,
    MessageRefusedError,
    MessageTooLargeError,
    OverloadedError,
    PeerLostError,
    RequestTimeoutError,
    UnknownMessageTypeError,
    ZeroStateError,
)
from zerostate.ids import MessageId, PeerId
from zerostate.p2p.context import Parts
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import FairShares, PeerSlots
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.frames import MAX_UNSENT_BYTES, check_size, read_frame
from zerostate.p2p.messages.replies import (
    ACK_DUPLICATE,
    ACK_NEW,
    ReplyCache,
    ReplyWriter,
)
from zerostate.p2p.types import Message, require_registered
from zerostate.units import NS_PER_S

HANDLER_TIMEOUT_S: Final = 120.0
"""Longest that a handler of a direct request may run, in seconds: no request waits
longer for its reply (`zerostate.p2p.config.MAX_TIMEOUT_S`). When a request expires
earlier, its handler is cancelled then."""

ENVELOPE_OVERHEAD_BYTES: Final = 4096
"""Upper bound for signature, key, ids, type and error text of a reply, in bytes."""

MAX_STREAMS_PER_PEER: Final = 4
"""Streams of this protocol that one peer may hold open here. It needs one, and for a
moment after a reconnection two."""

MAX_INBOUND_BYTES: Final = 128 << 20
"""Requests of all peers that are being read or handled, in bytes (128 MiB). One peer
alone gets half: four of the largest messages."""

SMALL_BYTES: Final = 64 << 10
"""Requests up to this size, in bytes, are not counted: the number of handlers bounds
them."""

ROOM_TIMEOUT_S: Final = 4.0
"""Longest that a large request waits for room before its stream is closed, in seconds;
py-libp2p's sender gives up after 5."""

_logger: Final = logging.getLogger("zerostate.p2p")

RequestHandler = Callable[[Message], Awaitable[bytes]]
"""Processes a request and returns the body of the reply."""

Continues = Callable[[Message], bool]
"""Returns whether a message concerns this peer, so that its trace is continued. Called
before the handler; must be quick and must not raise."""


class DirectGossip(Protocol):
    """Processes gossip that its author sends again on a direct stream."""

    def take_direct(self, message: Message) -> bool:
        """Start to process `message` unless it was seen; return whether it was.

        Raises:
            MessageRefusedError: It must not be processed.
            OverloadedError: Too many handlers are running.
        """


@final
class _HeldBytes:
    """What one request takes of the room for requests."""

    def __init__(self, room: FairShares, peer_id: PeerId) -> None:
        self._room = room
        self._peer_id = peer_id
        self._size_bytes = 0

    async def hold(self, size_bytes: int) -> None:
        """Wait until there is room for a request of that size.

        Raises:
            OverloadedError: There is none in time.
        """
        if size_bytes <= SMALL_BYTES:
            return
        with trio.move_on_after(ROOM_TIMEOUT_S) as scope:
            await self._room.wait_and_take(self._peer_id, size_bytes)
        if scope.cancelled_caught:
            raise OverloadedError(f"no room for {size_bytes} bytes more")
        self._size_bytes = size_bytes

    def release(self) -> None:
        """Give the room back; may be repeated."""
        if self._size_bytes:
            self._room.give_back(self._peer_id, self._size_bytes)
            self._size_bytes = 0


@dataclass(frozen=True, slots=True)
class _Registered:
    handler: RequestHandler
    continues: Continues


@dataclass(slots=True)
class _Running:
    """A request whose handler is running."""

    request: Message
    held: _HeldBytes
    replies: ReplyWriter
    """The stream on which the request came last."""

    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@final
class Handlers:
    """Runs the handlers of direct requests: a limited number, and each request once."""

    def __init__(self, parts: Parts, codec: MessageCodec) -> None:
        self._parts = parts
        self._codec = codec
        self._registered: dict[str, _Registered] = {}
        self._slots = FairShares(parts.config.max_concurrent_handlers)
        self._running: dict[tuple[PeerId, MessageId], _Running] = {}
        self._cache = ReplyCache()

    def register(
        self, message_type: str, handler: RequestHandler, continues: Continues
    ) -> None:
        """See `zerostate.p2p.node.PeerNode.handle`."""
        self._registered[require_registered(message_type)] = _Registered(
            handler, continues
        )

    def start(self, message: Message, replies: ReplyWriter, held: _HeldBytes) -> bool:
        """Start the handler of a request, or repeat its reply.

        Args:
            message: Authenticated, not expired, addressed to us.
            replies: Receives the outcome.
            held: Released when the handler has ended.

        Returns:
            Whether a handler was started.

        Raises:
            MessageRefusedError: ``replayed`` or ``seen_full``.
            UnknownMessageTypeError: There is no handler for its type.
            OverloadedError: Too many handlers are running.
            PeerLostError: It is a repeat, and its reply cannot be sent.
        """
        if message.keep_reply and self._repeat(message, replies):
            return False
        registered = self._registered.get(message.type)
        if registered is None:
            raise UnknownMessageTypeError(f"nothing here handles {message.type}")
        self._slots.take_handler(message.author)
        try:
            self._codec.admit(message)
        except ZeroStateError:
            self._slots.give_back(message.author)
            raise
        running = _Running(message, held, replies)
        self._running[message.author, message.id] = running
        self._parts.start(self._run, running, registered)
        return True

    def cancel(self, author: PeerId, message_id: MessageId) -> None:
        """Cancel the handler of a request whose author no longer waits for the reply.

        Does nothing if there is none: it may have ended, or the request never arrived.
        """
        running = self._running.get((author, message_id))
        if running is not None:
            self._parts.counts["requests.called_off"] += 1
            running.scope.cancel()

    def _repeat(self, message: Message, replies: ReplyWriter) -> bool:
        running = self._running.get((message.author, message.id))
        reply = self._cache.find(message)
        if running is None and reply is None:
            return False
        self._parts.counts["requests.repeated"] += 1
        if running is not None:
            running.replies = replies
        elif reply is not None:
            replies.send(reply)
        return True

    async def _run(self, running: _Running, registered: _Registered) -> None:
        request = running.request
        reply = b""
        try:
            with running.scope as scope:
                body, failure = await self._outcome(request, registered)
                reply = await running.replies.seal(request, body, failure)
        finally:
            running.held.release()
            self._slots.give_back(request.author)
            del self._running[request.author, request.id]
        if scope.cancelled_caught:
            return
        if request.keep_reply:
            self._cache.add(request, reply, now_unix_ns=self._codec.now_unix_ns())
        await self._reply(running.replies, reply)

    async def _reply(self, replies: ReplyWriter, reply: bytes) -> None:
        try:
            replies.send(reply)
        except PeerLostError as exc:
            self._parts.counts["replies.undelivered"] += 1
            _logger.debug("a reply could not be sent: %s", exc)
        except (OverloadedError, MessageTooLargeError) as exc:
            # The end of the stream notifies the requester, and frees the room.
            self._parts.counts["replies.dropped"] += 1
            _logger.debug("no room for a reply: %s", exc)
            await replies.aclose()

    async def _outcome(
        self, message: Message, registered: _Registered
    ) -> tuple[bytes, ZeroStateError | None]:
        counts = self._parts.counts
        try:
            admission = self._parts.trust.admit(
                message, concerns_us=registered.continues(message)
            )
            with self._parts.tracer.trace_handling(message, admission=admission):
                return await self._in_time(message, registered.handler), None
        except ZeroStateError as exc:
            counts[f"handler.refused.{exc.code}"] += 1
            return b"", exc
        except Exception:
            counts["handler.errors"] += 1
            _logger.exception("handler of %s failed", message.type)
            return b"", InternalError("the handler failed; see that peer's log")

    async def _in_time(self, message: Message, handler: RequestHandler) -> bytes:
        ttl_s = (message.expires_unix_ns - message.sent_unix_ns) / NS_PER_S
        limit_s = min(HANDLER_TIMEOUT_S, ttl_s)
        with trio.move_on_after(limit_s):
            body = await handler(message)
            check_size(
                len(body) + ENVELOPE_OVERHEAD_BYTES,
                max_bytes=self._codec.max_stream_bytes,
            )
            return body
        raise RequestTimeoutError(f"the handler took over {limit_s:g} s")


@final
class RequestServer:
    """Reads requests from the streams that other peers open."""

    def __init__(self, parts: Parts, codec: MessageCodec, gossip: DirectGossip) -> None:
        self._parts = parts
        self._codec = codec
        self._gossip = gossip
        self._handlers = Handlers(parts, codec)
        self.handle: Final = self._handlers.register
        self._streams = PeerSlots(MAX_STREAMS_PER_PEER)
        self._inbound = FairShares(MAX_INBOUND_BYTES)
        self._unsent = FairShares(MAX_UNSENT_BYTES)

    async def serve(self, stream: Stream) -> None:
        """Answer the requests on `stream` until it ends or is misused. Never raises."""
        with self._streams.take(stream.remote) as is_free:
            if not is_free:
                self._parts.counts["streams.refused"] += 1
                return
            replies = ReplyWriter(stream, self._codec, room=self._unsent)
            self._parts.start(replies.run)
            try:
                while True:
                    await self._read_one(stream, replies)
                    # Many requests may be read ahead; other tasks must run in between.
                    await trio.lowlevel.checkpoint()
            except OverloadedError as exc:
                self._parts.counts["streams.overloaded"] += 1
                _logger.debug("stream from %s closed: %s", stream.remote, exc)
            except (PeerLostError, MessageRefusedError) as exc:
                self._codec.count_refusal(exc)
                _logger.debug("stream from %s ended: %s", stream.remote, exc)
            except Exception:
                self._parts.counts["streams.errors"] += 1
                _logger.exception("stream from %s failed", stream.remote)
            finally:
                replies.stop()

    async def _read_one(self, stream: Stream, replies: ReplyWriter) -> None:
        await replies.wait_read()
        held = _HeldBytes(self._inbound, stream.remote)
        is_running = False
        try:
            data = await read_frame(
                stream, max_bytes=self._codec.max_stream_bytes, room_for=held.hold
            )
            message = await self._codec.open_from_stream(data, stream.remote)
            del data
            is_running = await self._start_or_refuse(message, replies, held)
        finally:
            if not is_running:
                held.release()

    async def _start_or_refuse(
        self, message: Message, replies: ReplyWriter, held: _HeldBytes
    ) -> bool:
        """Return whether a handler was started, which releases `held`."""
        try:
            return await self._start(message, replies, held)
        except MessageRefusedError as exc:
            self._codec.count_refusal(exc)
            await replies.refuse(message, exc)
        except (OverloadedError, UnknownMessageTypeError) as exc:
            self._parts.counts[f"requests.{exc.code}"] += 1
            await replies.refuse(message, exc)
        return False

    async def _start(
        self, message: Message, replies: ReplyWriter, held: _HeldBytes
    ) -> bool:
        if message.in_reply_to is not None:
            raise MessageRefusedError("malformed", "a reply where requests come")
        self._codec.check_times(message)
        if message.cancels is not None:
            self._handlers.cancel(message.author, message.cancels)
            return False
        if message.topic is not None:
            was_seen = self._gossip.take_direct(message)
            await replies.reply(message, ACK_DUPLICATE if was_seen else ACK_NEW)
            return False
        return self._handlers.start(message, replies, held)
