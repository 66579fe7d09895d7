"""An exporter that sends in the background what it has put on disk."""

import asyncio
import logging
from collections import deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreError, StoreUnavailableError
from zerostate.stack.pipelines.exporters.queue_file import QueueFile, Waiting
from zerostate.stack.pipelines.exporters.sending import (
    BatchSettings,
    QueueSettings,
    RejectedError,
    RetrySettings,
    Sender,
    TryAgainError,
)
from zerostate.stack.pipelines.log_batch import ITEM_NAMES, Batch, decode_batch
from zerostate.stack.pipelines.partial_delivery import PartlyTaken
from zerostate.stack.pipelines.stats import QUEUE_FULL, ExporterAccount
from zerostate.units import NS_PER_S

MAX_QUEUE_BYTES: Final = 1 << 30
"""The most that waits on disk, unless ``sizer: bytes`` sets another limit."""

MAX_JOINED_BYTES: Final = 1_000_000
"""Requests that wait are sent together up to this size, which all known receivers take."""

REJECTED: Final = "rejected"
"""Why spans are lost that the destination does not want."""

NOT_REACHED: Final = "not_reached"
"""Why spans are lost that could not be sent for as long as the settings allow."""

MAX_KNOWN: Final = 10_000
"""Requests of which memory has the sizes; the file has those of the others."""

_AFTER_A_BUG_S: Final = 60.0

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True, eq=False)
class _New:
    """A request on its way to the disk."""

    span_count: int
    body: bytes
    is_kept: bool = False


@final
class QueuedExporter:
    """Takes spans at once, and sends them for as long as it takes.

    What it has taken survives the death of the process. If that comes at the wrong moment,
    the destination gets a request a second time.
    """

    def __init__(
        self,
        sender: Sender,
        queue: QueueSettings,
        retry: RetrySettings,
        account: ExporterAccount,
        path: Path,
        *,
        most_known: int = MAX_KNOWN,
    ) -> None:
        """Send by `sender` what waits in the file at `path`.

        Raises:
            StoreError: The file cannot be used.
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
        self._waiting: deque[Waiting] = deque()
        self._most_known = most_known
        self._last_known = 0
        self._newest = sums.id
        self._new: list[_New] = []
        self._writing = asyncio.Lock()
        self._taking = asyncio.Lock()
        self._changed = asyncio.Event()
        self._problem = ""
        self._is_full = False
        self._partly_taken = PartlyTaken()

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        with self._partly_taken.taking(spans.encode()) as taken:
            for number, part in enumerate(_parts(spans, self._settings.batch)):
                if number not in taken:
                    await self._take(part)
                    taken.add(number)

    async def _take(self, spans: Batch) -> None:
        new = _New(len(spans), spans.encode())
        size = Waiting(0, new.span_count, len(new.body))
        while self._settings.block_on_overflow and not self._has_room(size):
            await self._change()
        if not self._has_room(size):
            self._drop(spans)
            return
        self._occupy(size)
        try:
            await self._keep(new)
        except BaseException:
            self._vacate(size)
            self._account.refused += new.span_count
            raise

    async def run(self) -> None:
        """See `Running.run`."""
        try:
            async with asyncio.TaskGroup() as tasks:
                for _ in range(self._settings.num_consumers):
                    tasks.create_task(self._send_for_ever())
        finally:
            await self._sender.aclose()
            self._file.close()

    def _size(self, request: Waiting) -> int:
        return size_by(self._settings.sizer, request)

    def _has_room(self, request: Waiting) -> bool:
        size = self._account.queue_size + self._size(request)
        return size <= self._settings.queue_size and (
            self._settings.sizer == "bytes"
            or self._queue_bytes + request.size_bytes <= MAX_QUEUE_BYTES
        )

    def _occupy(self, request: Waiting) -> None:
        self._account.queue_size += self._size(request)
        self._queue_bytes += request.size_bytes

    def _vacate(self, request: Waiting) -> None:
        self._account.queue_size -= self._size(request)
        self._queue_bytes -= request.size_bytes
        self._is_full = self._is_full and self._queue_bytes > 0
        self._changed.set()

    def _drop(self, spans: Batch) -> None:
        self._account.lose(QUEUE_FULL, spans)
        if not self._is_full:
            _log.warning(
                "exporter %s: its queue is full; %s are lost until there is room",
                self._account.id,
                ITEM_NAMES[spans.signal],
            )
        self._is_full = True

    async def _change(self) -> None:
        self._changed.clear()
        await self._changed.wait()

    async def _keep(self, new: _New) -> None:
        """Return once a request is on disk, together with those that came meanwhile."""
        self._new.append(new)
        async with self._writing:
            if new in self._new:
                group, self._new = self._new, []
                rows = [(one.span_count, one.body) for one in group]
                try:
                    added = await asyncio.to_thread(self._file.add, rows)
                except StoreError as error:
                    raise StoreUnavailableError(str(error)) from error
                for one, kept in zip(group, added, strict=True):
                    one.is_kept = True
                    self._enter(kept)
        if not new.is_kept:
            raise StoreUnavailableError("the exporter's queue cannot be written")

    def _enter(self, request: Waiting) -> None:
        self._account.queued += request.span_count
        if self._last_known == self._newest and len(self._waiting) < self._most_known:
            self._waiting.append(request)
            self._last_known = request.id
        self._newest = request.id
        self._changed.set()

    async def _send_for_ever(self) -> None:
        while True:
            requests = await self._next()
            try:
                await self._deliver(requests)
            except Exception:  # noqa: BLE001  # a task's top: the stack goes on
                _log.exception("exporter %s: cannot send", self._account.id)
                await asyncio.sleep(_AFTER_A_BUG_S)
                self._waiting.extendleft(reversed(requests))

    async def _next(self) -> list[Waiting]:
        """Return what is sent next, as one."""
        async with self._taking:
            while not self._waiting:
                if self._last_known == self._newest:
                    await self._change()
                else:
                    await self._learn()
            batch = self._settings.batch
            if batch:
                with suppress(TimeoutError):
                    async with asyncio.timeout(batch.flush_timeout / NS_PER_S):
                        while self._sum_waiting(batch) < batch.min_size:
                            await self._change()
            sizer, most = ("bytes", MAX_JOINED_BYTES)
            if batch and batch.max_size:
                sizer, most = batch.sizer, batch.max_size
            taken = [self._waiting.popleft()]
            size = size_by(sizer, taken[0])
            while self._waiting:
                size += size_by(sizer, self._waiting[0])
                if size > most:
                    break
                taken.append(self._waiting.popleft())
            return taken

    async def _learn(self) -> None:
        """Read of the next requests from the file."""
        known = self._last_known, self._most_known
        found = await asyncio.to_thread(self._file.waiting, *known)
        self._waiting.extend(found)
        self._last_known = found[-1].id if found else self._newest

    def _sum_waiting(self, batch: BatchSettings) -> int:
        return sum(size_by(batch.sizer, one) for one in self._waiting)

    async def _deliver(self, requests: Sequence[Waiting]) -> None:
        bodies = await asyncio.to_thread(self._file.bodies, requests)
        # Requests in protobuf, one after the other, are one request with all they have.
        request = b"".join(bodies)
        span_count = sum(one.span_count for one in requests)
        try:
            rejected = await self._send(request)
        except RejectedError as error:
            if len(requests) > 1:
                # Perhaps not all of them.
                for one in requests:
                    await self._deliver([one])
                return
            self._lose(REJECTED, request, str(error))
        except TryAgainError as error:
            self._lose(NOT_REACHED, request, str(error))
        else:
            self._account.sent += span_count - rejected
            if rejected:
                self._account.dropped[REJECTED] += rejected
            self._tell("")
        self._account.queued -= span_count
        try:
            await asyncio.to_thread(self._file.remove, requests)
        except StoreError as error:
            _log.warning("exporter %s: %s", self._account.id, error)
        for one in requests:
            self._vacate(one)

    async def _send(self, request: bytes) -> int:
        """Send a request as often as the settings say; see `Sender.send`."""
        clock = asyncio.get_running_loop()
        began_s = clock.time()
        most_s = self._retry.max_elapsed_time / NS_PER_S
        pauses_s = self._retry.pauses_s()
        while True:
            try:
                return await self._sender.send(request)
            except TryAgainError as error:
                pause_s = max(next(pauses_s), error.after_s)
                elapsed_s = clock.time() - began_s + pause_s
                if not self._retry.enabled or 0 < most_s < elapsed_s:
                    raise
                self._tell(f"{error}; trying again")
                await asyncio.sleep(pause_s)

    def _lose(self, reason: str, request: bytes, problem: str) -> None:
        spans, _ = decode_batch(request, self._account.signal)
        if spans is not None:
            self._account.lose(reason, spans)
        self._tell(f"{problem}; {ITEM_NAMES[self._account.signal]} are lost")

    def _tell(self, problem: str) -> None:
        """Log what is wrong when it begins, and when it is over."""
        if problem != self._problem:
            _log.warning("exporter %s: %s", self._account.id, problem or "works again")
            self._problem = problem


@final
class DirectExporter:
    """Sends what it is given while the sender waits."""

    def __init__(self, sender: Sender, account: ExporterAccount) -> None:
        """Send by `sender`."""
        self._sender = sender
        self._account = account

    async def consume(self, spans: Batch) -> None:
        """See `Consumer.consume`."""
        try:
            rejected = await self._sender.send(spans.encode())
        except TryAgainError as error:
            self._account.refused += len(spans)
            raise StoreUnavailableError(str(error)) from error
        except RejectedError as error:
            self._account.lose(REJECTED, spans)
            _log.warning(
                "exporter %s: %s; %s are lost",
                self._account.id,
                error,
                ITEM_NAMES[spans.signal],
            )
            return
        self._account.sent += len(spans) - rejected
        self._account.dropped[REJECTED] += rejected

    async def run(self) -> None:
        """See `Running.run`."""
        try:
            await asyncio.Event().wait()
        finally:
            await self._sender.aclose()


def size_by(sizer: str, request: Waiting) -> int:
    """Return the size of a request, as one of the settings named ``sizer`` measures it."""
    match sizer:
        case "bytes":
            return request.size_bytes
        case "items":
            return request.span_count
        case _:
            return 1


def _parts(spans: Batch, batch: BatchSettings | None) -> Iterator[Batch]:
    """Yield `spans` in parts that are short enough for the settings."""
    most = batch.max_size if batch else 0
    size = len(spans) if batch and batch.sizer == "items" else len(spans.encode())
    if not most or size <= most or len(spans) == 1:
        yield spans
        return
    middle = len(spans) // 2
    yield from _parts(spans[:middle], batch)
    yield from _parts(spans[middle:], batch)
