"""Exporters that send through a persistent queue with retries, or directly."""

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from zerostate._base.control_characters import escape
from zerostate.errors import StoreError, StoreUnavailableError
from zerostate.stack.pipelines.exporters.queue_file import QueuedRequest, QueueFile
from zerostate.stack.pipelines.exporters.sending import (
    BatchSettings,
    PermanentError,
    QueueSettings,
    RetryableError,
    RetrySettings,
    Sender,
    TooLargeError,
)
from zerostate.stack.pipelines.log_batch import ITEM_NAMES, Batch, decode_batch
from zerostate.stack.pipelines.partial_delivery import DeliveryTracker
from zerostate.stack.pipelines.stats import QUEUE_FULL, ExporterStats
from zerostate.units import NS_PER_S

MAX_QUEUE_BYTES: Final = 1 << 30
"""Maximum queue size on disk, unless ``sizer: bytes`` sets a different limit."""

MAX_MERGED_BYTES: Final = 1_000_000
"""Queued requests are merged up to this size, which all known receivers accept."""

REJECTED: Final = "rejected"
"""Drop reason for spans that the destination permanently rejected."""

NOT_REACHED: Final = "not_reached"
"""Drop reason for spans whose retries were exhausted."""

MAX_CACHED_REQUESTS: Final = 10_000
"""Maximum number of queued requests whose metadata is cached in memory."""

_MIN_SPLIT_BYTES: Final = 16_384
"""Smaller requests are not split, so a destination that rejects everything gets few."""

_ERROR_BACKOFF_S: Final = 60.0

_MAX_PROBLEM_CHARS: Final = 500
"""Length at which a destination's error is cut in the server log."""

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _PendingWrite:
    span_count: int
    body: bytes
    is_written: bool = False


@final
class _Outcomes:
    """Counts the responses of a destination, and logs the changes of its state."""

    def __init__(self, account: ExporterStats) -> None:
        self._account = account
        self._items = ITEM_NAMES[account.signal]
        self._problem = ""

    def succeeded(self, count: int, rejected: int, reason: str) -> None:
        """Record a full or partial success of a request with `count` items."""
        rejected = min(max(rejected, 0), count)
        self._account.sent += count - rejected
        if rejected:
            self._account.count_lost(REJECTED, rejected)
            self.report(
                f"the destination rejects {self._items}: {reason or 'no reason given'}"
            )
        else:
            self.report(reason and f"the destination warns: {reason}")

    def failed(self, drop_reason: str, items: Batch | None, error: Exception) -> None:
        if items is not None:
            self._account.lose(drop_reason, items)
        self.report(str(error), f"; dropping {self._items}")

    def split_or_drop(self, items: Batch | None, error: PermanentError) -> list[Batch]:
        """Return the halves of rejected `items` if they were too large, or else drop them."""
        is_split = isinstance(error, TooLargeError)
        if (
            is_split
            and items
            and len(items) > 1
            and len(items.encode()) > _MIN_SPLIT_BYTES
        ):
            return [items[: len(items) // 2], items[len(items) // 2 :]]
        self.failed(REJECTED, items, error)
        return []

    def report(self, problem: str, action: str = "") -> None:
        """Log `problem` unless it is the previous one. An empty string means healthy."""
        problem = escape(problem[:_MAX_PROBLEM_CHARS]) + action
        if problem != self._problem:
            _log.warning("exporter %s: %s", self._account.id, problem or "recovered")
            self._problem = problem


@final
class QueuedExporter:
    """Exporter that acknowledges batches once they are on disk and sends them in the background.

    Delivery is at least once: queued requests survive a crash, and a crash during a
    send can cause a duplicate. Metrics are sent in order, one request at a time, because
    Prometheus rejects a sample that is older than the newest of its series.
    """

    def __init__(
        self,
        sender: Sender,
        queue: QueueSettings,
        retry: RetrySettings,
        account: ExporterStats,
        path: Path,
        *,
        max_cached: int = MAX_CACHED_REQUESTS,
    ) -> None:
        """Open the queue at `path` and resume any requests left in it.

        Raises:
            StoreError: The queue file cannot be opened.
        """
        self._sender = sender
        self._settings = queue
        self._retry = retry
        self._account = account
        self._file = QueueFile(path)
        count, sums = self._file.totals()
        self._queue_bytes = sums.size_bytes
        account.queued = sums.span_count
        account.queue_size = {"requests": count, "items": sums.span_count}.get(
            queue.sizer, sums.size_bytes
        )
        account.queue_capacity = queue.queue_size
        self._waiting: deque[QueuedRequest] = deque()
        self._max_cached = max_cached
        self._last_cached_id = 0
        self._newest_id = sums.id
        self._pending_writes: list[_PendingWrite] = []
        self._write_lock = asyncio.Lock()
        self._dequeue_lock = asyncio.Lock()
        self._changed = asyncio.Event()
        self._outcomes = _Outcomes(account)
        self._is_full = False
        self._deliveries = DeliveryTracker()

    async def consume(self, spans: Batch) -> None:
        with self._deliveries.track(spans.encode()) as delivered:
            for index, part in enumerate(_split(spans, self._settings.batch)):
                if index not in delivered:
                    await self._enqueue(part)
                    delivered.add(index)

    async def _enqueue(self, spans: Batch) -> None:
        pending = _PendingWrite(len(spans), spans.encode())
        size = QueuedRequest(0, pending.span_count, len(pending.body))
        while self._settings.block_on_overflow and not self._has_capacity(size):
            await self._wait_for_change()
        if not self._has_capacity(size):
            self._drop(spans)
            return
        self._reserve(size)
        try:
            await self._persist(pending)
        except BaseException:
            self._release(size)
            self._account.refused += pending.span_count
            raise

    async def run(self) -> None:
        is_ordered = self._account.signal == "metrics"
        try:
            async with asyncio.TaskGroup() as tasks:
                for _ in range(1 if is_ordered else self._settings.num_consumers):
                    tasks.create_task(self._send_loop())
        finally:
            await self._sender.aclose()
            self._file.close()

    def _size(self, request: QueuedRequest) -> int:
        return size_by(self._settings.sizer, request)

    def _has_capacity(self, request: QueuedRequest) -> bool:
        size = self._account.queue_size + self._size(request)
        return size <= self._settings.queue_size and (
            self._settings.sizer == "bytes"
            or self._queue_bytes + request.size_bytes <= MAX_QUEUE_BYTES
        )

    def _reserve(self, request: QueuedRequest) -> None:
        self._account.queue_size += self._size(request)
        self._queue_bytes += request.size_bytes

    def _release(self, request: QueuedRequest) -> None:
        self._account.queue_size -= self._size(request)
        self._queue_bytes -= request.size_bytes
        self._is_full = self._is_full and self._queue_bytes > 0
        self._changed.set()

    def _drop(self, spans: Batch) -> None:
        self._account.lose(QUEUE_FULL, spans)
        if not self._is_full:
            _log.warning(
                "exporter %s: sending queue is full; dropping %s until it drains",
                self._account.id,
                ITEM_NAMES[spans.signal],
            )
        self._is_full = True

    async def _wait_for_change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    async def _persist(self, pending: _PendingWrite) -> None:
        """Write a request to disk, in a group commit with concurrent requests."""
        self._pending_writes.append(pending)
        async with self._write_lock:
            if pending in self._pending_writes:
                group, self._pending_writes = self._pending_writes, []
                rows = [(entry.span_count, entry.body) for entry in group]
                try:
                    added = await asyncio.to_thread(self._file.add, rows)
                except StoreError as error:
                    raise StoreUnavailableError(str(error)) from error
                for entry, queued in zip(group, added, strict=True):
                    entry.is_written = True
                    self._on_persisted(queued)
        if not pending.is_written:
            raise StoreUnavailableError("cannot write the exporter's sending queue")

    def _on_persisted(self, request: QueuedRequest) -> None:
        self._account.queued += request.span_count
        if (
            self._last_cached_id == self._newest_id
            and len(self._waiting) < self._max_cached
        ):
            self._waiting.append(request)
            self._last_cached_id = request.id
        self._newest_id = request.id
        self._changed.set()

    async def _send_loop(self) -> None:
        while True:
            requests = await self._dequeue()
            try:
                await self._deliver(requests)
            except Exception:  # noqa: BLE001  # the send loop must survive unexpected errors
                _log.exception("exporter %s: cannot send", self._account.id)
                await asyncio.sleep(_ERROR_BACKOFF_S)
                self._waiting.extendleft(reversed(requests))

    async def _dequeue(self) -> list[QueuedRequest]:
        """Wait for queued requests and return the next group to merge and send."""
        async with self._dequeue_lock:
            while not self._waiting:
                if self._last_cached_id == self._newest_id:
                    await self._wait_for_change()
                else:
                    await self._refill_cache()
            batch = self._settings.batch
            if batch:
                with suppress(TimeoutError):
                    async with asyncio.timeout(batch.flush_timeout / NS_PER_S):
                        while self._waiting_size(batch) < batch.min_size:
                            await self._wait_for_change()
            sizer, max_size = ("bytes", MAX_MERGED_BYTES)
            if batch and batch.max_size:
                sizer, max_size = batch.sizer, batch.max_size
            group = [self._waiting.popleft()]
            size = size_by(sizer, group[0])
            while self._waiting:
                size += size_by(sizer, self._waiting[0])
                if size > max_size:
                    break
                group.append(self._waiting.popleft())
            return group

    async def _refill_cache(self) -> None:
        window = self._last_cached_id, self._max_cached
        requests = await asyncio.to_thread(self._file.waiting, *window)
        self._waiting.extend(requests)
        self._last_cached_id = requests[-1].id if requests else self._newest_id

    def _waiting_size(self, batch: BatchSettings) -> int:
        return sum(size_by(batch.sizer, request) for request in self._waiting)

    async def _deliver(self, requests: list[QueuedRequest]) -> None:
        """Send `requests` as one. After an error, the list has those that are still queued."""
        bodies = await asyncio.to_thread(self._file.bodies, requests)
        # Concatenated protobuf requests form one valid request.
        request = b"".join(bodies)
        span_count = sum(queued.span_count for queued in requests)
        try:
            rejected, reason = await self._send(request)
        except PermanentError as error:
            if len(requests) > 1:
                # Retry individually, because only some of them may be invalid.
                while requests:
                    await self._deliver(requests[:1])
                    del requests[0]
                return
            items, _ = decode_batch(request, self._account.signal)
            parts = self._outcomes.split_or_drop(items, error)
            try:
                await _send_parts(parts, self._send, self._outcomes)
            except RetryableError as outage:
                for part in parts:
                    self._outcomes.failed(NOT_REACHED, part, outage)
        except RetryableError as error:
            items, _ = decode_batch(request, self._account.signal)
            self._outcomes.failed(NOT_REACHED, items, error)
        else:
            self._outcomes.succeeded(span_count, rejected, reason)
        self._account.queued -= span_count
        try:
            await asyncio.to_thread(self._file.remove, requests)
        except StoreError as error:
            _log.warning("exporter %s: %s", self._account.id, error)
        for queued in requests:
            self._release(queued)

    async def _send(self, request: bytes) -> tuple[int, str]:
        """Like `Sender.send`, with retries and backoff."""
        loop = asyncio.get_running_loop()
        started_s = loop.time()
        max_elapsed_s = self._retry.max_elapsed_time / NS_PER_S
        backoff = self._retry.backoff()
        while True:
            try:
                return await self._sender.send(request)
            except RetryableError as error:
                delay_s = max(backoff.next_s(), error.after_s)
                elapsed_s = loop.time() - started_s + delay_s
                if not self._retry.enabled or 0 < max_elapsed_s < elapsed_s:
                    raise
                self._outcomes.report(str(error), "; retrying")
                await asyncio.sleep(delay_s)


@final
class DirectExporter:
    """Exporter without a queue, which sends synchronously while the client waits."""

    def __init__(self, sender: Sender, account: ExporterStats) -> None:
        self._sender = sender
        self._account = account
        self._outcomes = _Outcomes(account)

    async def consume(self, spans: Batch) -> None:
        parts = [spans]
        try:
            await _send_parts(parts, self._sender.send, self._outcomes)
        except RetryableError as error:
            self._account.refused += sum(map(len, parts))
            self._outcomes.report(str(error), "; the client must retry")
            raise StoreUnavailableError(str(error)) from error

    async def run(self) -> None:
        try:
            await asyncio.Event().wait()
        finally:
            await self._sender.aclose()


async def _send_parts(
    parts: list[Batch],
    send: Callable[[bytes], Awaitable[tuple[int, str]]],
    outcomes: _Outcomes,
) -> None:
    """Send `parts` in order. After a `RetryableError`, the list has the unsent ones."""
    while parts:
        try:
            outcomes.succeeded(len(parts[0]), *await send(parts[0].encode()))
            del parts[0]
        except PermanentError as error:
            parts[:1] = outcomes.split_or_drop(parts[0], error)


def size_by(sizer: str, request: QueuedRequest) -> int:
    match sizer:
        case "bytes":
            return request.size_bytes
        case "items":
            return request.span_count
        case _:
            return 1


def _split(spans: Batch, batch: BatchSettings | None) -> Iterator[Batch]:
    max_size = batch.max_size if batch else 0
    size = len(spans) if batch and batch.sizer == "items" else len(spans.encode())
    if not max_size or size <= max_size or len(spans) == 1:
        yield spans
        return
    middle = len(spans) // 2
    yield from _split(spans[:middle], batch)
    yield from _split(spans[middle:], batch)
