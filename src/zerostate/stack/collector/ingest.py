"""The one path from a request's body into the store."""

import asyncio
from collections.abc import Callable
from copy import copy
from functools import partial
from typing import Final, TypeVar, final

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.collector.auth_failure_log import RefusedSenders
from zerostate.stack.collector.content_coding import (
    decode_body,
    longest_decoded_bytes,
)
from zerostate.stack.collector.ledger import DropReason, Ledger, Transport
from zerostate.stack.collector.loop_scheduler import ShortWork
from zerostate.stack.collector.memory_budget import BodyShare, HeldBytes
from zerostate.stack.collector.serial_executor import OneAtATime
from zerostate.stack.otlp import DecodedRequest, count_spans, decode_protobuf
from zerostate.stack.store import Accepted, ProtobufWriter, Writer
from zerostate.stack.store.request_dedup import KnownRequests

_INLINE_DECODE_BYTES: Final = 64 * 1024
"""Longest body decoded on the event loop: about 3 ms of work, 50 ms at worst (JSON
with thousands of empty spans)."""

_Request = TypeVar("_Request")


@final
class Ingest:
    """Decodes, stores, and enters both into the ledger. Shared by all receivers.

    Whatever is sent, two threads at most work on bodies, one that takes off content
    codings and one that decodes, and the event loop stays free to answer.
    """

    def __init__(
        self, writer: Writer, ledger: Ledger, held: HeldBytes | None = None
    ) -> None:
        """Wire the path.

        Args:
            writer: Where spans go.
            ledger: The books.
            held: Room for bodies, in which receivers enter what they hold.
        """
        self.ledger: Final = ledger
        self.held: Final = held or HeldBytes()
        self.inflating: Final = OneAtATime()
        self.decoding: Final = OneAtATime()
        self.refused_senders: Final = RefusedSenders()
        self._short_decoding = ShortWork()
        self._writer = writer
        self._receiver = "otlp"
        self._known = KnownRequests()
        self._under_way: dict[int, asyncio.Task[Accepted]] = {}
        """Requests that are being stored, by the hash of their bodies."""

    def leading_to(self, writer: Writer, receiver: str) -> "Ingest":
        """Return the same path, with its bounds and books, to a receiver's own writer."""
        other = copy(self)
        other._receiver = receiver  # noqa: SLF001  # our own
        other._writer = writer  # noqa: SLF001  # our own
        # Who sends to two receivers wants two pipelines to have it.
        other._known = KnownRequests()  # noqa: SLF001  # our own
        other._under_way = {}  # noqa: SLF001  # our own
        return other

    async def inflate(
        self, body: bytes, coding: str, max_bytes: int, share: BodyShare
    ) -> bytes:
        """Return `body` without its coding, after which `share` holds the result.

        Args:
            body: The bytes received.
            coding: One of `CODINGS`.
            max_bytes: The most that the result may have.
            share: The request's share; may hold more than there is after an error.

        Raises:
            BusyError: The result might not find room, or others went first for too
                long; nothing was unpacked.
            TooLargeError: The result would be longer.
            MalformedBodyError: `body` is not in `coding`, or cut off.
        """
        if coding == "identity":
            return decode_body(body, coding, max_bytes)
        # Charged only when its turn has come: few bytes may become many, and charging
        # that for all that wait would turn ordinary senders away.
        most_bytes = len(body) + longest_decoded_bytes(body, coding, max_bytes)
        decoded = await self.inflating.run(
            partial(decode_body, body, coding, max_bytes),
            first=partial(share.hold, most_bytes),
        )
        share.hold(len(decoded))
        return decoded

    async def accept(
        self,
        body: bytes,
        decode: Callable[[bytes], DecodedRequest],
        transport: Transport = "http",
    ) -> Accepted:
        """Return once every span of `body` that can be taken is stored durably.

        Args:
            body: An export request.
            decode: Reads it.
            transport: What brought it.

        Cancellation: the spans may be stored all the same.

        Raises:
            BusyError: Others went first for too long; nothing was decoded.
            OtlpDecodeError: `body` is no export request; nothing was stored.
            StoreUnavailableError: The store cannot write now; nothing was
                acknowledged, and the sender may try again.
        """
        if known := self._known.find(body):
            # Its sender saw no answer in time. It counts it once, and so do our books.
            self.ledger.repeated_requests += 1
            return known
        if decode is decode_protobuf and isinstance(self._writer, ProtobufWriter):
            return await self._store_once(self._writer, body, transport)
        request = await self.decode(body, decode)
        self.ledger.drop("malformed_ids", request.rejected_spans)
        await self._store(request, transport)
        accepted = Accepted(
            request.batch.span_count, request.rejected_spans, request.rejected_because
        )
        self._known.add(body, accepted)
        return accepted

    async def decode(
        self, body: bytes, decode: Callable[[bytes], _Request]
    ) -> _Request:
        """Return what `decode` makes of `body`, when its turn has come.

        Raises:
            BusyError: Others went first for too long; nothing was decoded.
            OtlpDecodeError: From `decode`; the ledger has it.
        """
        try:
            if len(body) <= _INLINE_DECODE_BYTES:
                return await self._short_decoding.run(partial(decode, body))
            return await self.decoding.run(partial(decode, body))
        except OtlpDecodeError:
            self.ledger.refuse("malformed")
            raise

    async def _store_once(
        self, writer: ProtobufWriter, body: bytes, transport: Transport
    ) -> Accepted:
        """Store a request, which may come again before it is."""
        key = hash(body)
        if storing := self._under_way.get(key):
            self.ledger.repeated_requests += 1
        else:
            storing = asyncio.create_task(self._store_protobuf(writer, body, transport))
            self._under_way[key] = storing
            storing.add_done_callback(lambda _: self._under_way.pop(key))
        # Whoever no longer waits for it changes nothing in the books.
        return await asyncio.shield(storing)

    async def _store_protobuf(
        self, writer: ProtobufWriter, body: bytes, transport: Transport
    ) -> Accepted:
        try:
            accepted = await writer.write_protobuf(body)
        except OtlpDecodeError:
            self.ledger.refuse("malformed")
            raise
        except StoreUnavailableError:
            self.ledger.refuse("store_unavailable")
            self.ledger.refused_spans[self._receiver, transport] += count_spans(body)
            raise
        self.ledger.accepted_spans[self._receiver, transport] += accepted.span_count
        self.ledger.queue(accepted.span_count)
        self.ledger.store(accepted.span_count)
        self.ledger.drop("malformed_ids", accepted.rejected_spans)
        self._known.add(body, accepted)
        return accepted

    async def _store(self, request: DecodedRequest, transport: Transport) -> None:
        span_count = request.batch.span_count
        self.ledger.queue(span_count)
        outcome: DropReason | None = "internal"
        try:
            await self._writer.write(request.batch)
            outcome = None
        except StoreUnavailableError:
            outcome = "store_unavailable"
            raise
        except asyncio.CancelledError:
            outcome = "cancelled"
            raise
        finally:
            if outcome is None:
                self.ledger.store(span_count)
                self.ledger.accepted_spans[self._receiver, transport] += span_count
            else:
                self.ledger.drop_queued(outcome, span_count)
                self.ledger.refused_spans[self._receiver, transport] += span_count
