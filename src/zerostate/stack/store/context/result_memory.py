"""The reservations of memory for the spans and log records that queries load as Python objects."""

import asyncio
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from threading import Lock
from typing import Final, final

from zerostate.errors import StoreUnavailableError
from zerostate.stack.server.memory_budget import MEMORY, Pool

MAX_RESULT_BYTES: Final = 128 * 10**6
"""Limit per request: about 64,000 spans with 25 attributes, or 145,000 with none."""

_HEADROOM_BYTES: Final = 32 * 10**6
"""A pool exceeds the limit of a request by this much, so that one query cannot lock out others."""

_CLAMP_RATIO: Final = 0.8
"""Share of the limit that clamped reservations fill; the rest is for further queries."""

_POLL_INTERVAL_S: Final = 0.05


class TooManySpansError(StoreUnavailableError):
    """The query covers too many spans to run in reasonable time and memory."""


class ResultTooLargeError(TooManySpansError):
    """The results of one request exceed `MAX_RESULT_BYTES`."""


class MemoryContendedError(StoreUnavailableError):
    """Other requests hold the memory for results."""


@final
class ResultMemory:
    """The reservations of the requests that share a pool. Thread-safe."""

    def __init__(
        self, request_bytes: int | None = None, pool: Pool | None = None
    ) -> None:
        if request_bytes is None:
            request_bytes = MEMORY.for_results(MAX_RESULT_BYTES)
        self.request_bytes: Final = request_bytes
        self.pool: Final = pool or Pool(request_bytes + _HEADROOM_BYTES)
        self.lock: Final = Lock()
        self.retry_lock: Final = asyncio.Lock()

    @contextmanager
    def request(self) -> Iterator[None]:
        """Charge `reserve` calls in this context to a new request, until the block ends."""
        reservation = _Reservation(self)
        token = _current.set(reservation)
        try:
            yield
        finally:
            _current.reset(token)
            reservation.close()


@final
class _Reservation:
    def __init__(self, memory: ResultMemory) -> None:
        self.memory = memory
        self.limit_bytes = memory.request_bytes
        self.held_bytes = 0
        self.is_admitted = False
        self._is_closed = False
        self._charged_bytes = 0
        """Exceeds `held_bytes` while workers may still use what has been released."""
        self._workers = 0

    def add(self, delta_bytes: int) -> None:
        memory = self.memory
        with memory.lock:
            # A worker thread may outlive its cancelled request.
            if self._is_closed:
                raise StoreUnavailableError("the query was cancelled")
            if self.held_bytes + delta_bytes > self.limit_bytes:
                raise ResultTooLargeError(
                    f"the result exceeds the memory limit of {memory.request_bytes // 10**6} "
                    "MB; lower the limit of the search, or page through /api/zs/spans"
                )
            missing_bytes = max(0, self.held_bytes + delta_bytes - self._charged_bytes)
            if not memory.pool.change(missing_bytes):
                raise MemoryContendedError(
                    "other requests are using the memory for results; try again later"
                )
            self.held_bytes += delta_bytes
            self._charged_bytes += missing_bytes

    def can_reserve_limit(self) -> bool:
        return (
            self.memory.pool.free_bytes + self._charged_bytes
            >= self.memory.request_bytes
        )

    def shrink(self, held_bytes: int) -> None:
        with self.memory.lock:
            self.held_bytes = min(self.held_bytes, held_bytes)
            self._release()

    def add_workers(self, count: int) -> None:
        with self.memory.lock:
            self._workers += count
            self._release()

    def _release(self) -> None:
        if not self._workers:
            self.memory.pool.change(self.held_bytes - self._charged_bytes)
            self._charged_bytes = self.held_bytes

    def close(self) -> None:
        self._is_closed = True
        self.shrink(0)


_current: Final[ContextVar[_Reservation | None]] = ContextVar("results", default=None)


def reserve(size_bytes: int, *, clamp: bool = False) -> None:
    """Charge memory to the current request. Outside of a request, there is no limit.

    With `clamp`, the charge stops short of the request's limit. Use it for results that
    have their own limit, so that large ones are not loaded concurrently.

    Raises:
        ResultTooLargeError: The request exceeds its limit.
        MemoryContendedError: Other requests hold the memory.
    """
    if reservation := _current.get():
        if clamp:
            most_bytes = int(reservation.memory.request_bytes * _CLAMP_RATIO)
            size_bytes = min(size_bytes, max(0, most_bytes - reservation.held_bytes))
        reservation.add(size_bytes)


def reserved_bytes() -> int:
    """Return the memory that is charged to the current request."""
    reservation = _current.get()
    return reservation.held_bytes if reservation else 0


def retain() -> Callable[[object], None]:
    """Keep the current request's memory from other requests until the result is called.

    The result is a callback for the future of a worker thread, which may outlive the request.
    """
    if (reservation := _current.get()) is None:
        return lambda _future: None
    reservation.add_workers(1)
    return lambda _future: reservation.add_workers(-1)


def admit() -> None:
    """Record that a query of the current request has started."""
    if reservation := _current.get():
        reservation.is_admitted = True


def is_admitted() -> bool:
    reservation = _current.get()
    return reservation is not None and reservation.is_admitted


@asynccontextmanager
async def retry_turn(timeout_s: float) -> AsyncIterator[None]:
    """Wait until the current request can reserve its entire limit; one request at a time.

    The block is also entered after `timeout_s`, so that it fails or succeeds on its own.
    """
    async with AsyncExitStack() as turn:
        if reservation := _current.get():
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s):
                    await turn.enter_async_context(reservation.memory.retry_lock)
                    while not reservation.can_reserve_limit():  # noqa: ASYNC110  # worker threads release memory too
                        await asyncio.sleep(_POLL_INTERVAL_S)
        yield


def max_reservations(size_bytes: int) -> int | None:
    """Return how often `size_bytes` fits in the limit of a request, or None without a limit."""
    reservation = _current.get()
    if reservation is None:
        return None
    return max(1, reservation.limit_bytes // size_bytes)


@contextmanager
def limited(limit_bytes: int) -> Iterator[None]:
    """Lower the limit of the request in the block, for a result that has a fallback.

    Outside of a request, as in background work, the block is a request of its own.
    """
    if (reservation := _current.get()) is None:
        with ResultMemory().request(), limited(limit_bytes):
            yield
        return
    before_bytes = reservation.limit_bytes
    reservation.limit_bytes = min(limit_bytes, before_bytes)
    try:
        yield
    finally:
        reservation.limit_bytes = before_bytes


@contextmanager
def attempt(*, keep: bool = True) -> Iterator[None]:
    """Release the block's reservations if it raises or, without `keep`, when it ends."""
    reservation = _current.get()
    before_bytes = reservation.held_bytes if reservation else 0
    is_kept = False
    try:
        yield
        is_kept = keep
    finally:
        if reservation and not is_kept:
            reservation.shrink(before_bytes)
