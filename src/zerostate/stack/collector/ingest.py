"""The ingest path from a request body to the store, shared by all receivers."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from dataclasses import replace
from functools import partial
from time import time_ns
from typing import Final, TypeVar, final

from google.protobuf.message import DecodeError

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.collector.auth_failure_log import AuthFailureLog
from zerostate.stack.collector.content_coding import (
    TooLargeError,
    decode_body,
    max_decoded_bytes,
)
from zerostate.stack.collector.ledger import DropReason, Ledger, Transport
from zerostate.stack.collector.loop_scheduler import LoopScheduler
from zerostate.stack.collector.reservation import BusyError, Reservation
from zerostate.stack.collector.serial_executor import SerialExecutor
from zerostate.stack.otlp import (
    DecodedRequest,
    count_spans,
    decode_json,
    decode_protobuf,
)
from zerostate.stack.otlp.attribute_changes import PipelineSignal
from zerostate.stack.otlp.json_codec.json_transcode import transcode_json
from zerostate.stack.otlp.log_decoder import with_arrival_time
from zerostate.stack.otlp.masking import (
    MALFORMED,
    MaskedRequest,
    find_mark,
    mask_request,
    repair_request,
)
from zerostate.stack.server.memory_budget import MEMORY, Pool
from zerostate.stack.store import Accepted, LogWriter, ProtobufWriter, Writer
from zerostate.stack.store.capabilities.erasure import REJECTION
from zerostate.stack.store.writing.request_dedup import RequestCache

_INLINE_DECODE_BYTES: Final = 64 * 1024
"""Maximum body size to decode on the event loop.

Decoding takes about 3 ms, or 50 ms in the worst case (JSON with thousands of empty spans).
"""

_INLINE_INFLATE_BYTES: Final = 128 * 1024
"""Maximum size to decompress on the event loop, which then costs less than using a thread."""

_Request = TypeVar("_Request")


def _as_protobuf_writer(writer: Writer) -> ProtobufWriter | None:
    # Checking for a protocol is too slow to repeat for every request.
    return writer if isinstance(writer, ProtobufWriter) else None


@final
class Ingest:
    """Ingest path that decodes and stores requests and records the outcomes in the ledger.

    At most two worker threads process bodies, one to decompress and one to decode, so
    the event loop stays responsive under any load.
    """

    def __init__(
        self, writer: Writer, ledger: Ledger, held: Pool | None = None
    ) -> None:
        self.ledger: Final = ledger
        self.held: Final = held or MEMORY.bodies
        self.inflating: Final = SerialExecutor()
        self.decoding: Final = SerialExecutor()
        self.auth_failures: Final = AuthFailureLog()
        self.admit: Callable[[int], bool] = lambda _size_bytes: True
        """Decides whether the stack has the capacity for a request with spans."""
        self._inline_decoding = LoopScheduler()
        self._writer = writer
        self._protobuf_writer = _as_protobuf_writer(writer)
        self._receiver = "otlp"
        self._recent_requests = RequestCache()
        self._in_flight: dict[int, asyncio.Future[Accepted]] = {}
        """In-flight writes, keyed by the hash of the request body."""

    def leading_to(self, writer: Writer, receiver: str) -> "Ingest":
        """Return a view that writes to `writer` and shares this instance's limits and ledger."""
        other = copy(self)
        other._receiver = receiver  # noqa: SLF001  # same class
        other._writer = writer  # noqa: SLF001  # same class
        other._protobuf_writer = _as_protobuf_writer(writer)  # noqa: SLF001  # same class
        # Deduplicate per receiver: a request sent to two receivers must reach both.
        other._recent_requests = RequestCache()  # noqa: SLF001  # same class
        other._in_flight = {}  # noqa: SLF001  # same class
        return other

    async def inflate(
        self, body: bytes, coding: str, max_bytes: int, share: Reservation
    ) -> bytes:
        """Decompress `body` and resize `share` to the size of the result.

        After an error, `share` may still hold the worst-case size.

        Raises:
            BusyError: The worst-case size exceeds the memory budget, or the queue timed
                out. Nothing was decompressed.
            TooLargeError: The result exceeds `max_bytes`.
            MalformedBodyError: `body` is truncated or is not encoded with `coding`.
        """
        if coding == "identity":
            return decode_body(body, coding, max_bytes)
        # Spans rarely shrink to less than an eighth.
        if len(body) * 8 <= _INLINE_INFLATE_BYTES <= max_bytes:
            share.hold(
                len(body) + max_decoded_bytes(body, coding, _INLINE_INFLATE_BYTES)
            )
            with suppress(TooLargeError):
                decoded = decode_body(body, coding, _INLINE_INFLATE_BYTES)
                share.hold(len(decoded))
                return decoded
            share.hold(len(body))
        # Reserve the worst-case size only when decompression starts. Reserving it for
        # every queued request would exhaust the budget under normal load.
        worst_case_bytes = len(body) + max_decoded_bytes(body, coding, max_bytes)
        decoded = await self.inflating.run(
            partial(decode_body, body, coding, max_bytes),
            first=partial(share.hold, worst_case_bytes),
        )
        share.hold(len(decoded))
        return decoded

    async def accept(
        self,
        body: bytes,
        decode: Callable[[bytes], DecodedRequest],
        transport: Transport = "http",
        *,
        shield: bool = True,
        is_import: bool = False,
    ) -> Accepted:
        """Decode an export request and return once its valid spans are stored durably.

        If the call is cancelled, the spans may still be stored. A caller that is only
        cancelled at shutdown can save a task with ``shield=False``; the ledger then
        misses the spans of a cancelled call. An import cannot be retried in parts, so it
        is accepted despite overload.

        Raises:
            BusyError: The stack is overloaded, or the decode queue is full or timed out.
            OtlpDecodeError: `body` is not a valid export request. Nothing was stored.
            StoreUnavailableError: The store cannot write. Nothing was acknowledged, and
                the client may retry.
        """
        writer = self._protobuf_writer
        if (
            decode is decode_json
            and writer is not None
            and (payload := await self.decode(body, transcode_json))
        ):
            body, decode = payload, decode_protobuf
        if previous := self._recent_requests.find(body):
            # A retry after a client timeout: count the spans only once, as the client
            # does.
            self.ledger.repeated_requests += 1
            return previous
        if not (is_import or self.admit(len(body))):
            raise BusyError("the stack is overloaded; retry later")
        if decode is decode_protobuf and writer is not None:
            return await self._store_once(writer, body, transport, shield=shield)
        request = await self.decode(body, decode)
        self.ledger.drop("malformed_ids", request.rejected_spans)
        stored = Accepted(request.batch.span_count)
        if writer is not None and stored.span_count:
            # Only this form of writing reports the spans that the writer rejects.
            payload = request.batch.payload
            stored = await self._store_once(writer, payload, transport, shield=shield)
        else:
            await self._store(request, transport)
        accepted = Accepted(
            stored.span_count,
            request.rejected_spans + stored.rejected_spans,
            request.rejected_because or stored.rejected_because,
        )
        self._recent_requests.add(body, accepted)
        return accepted

    async def decode(
        self, body: bytes, decode: Callable[[bytes], _Request]
    ) -> _Request:
        """Queue ``decode(body)`` and return its result.

        Raises:
            BusyError: The decode queue is full or timed out. Nothing was decoded.
            OtlpDecodeError: `decode` failed. The failure is counted in the ledger.
        """
        try:
            if len(body) <= _INLINE_DECODE_BYTES:
                return await self._inline_decoding.run(partial(decode, body))
            return await self.decoding.run(partial(decode, body))
        except OtlpDecodeError:
            self.ledger.refuse("malformed")
            raise

    async def write(
        self, writer: LogWriter, body: bytes, signal: PipelineSignal
    ) -> Accepted:
        """Mask the secrets in a protobuf request, and pass it to `writer`.

        If `writer` cannot decode the request, it gets the items that can be repaired.

        Raises:
            BusyError: The decode queue is full or timed out. Nothing was stored.
            OtlpDecodeError: `body` is not a valid export request. Nothing was stored.
            StoreUnavailableError: The store cannot write. The client may retry.
        """
        request = MaskedRequest(body)
        # Most requests have no mark, and a small one is searched faster than it is queued.
        if len(body) > _INLINE_DECODE_BYTES or find_mark(body) < len(body):
            request = await self.decode(body, partial(mask_request, signal=signal))
        try:
            return await self._write(writer, request, signal)
        except (OtlpDecodeError, DecodeError):
            # Even a small request can take too long to repair on the event loop.
            repair = partial(repair_request, body, signal)
        try:
            return await self._write(writer, await self.decoding.run(repair), signal)
        except OtlpDecodeError:
            self.ledger.refuse("malformed")
            raise

    async def _write(
        self, writer: LogWriter, request: MaskedRequest, signal: PipelineSignal
    ) -> Accepted:
        body = request.body
        if signal == "logs":
            stamp = partial(with_arrival_time, arrival_ns=time_ns())
            body = await self.decode(body, stamp)
        try:
            accepted = await writer.write_protobuf(body)
        except StoreUnavailableError:
            self.ledger.refuse("store_unavailable")
            raise
        if not request.malformed:
            return accepted
        return replace(
            accepted,
            rejected_spans=accepted.rejected_spans + request.malformed,
            rejected_because=MALFORMED,
        )

    async def _store_once(
        self, writer: ProtobufWriter, body: bytes, transport: Transport, *, shield: bool
    ) -> Accepted:
        """Store a request, or await the in-flight write of an identical request."""
        key = hash(body)
        if result := self._in_flight.get(key):
            self.ledger.repeated_requests += 1
            return await asyncio.shield(result)
        storing = self._store_protobuf(writer, body, transport)
        if shield:
            task = self._in_flight[key] = asyncio.create_task(storing)
            task.add_done_callback(lambda _: self._in_flight.pop(key))
            return await asyncio.shield(task)
        # Not in a variable: with an error's traceback, the future would form a cycle.
        self._in_flight[key] = asyncio.get_running_loop().create_future()
        try:
            self._in_flight[key].set_result(await storing)
        except Exception as error:  # noqa: BLE001 - raised again by `result`
            self._in_flight[key].set_exception(error)
        except BaseException:
            self._in_flight.pop(key).cancel()
            raise
        return self._in_flight.pop(key).result()

    async def _store_protobuf(
        self, writer: ProtobufWriter, body: bytes, transport: Transport
    ) -> Accepted:
        try:
            accepted = await self.write(writer, body, "traces")
        except StoreUnavailableError:
            self.ledger.refused_spans[self._receiver, transport] += count_spans(body)
            raise
        self.ledger.accepted_spans[self._receiver, transport] += accepted.span_count
        self.ledger.queue(accepted.span_count)
        self.ledger.store(accepted.span_count)
        is_deleted = accepted.rejected_because == REJECTION
        self.ledger.drop(
            "deleted" if is_deleted else "malformed_ids", accepted.rejected_spans
        )
        self._recent_requests.add(body, accepted)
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
