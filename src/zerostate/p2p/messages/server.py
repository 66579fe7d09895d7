"""Request server: reads inbound requests, runs their handlers within limits and replies."""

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
from zerostate.p2p.context import PeerContext
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import FairSharePool, PeerSlots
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
"""Maximum run time of a request handler, above `zerostate.p2p.config.MAX_TIMEOUT_S`.

A handler is cancelled earlier if its request expires.
"""

ENVELOPE_OVERHEAD_BYTES: Final = 4096
"""Upper bound for signature, key, ids, type and error text of a reply, in bytes."""

MAX_STREAMS_PER_PEER: Final = 4
"""Maximum inbound message streams per peer; it needs one, or briefly two on reconnect."""

MAX_INBOUND_BYTES: Final = 128 << 20
"""Memory budget for requests that are being read or handled, across all peers.

A single peer may use half, which is four maximum-size messages.
"""

SMALL_BYTES: Final = 64 << 10
"""Requests up to this size bypass the memory budget; the handler limit bounds them."""

BUDGET_TIMEOUT_S: Final = 4.0
"""Time that a large request waits for memory budget before its stream is closed.

py-libp2p's sender gives up after 5 s.
"""

_logger: Final = logging.getLogger("zerostate.p2p")

RequestHandler = Callable[[Message], Awaitable[bytes]]
"""Processes a request and returns the body of the reply."""

Continues = Callable[[Message], bool]
"""Predicate that decides whether a message's trace is continued.

It is called before the handler, must be fast and must not raise.
"""


class DirectGossip(Protocol):
    """Receiver of gossip messages that their author resends on a direct stream."""

    def take_direct(self, message: Message) -> bool:
        """Start handling `message` unless it is a duplicate; return True for a duplicate.

        Raises:
            MessageRefusedError: The message is rejected.
            OverloadedError: Too many handlers are running.
        """


@final
class _MemoryReservation:
    """One request's reservation in the inbound memory budget."""

    def __init__(self, budget: FairSharePool, peer_id: PeerId) -> None:
        self._budget = budget
        self._peer_id = peer_id
        self._size_bytes = 0

    async def hold(self, size_bytes: int) -> None:
        """Reserve `size_bytes`, raising `OverloadedError` after `BUDGET_TIMEOUT_S`."""
        if size_bytes <= SMALL_BYTES:
            return
        with trio.move_on_after(BUDGET_TIMEOUT_S) as scope:
            await self._budget.wait_and_take(self._peer_id, size_bytes)
        if scope.cancelled_caught:
            raise OverloadedError(
                f"no buffer capacity for a request of {size_bytes} bytes"
            )
        self._size_bytes = size_bytes

    def release(self) -> None:
        """Release the reservation. Idempotent."""
        if self._size_bytes:
            self._budget.release(self._peer_id, self._size_bytes)
            self._size_bytes = 0


@dataclass(frozen=True, slots=True)
class _Registration:
    handler: RequestHandler
    continues: Continues


@dataclass(slots=True)
class _RunningHandler:
    request: Message
    reservation: _MemoryReservation
    replies: ReplyWriter
    """Writer of the stream on which the request most recently arrived."""

    scope: trio.CancelScope = field(default_factory=trio.CancelScope)


@final
class RequestDispatcher:
    """Request dispatcher with a concurrency limit and at-most-once execution."""

    def __init__(self, context: PeerContext, codec: MessageCodec) -> None:
        self._context = context
        self._codec = codec
        self._registered: dict[str, _Registration] = {}
        self._slots = FairSharePool(context.config.max_concurrent_handlers)
        self._running: dict[tuple[PeerId, MessageId], _RunningHandler] = {}
        self._cache = ReplyCache()

    def register(
        self, message_type: str, handler: RequestHandler, continues: Continues
    ) -> None:
        self._registered[require_registered(message_type)] = _Registration(
            handler, continues
        )

    def start(
        self, message: Message, replies: ReplyWriter, reservation: _MemoryReservation
    ) -> bool:
        """Start the handler for a request, or resend the reply to a retried one.

        Args:
            message: An authenticated, unexpired request addressed to this peer.
            replies: Receives the outcome.
            reservation: Released when the handler has ended.

        Returns:
            Whether a handler was started.

        Raises:
            MessageRefusedError: ``replayed`` or ``seen_full``.
            UnknownMessageTypeError: There is no handler for its type.
            OverloadedError: Too many handlers are running.
            PeerLostError: The cached reply to a retry cannot be sent.
        """
        if message.keep_reply and self._handle_retry(message, replies):
            return False
        registered = self._registered.get(message.type)
        if registered is None:
            raise UnknownMessageTypeError(
                f"no handler is registered for {message.type}"
            )
        self._slots.take_handler(message.author)
        try:
            self._codec.admit(message)
        except ZeroStateError:
            self._slots.release(message.author)
            raise
        running = _RunningHandler(message, reservation, replies)
        self._running[message.author, message.id] = running
        self._context.start(self._run, running, registered)
        return True

    def cancel(self, author: PeerId, message_id: MessageId) -> None:
        """Cancel the handler of a request that its author has cancelled.

        Does nothing if the handler has finished or the request never arrived.
        """
        running = self._running.get((author, message_id))
        if running is not None:
            self._context.counts["requests.called_off"] += 1
            running.scope.cancel()

    def _handle_retry(self, message: Message, replies: ReplyWriter) -> bool:
        running = self._running.get((message.author, message.id))
        reply = self._cache.find(message)
        if running is None and reply is None:
            return False
        self._context.counts["requests.repeated"] += 1
        if running is not None:
            running.replies = replies
        elif reply is not None:
            replies.send(reply)
        return True

    async def _run(self, running: _RunningHandler, registered: _Registration) -> None:
        request = running.request
        reply = b""
        try:
            with running.scope as scope:
                body, failure = await self._outcome(request, registered)
                reply = await running.replies.seal(request, body, failure)
        finally:
            running.reservation.release()
            self._slots.release(request.author)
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
            self._context.counts["replies.undelivered"] += 1
            _logger.debug("failed to send a reply: %s", exc)
        except (OverloadedError, MessageTooLargeError) as exc:
            # Closing the stream notifies the requester and frees the buffer.
            self._context.counts["replies.dropped"] += 1
            _logger.debug("dropped a reply: %s", exc)
            await replies.aclose()

    async def _outcome(
        self, message: Message, registered: _Registration
    ) -> tuple[bytes, ZeroStateError | None]:
        counts = self._context.counts
        try:
            admission = self._context.trust.admit(
                message, may_continue=registered.continues(message)
            )
            with self._context.tracer.trace_handling(message, admission=admission):
                return await self._run_with_timeout(message, registered.handler), None
        except ZeroStateError as exc:
            counts[f"handler.refused.{exc.code}"] += 1
            return b"", exc
        except Exception:
            counts["handler.errors"] += 1
            _logger.exception("handler of %s failed", message.type)
            return b"", InternalError("the handler failed; see that peer's log")

    async def _run_with_timeout(
        self, message: Message, handler: RequestHandler
    ) -> bytes:
        ttl_s = (message.expires_unix_ns - message.sent_unix_ns) / NS_PER_S
        limit_s = min(HANDLER_TIMEOUT_S, ttl_s)
        with trio.move_on_after(limit_s):
            body = await handler(message)
            check_size(
                len(body) + ENVELOPE_OVERHEAD_BYTES,
                max_bytes=self._codec.max_stream_bytes,
            )
            return body
        raise RequestTimeoutError(f"handler timed out after {limit_s:g} s")


@final
class RequestServer:
    def __init__(
        self, context: PeerContext, codec: MessageCodec, gossip: DirectGossip
    ) -> None:
        self._context = context
        self._codec = codec
        self._gossip = gossip
        self._handlers = RequestDispatcher(context, codec)
        self.handle: Final = self._handlers.register
        self._streams = PeerSlots(MAX_STREAMS_PER_PEER)
        self._inbound = FairSharePool(MAX_INBOUND_BYTES)
        self._unsent = FairSharePool(MAX_UNSENT_BYTES)

    async def serve(self, stream: Stream) -> None:
        """Serve requests on `stream` until it ends or violates the protocol. Never raises."""
        with self._streams.take(stream.remote) as is_free:
            if not is_free:
                self._context.counts["streams.refused"] += 1
                return
            replies = ReplyWriter(stream, self._codec, budget=self._unsent)
            self._context.start(replies.run)
            try:
                while True:
                    await self._read_one(stream, replies)
                    # Many requests may be read ahead; other tasks must run in between.
                    await trio.lowlevel.checkpoint()
            except OverloadedError as exc:
                self._context.counts["streams.overloaded"] += 1
                _logger.debug("stream from %s closed: %s", stream.remote, exc)
            except (PeerLostError, MessageRefusedError) as exc:
                self._codec.count_rejection(exc)
                _logger.debug("stream from %s ended: %s", stream.remote, exc)
            except Exception:
                self._context.counts["streams.errors"] += 1
                _logger.exception("stream from %s failed", stream.remote)
            finally:
                replies.stop()

    async def _read_one(self, stream: Stream, replies: ReplyWriter) -> None:
        await replies.wait_read()
        reservation = _MemoryReservation(self._inbound, stream.remote)
        is_running = False
        try:
            data = await read_frame(
                stream,
                max_bytes=self._codec.max_stream_bytes,
                reserve=reservation.hold,
            )
            message = await self._codec.open_from_stream(data, stream.remote)
            del data
            is_running = await self._start_or_reject(message, replies, reservation)
        finally:
            if not is_running:
                reservation.release()

    async def _start_or_reject(
        self, message: Message, replies: ReplyWriter, reservation: _MemoryReservation
    ) -> bool:
        """Start a handler or reject the request; return whether a handler was started.

        A started handler takes ownership of `reservation`.
        """
        try:
            return await self._start(message, replies, reservation)
        except MessageRefusedError as exc:
            self._codec.count_rejection(exc)
            await replies.refuse(message, exc)
        except (OverloadedError, UnknownMessageTypeError) as exc:
            self._context.counts[f"requests.{exc.code}"] += 1
            await replies.refuse(message, exc)
        return False

    async def _start(
        self, message: Message, replies: ReplyWriter, reservation: _MemoryReservation
    ) -> bool:
        if message.in_reply_to is not None:
            raise MessageRefusedError("malformed", "expected a request, got a reply")
        self._codec.check_times(message)
        if message.cancels is not None:
            self._handlers.cancel(message.author, message.cancels)
            return False
        if message.topic is not None:
            was_seen = self._gossip.take_direct(message)
            await replies.reply(message, ACK_DUPLICATE if was_seen else ACK_NEW)
            return False
        return self._handlers.start(message, replies, reservation)
