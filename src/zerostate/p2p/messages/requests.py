"""Outbound requests, multiplexed over one long-lived stream per peer.

Replies are matched to requests by message id.
"""

import logging
from collections import Counter
from contextlib import suppress
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate._base.backoff import Backoff
from zerostate.errors import (
    ERROR_CODES,
    MessageRefusedError,
    OverloadedError,
    P2PError,
    PeerLostError,
    PeerUnreachableError,
    RemoteError,
    RequestTimeoutError,
)
from zerostate.ids import MessageId, PeerId, new_message_id
from zerostate.p2p.config import MAX_TIMEOUT_S
from zerostate.p2p.context import PeerContext
from zerostate.p2p.host import Stream
from zerostate.p2p.limits import FairSharePool
from zerostate.p2p.messages.codec import MessageCodec
from zerostate.p2p.messages.frames import (
    MAX_UNSENT_BYTES,
    FrameWriter,
    check_size,
    read_frame,
)
from zerostate.p2p.messages.replies import ACK_DUPLICATE
from zerostate.p2p.types import Message, Published, require_registered
from zerostate.telemetry.propagation import TraceCarrier

MAX_PENDING_PER_PEER: Final = 256
"""Maximum in-flight requests per peer; further ones are rejected."""

RETIRE_POLL_S: Final = 0.5
"""Polling interval for closing a replaced stream once it is idle."""

MAX_ATTEMPTS: Final = 16

INITIAL_BACKOFF_S: Final = 1.0
"""Initial backoff before retrying a peer that was overloaded or lost.

It is multiplied by `BACKOFF_FACTOR` for each further retry. Timeouts are retried immediately.
"""

BACKOFF_FACTOR: Final = 4
CANCEL_TTL_S: Final = 30.0

_logger: Final = logging.getLogger("zerostate.p2p")


class _PendingReply:
    def __init__(self) -> None:
        self.ended: Final = trio.Event()
        self.reply: Message | None = None

    async def wait(self, peer_id: PeerId) -> Message:
        await self.ended.wait()
        if self.reply is None:
            raise PeerLostError(f"connection to {peer_id} was lost before the reply")
        return self.reply


@final
class RequestStream:
    def __init__(
        self,
        stream: Stream,
        codec: MessageCodec,
        *,
        budget: FairSharePool,
        counts: Counter[str],
    ) -> None:
        self._stream = stream
        self._codec = codec
        self._counts = counts
        self._writer = FrameWriter(
            stream,
            max_bytes=codec.max_stream_bytes,
            budget=budget,
            on_broken=self.aclose,
        )
        self._pending: dict[MessageId, _PendingReply] = {}
        self.write: Final = self._writer.run
        """Writer loop; runs until the stream ends."""

        self.is_broken = False

    async def request(self, data: bytes, message_id: MessageId) -> Message:
        """Send one sealed message and return the reply to it.

        Raises:
            OverloadedError: `MAX_PENDING_PER_PEER` requests are in flight, or the send
                buffer is full; nothing was sent.
            PeerLostError: The stream ended first; the peer may or may not have acted.

        Cancellation: The peer may or may not act; its reply is dropped. See `notify`.
        """
        if len(self._pending) >= MAX_PENDING_PER_PEER:
            raise OverloadedError(
                f"too many requests in flight to one peer: {len(self._pending)}"
            )
        if self.is_broken or message_id in self._pending:
            raise PeerLostError(
                f"the stream to {self._stream.remote} is broken, or the request is already in flight"
            )
        pending = self._pending[message_id] = _PendingReply()
        try:
            # A separate task writes, so that cancelling this one cannot leave a partial
            # message that breaks the stream for other requests.
            self._writer.put(message_id, data)
            return await pending.wait(self._stream.remote)
        finally:
            del self._pending[message_id]
            self._writer.withdraw(message_id)

    def notify(self, message_id: MessageId, data: bytes) -> None:
        """Send a sealed one-way message; best effort."""
        with suppress(P2PError):
            self._writer.put(message_id, data)

    async def read_replies(self) -> None:
        """Dispatch replies to their pending requests until the stream ends."""
        try:
            while not self.is_broken:
                data = await read_frame(
                    self._stream, max_bytes=self._codec.max_stream_bytes
                )
                reply = await self._codec.open_from_stream(data, self._stream.remote)
                self._codec.check_times(reply)
                pending = self._pending.get(reply.in_reply_to or MessageId(b""))
                if pending is None:
                    # The request was cancelled, or never made.
                    self._counts["replies.unexpected"] += 1
                else:
                    pending.reply = reply
                    pending.ended.set()
        except (PeerLostError, MessageRefusedError) as exc:
            self._codec.count_rejection(exc)
            _logger.debug("stream to %s ended: %s", self._stream.remote, exc)
        finally:
            await self.aclose()

    async def retire(self) -> None:
        """Close a replaced stream once its in-flight requests finish or time out."""
        while self._pending and not self.is_broken:  # noqa: ASYNC110  # rare, and no event fits
            await trio.sleep(RETIRE_POLL_S)
        await self.aclose()

    def abandon(self) -> None:
        """Fail all in-flight requests with `PeerLostError` and reject new ones."""
        self.is_broken = True
        self._writer.stop()
        for pending in self._pending.values():
            pending.ended.set()

    async def aclose(self) -> None:
        self.abandon()
        await self._stream.aclose()


@final
class RequestStreams:
    def __init__(self, context: PeerContext, codec: MessageCodec) -> None:
        self._context = context
        self._codec = codec
        self._send_budget = FairSharePool(MAX_UNSENT_BYTES)
        self._streams: dict[PeerId, RequestStream] = {}
        self._opening: dict[PeerId, trio.Lock] = {}

    async def to(self, peer_id: PeerId) -> RequestStream:
        """Return the stream to a connected peer.

        Raises:
            PeerUnreachableError: Not connected, or no stream could be opened.
        """
        current = self.current(peer_id)
        if current is not None:
            return current
        if peer_id not in self._context.host.connected():
            raise PeerUnreachableError(f"{peer_id} is not connected")
        lock = self._opening.setdefault(peer_id, trio.Lock())
        async with lock:
            return self.current(peer_id) or await self._open(peer_id, lock)

    async def _open(self, peer_id: PeerId, lock: trio.Lock) -> RequestStream:
        stream = await self._context.host.open_stream(peer_id)
        if self._opening.get(peer_id) is not lock:
            # `drop` was called concurrently, so the stream's session has ended.
            await stream.aclose()
            raise PeerUnreachableError(f"{peer_id} is no longer connected")
        opened = self._streams[peer_id] = RequestStream(
            stream, self._codec, budget=self._send_budget, counts=self._context.counts
        )
        self._context.start(opened.write)
        self._context.start(opened.read_replies)
        return opened

    def current(self, peer_id: PeerId) -> RequestStream | None:
        """Return the open stream to a peer, or None."""
        stream = self._streams.get(peer_id)
        return None if stream is None or stream.is_broken else stream

    def renew(self, peer_id: PeerId) -> None:
        """Use a new stream for subsequent requests; in-flight requests finish on the old stream."""
        stream = self._streams.pop(peer_id, None)
        if stream is not None:
            self._context.start(stream.retire)

    def drop(self, peer_id: PeerId) -> None:
        """Close the stream to a disconnected peer; its requests fail immediately."""
        self._opening.pop(peer_id, None)
        stream = self._streams.pop(peer_id, None)
        if stream is not None:
            stream.abandon()
            self._context.start(stream.aclose)


@dataclass(frozen=True, slots=True)
class _SealedRequest:
    peer_id: PeerId
    message_id: MessageId
    data: bytes


@final
class RequestSender:
    def __init__(
        self, context: PeerContext, codec: MessageCodec, streams: RequestStreams
    ) -> None:
        self._context = context
        self._codec = codec
        self._streams = streams

    async def request(
        self,
        peer_id: PeerId,
        message_type: str,
        body: bytes,
        *,
        timeout_s: float | None,
        attempts: int,
        untraced: frozenset[str] = frozenset(),
        topic: str | None = None,
    ) -> bytes:
        require_registered(message_type)
        if not 1 <= attempts <= MAX_ATTEMPTS:
            raise ValueError(
                f"attempts must be between 1 and {MAX_ATTEMPTS}, got {attempts}"
            )
        wait_s = self._timeout(timeout_s)
        message_id = new_message_id()
        tracer = self._context.tracer
        with tracer.trace_request(
            peer_id,
            message_type,
            message_id=message_id,
            body_size=len(body),
            relay=self._context.relay_to(peer_id),
        ) as span:
            check_size(len(body), max_bytes=self._codec.max_stream_bytes)
            data = await self._codec.seal(
                message_type,
                body,
                self._context.trust.outgoing(tracer.carrier(), peer_id),
                ttl_s=wait_s,
                message_id=message_id,
                to=peer_id,
                topic=topic,
                keep_reply=attempts > 1,
                **tracer.exchange.on_send(span, message_type, peer_id),
            )
            check_size(len(data), max_bytes=self._codec.max_stream_bytes)
            request = _SealedRequest(peer_id, message_id, data)
            reply = None
            try:
                with trio.move_on_after(wait_s):
                    reply = await self._send_with_retries(request, wait_s, attempts)
            finally:
                if reply is None:
                    self._cancel(request, message_type)
            try:
                return _body_of(reply, request, wait_s)
            except RemoteError as exc:
                exc.is_traced = exc.remote_code not in untraced
                raise

    async def deliver_direct(
        self, published: Published, peer_id: PeerId, *, timeout_s: float | None
    ) -> bool:
        wait_s = self._timeout(timeout_s)
        with self._context.tracer.trace_request(
            peer_id,
            published.message_type,
            message_id=published.message_id,
            body_size=published.body_size,
            relay=self._context.relay_to(peer_id),
        ):
            request = _SealedRequest(peer_id, published.message_id, published.envelope)
            reply = None
            with trio.move_on_after(wait_s):
                reply = await self._send(request)
            return _body_of(reply, request, wait_s) == ACK_DUPLICATE

    async def _send_with_retries(
        self, request: _SealedRequest, wait_s: float, attempts: int
    ) -> Message:
        """Resend the same message until a reply arrives; the last attempt's error propagates."""
        backoff = Backoff(INITIAL_BACKOFF_S, factor=BACKOFF_FACTOR)
        for attempt in range(2, attempts + 1):
            outcome = await self._attempt(request, wait_s / attempts)
            if isinstance(outcome, Message):
                return outcome
            if not isinstance(outcome, RequestTimeoutError):
                # Back off first: a stream breaks just before its peer is reported lost.
                await trio.sleep(backoff.next_s())
                await self._context.presence.wait_here(request.peer_id)
            self._context.counts["requests.sent_again"] += 1
            self._context.tracer.record_repeat(attempt, outcome)
        return await self._send(request)

    async def _attempt(
        self, request: _SealedRequest, timeout_s: float
    ) -> Message | P2PError:
        """Send the request once and return the reply or a retryable error."""
        try:
            with trio.move_on_after(timeout_s) as scope:
                reply = await self._send(request)
        except (PeerLostError, PeerUnreachableError, OverloadedError) as exc:
            return exc
        if scope.cancelled_caught:
            return RequestTimeoutError(f"no reply within {timeout_s:g} s")
        if reply.error_code == OverloadedError.code:
            return OverloadedError(reply.error_message)
        return reply

    async def _send(self, request: _SealedRequest) -> Message:
        stream = await self._streams.to(request.peer_id)
        return await stream.request(request.data, request.message_id)

    def _cancel(self, request: _SealedRequest, message_type: str) -> None:
        """Send a cancellation notice for `request` if the peer is connected."""
        stream = self._streams.current(request.peer_id)
        if stream is None:
            return
        message_id = new_message_id()
        notice = self._codec.seal_small(
            message_type,
            b"",
            TraceCarrier(),
            ttl_s=CANCEL_TTL_S,
            message_id=message_id,
            to=request.peer_id,
            cancels=request.message_id,
        )
        stream.notify(message_id, notice)

    def _timeout(self, timeout_s: float | None) -> float:
        default_s = self._context.config.request_timeout_s
        wait_s = default_s if timeout_s is None else timeout_s
        if not 0 < wait_s <= MAX_TIMEOUT_S:
            raise ValueError(
                f"timeout_s must be > 0 and <= {MAX_TIMEOUT_S}, got {wait_s}"
            )
        return wait_s


def _body_of(reply: Message | None, request: _SealedRequest, wait_s: float) -> bytes:
    if reply is None:
        raise RequestTimeoutError(
            f"{request.peer_id} did not reply within {wait_s:g} s"
        )
    if reply.error_code:
        # The code becomes an attribute's value, so it must not be arbitrary text.
        is_known = reply.error_code in ERROR_CODES
        code = reply.error_code if is_known else RemoteError.code
        raise RemoteError(code, reply.error_message)
    return reply.body
