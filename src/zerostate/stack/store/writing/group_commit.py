"""Group commit: batching of concurrent export requests into a single write."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from queue import SimpleQueue
from threading import Thread
from typing import Final, TypeAlias, TypeVar, final

from zerostate.errors import OtlpDecodeError, StoreError, StoreUnavailableError
from zerostate.stack.store.model.records import Accepted
from zerostate.stack.store.writing.failure_log import FailureLog
from zerostate.stack.store.writing.request_dedup import RequestCache

MAX_QUEUED_BYTES: Final = 64 * 1024 * 1024
"""Maximum size of the write queue; further requests are rejected."""

Outcome: TypeAlias = Accepted | OtlpDecodeError | StoreError
"""The result of writing one request."""

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _PendingWrite:
    body: bytes
    waiters: list[asyncio.Future[Accepted]]
    """One future per caller, so that a cancelled caller does not affect the others."""


@final
class _Workers:
    """Threads that run jobs in order. An executor's futures cost as much as a small request."""

    def __init__(self, count: int) -> None:
        self._count = count
        self._jobs: SimpleQueue[Callable[[], None] | None] = SimpleQueue()
        self._threads: list[Thread] = []

    def submit(self, job: Callable[[], None]) -> None:
        """Queue `job`, which must not raise."""
        if not self._count:
            raise StoreUnavailableError("the store is closed")
        if len(self._threads) < self._count:
            thread = Thread(target=self._serve, name="zerostate-write", daemon=True)
            thread.start()
            self._threads.append(thread)
        self._jobs.put(job)

    def stop(self) -> list[Thread]:
        """Reject further jobs, and return the threads, which exit after the queued ones."""
        self._count = 0
        for _ in self._threads:
            self._jobs.put(None)
        return self._threads

    def _serve(self) -> None:
        while job := self._jobs.get():
            job()
            del job


@final
class GroupCommitQueue:
    """A write queue that batches the requests that arrive during the previous commit.

    Must be used from a single event loop. It is driven by callbacks, because each task or
    chained future would add a loop iteration during which the writer thread is idle.
    """

    def __init__(
        self,
        store: Callable[[list[bytes]], Sequence[Outcome]],
        *,
        group_bytes: int,
        concurrency: int,
        known: RequestCache | None = None,
        linger_s: float = 0.0,
        linger_bytes: int = MAX_QUEUED_BYTES,
    ) -> None:
        """Create an empty queue.

        Args:
            store: Writes a group of request bodies and returns their outcomes. Runs in
                a worker thread. If it raises `StoreError`, the whole group fails.
            group_bytes: Maximum size of a group, unless it consists of a single body.
            concurrency: Maximum number of concurrent commits.
            known: Recently stored requests, for deduplication.
            linger_s: Maximum wait for as many requests as were in flight at the end of
                the previous commit. Larger groups cost less per request, and a single
                client never waits.
            linger_bytes: Size of a group that is not worth delaying.
        """
        self.failed = 0
        """Number of groups that failed to commit."""

        self.repeated = 0
        """Number of duplicate requests that were acknowledged without being stored."""

        self._store = store
        self._group_bytes = group_bytes
        self._linger_s = linger_s
        self._linger_bytes = min(linger_bytes, group_bytes)
        self._expected_requests = 0
        self._linger: asyncio.TimerHandle | None = None
        self._concurrency = concurrency
        self._workers = _Workers(concurrency)
        self._known = known or RequestCache()
        self._in_flight: dict[int, _PendingWrite] = {}
        """Uncommitted requests, keyed by the hash of the body."""

        self._queue: list[_PendingWrite] = []
        self._queued_bytes = 0
        self._commits = 0
        self._is_flush_scheduled = False
        self._failures = FailureLog("storing requests")
        self._is_closed = False

    async def write(self, body: bytes) -> Accepted:
        """Store `body` and wait for the commit. A recent duplicate is not stored again.

        Raises:
            OtlpDecodeError: `body` is not a valid export request.
            StoreUnavailableError: The write failed, or the queue is full.
        """
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")
        if accepted := self._known.find(body):
            self.repeated += 1
            return replace(accepted, is_repeated=True)
        if original := self._in_flight.get(hash(body)):
            self.repeated += 1
            return replace(await _add_waiter(original), is_repeated=True)
        if self._queued_bytes + len(body) > MAX_QUEUED_BYTES:
            raise StoreUnavailableError("the store's write queue is full; retry later")
        request = self._in_flight[hash(body)] = _PendingWrite(body, [])
        self._queue.append(request)
        self._queued_bytes += len(body)
        is_lingering = self._linger and not self._is_group_complete()
        if self._commits < self._concurrency and not (
            self._is_flush_scheduled or is_lingering
        ):
            # Not immediately, so that the requests of one loop iteration form a group.
            self._is_flush_scheduled = True
            asyncio.get_running_loop().call_soon(self._flush)
        return await _add_waiter(request)

    async def run(self, work: Callable[[], _Result]) -> _Result:
        """Run `work` on the writer thread pool and return its result."""
        result: Future[_Result] = Future()

        def job() -> None:
            if result.set_running_or_notify_cancel():
                try:
                    result.set_result(work())
                except BaseException as error:  # noqa: BLE001 - propagated to the caller
                    result.set_exception(error)

        self._workers.submit(job)
        return await asyncio.wrap_future(result)

    async def aclose(self) -> None:
        """Flush the queue and reject further writes. Idempotent."""
        self._is_closed = True
        waiters = map(_add_waiter, self._in_flight.values())
        await asyncio.gather(*waiters, return_exceptions=True)
        for thread in self._workers.stop():
            await asyncio.to_thread(thread.join)

    def _flush(self, *, has_lingered: bool = False) -> None:
        """Start as many commits as possible, or the linger timer."""
        self._is_flush_scheduled = False
        loop = asyncio.get_running_loop()
        while self._queue and self._commits < self._concurrency:
            if self._linger_s and not (has_lingered or self._is_group_complete()):
                self._linger = self._linger or loop.call_later(
                    self._linger_s, partial(self._flush, has_lingered=True)
                )
                return
            if self._linger:
                self._linger.cancel()
                self._linger = None
            self._workers.submit(partial(self._commit, loop, self._next_group()))
            self._commits += 1

    def _is_group_complete(self) -> bool:
        return (
            len(self._queue) >= self._expected_requests
            or self._queued_bytes >= self._linger_bytes
        )

    def _commit(
        self, loop: asyncio.AbstractEventLoop, group: list[_PendingWrite]
    ) -> None:
        """Store `group` and report the result to `loop`. Runs in a worker thread."""
        result: Sequence[Outcome] | StoreError
        try:
            result = self._store([request.body for request in group])
        except StoreError as error:
            result = error
        except BaseException as bug:  # noqa: BLE001 - must be propagated to the callers
            _log.exception("unexpected error while storing requests")
            result = StoreUnavailableError(f"cannot store request: {bug!r}")
        # The loop may have been closed without `aclose`.
        with suppress(RuntimeError):
            loop.call_soon_threadsafe(self._finish, group, result)

    def _finish(
        self, group: list[_PendingWrite], result: Sequence[Outcome] | StoreError
    ) -> None:
        if isinstance(result, StoreError):
            self._failures.failed(result)
            self.failed += 1
            result = [result] * len(group)
        else:
            self._failures.recovered()
        self._commits -= 1
        self._expected_requests = len(self._in_flight)
        for request, outcome in zip(group, result, strict=True):
            self._queued_bytes -= len(request.body)
            del self._in_flight[hash(request.body)]
            if isinstance(outcome, Accepted):
                self._known.add(request.body, outcome)
            for waiter in request.waiters:
                if waiter.cancelled():
                    continue
                if isinstance(outcome, Accepted):
                    waiter.set_result(outcome)
                else:
                    # The traceback refers to the group, which would form a cycle.
                    waiter.set_exception(outcome.with_traceback(None))
        self._flush()

    def _next_group(self) -> list[_PendingWrite]:
        size = count = 0
        for request in self._queue:
            size += len(request.body)
            if size > self._group_bytes and count:
                break
            count += 1
        group, self._queue = self._queue[:count], self._queue[count:]
        return group


def _add_waiter(request: _PendingWrite) -> asyncio.Future[Accepted]:
    request.waiters.append(asyncio.get_running_loop().create_future())
    return request.waiters[-1]
