"""A fixed-size pool of worker processes."""

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from types import TracebackType
from typing import Final, Self, final

import trio

from zerostate.clock import Clock
from zerostate.errors import WorkerLostError
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.fork_server import ForkServer
from zerostate.execution.worker_process import WorkerProcess

_log: Final = logging.getLogger(__name__)


@final
class WorkerPool:
    """Leases workers to tasks and replaces lost ones. Call `start` first and `aclose` last.

    The pool does not limit the number of waiters; the caller does.

    Args:
        role: ``run`` or ``compile``; see `zerostate.execution.worker`.
    """

    def __init__(
        self,
        config: ExecutionConfig,
        fork_server: ForkServer,
        *,
        role: str,
        size: int,
    ) -> None:
        self._config = config
        self._fork_server = fork_server
        self._role = role
        self._size = size
        self._idle_send, self._idle_receive = trio.open_memory_channel[
            WorkerProcess | None
        ](size)
        self._workers: set[WorkerProcess] = set()
        self._is_closed = False
        self.replaced: int = 0

    async def start(self) -> None:
        """Start all workers without waiting for readiness; see `wait_ready`."""
        for _ in range(self._size):
            self._idle_send.send_nowait(await self._start_worker())

    async def wait_ready(self) -> None:
        """Wait until all workers are ready.

        Raises:
            WorkerLostError: A worker failed to start. Call `aclose` to stop the others.
        """
        if len(self._workers) < self._size:
            raise WorkerLostError("cannot start a worker process")
        for worker in tuple(self._workers):
            await worker.wait_ready(self._config.start_timeout_s)

    @property
    def unfiltered(self) -> str:
        """Why the seccomp filter is inactive in any worker; empty if it is active in all."""
        return next(
            (worker.unfiltered for worker in self._workers if worker.unfiltered), ""
        )

    def may_have_loaded(self, key: str) -> bool:
        """Return whether any worker loaded the module `key` recently."""
        return any(worker.has_loaded(key) for worker in self._workers)

    @asynccontextmanager
    async def worker(self) -> AsyncIterator[WorkerProcess]:
        """Wait for a free worker and lease it.

        A worker that is not idle when it is released is killed and replaced.

        Raises:
            WorkerLostError: No worker could be started, or the pool is closed.
        """
        worker = await self._idle_receive.receive()
        try:
            worker = await self._ensure_ready(worker)
            yield worker
        finally:
            if worker is None or not worker.is_idle:
                worker = await self._replace(worker)
            self._idle_send.send_nowait(worker)

    async def aclose(self) -> None:
        """Kill all workers and stop replacing them.

        Running and waiting tasks fail with `WorkerLostError`. Shielded from
        cancellation, for at most `REAP_TIMEOUT_S` per worker.
        """
        self._is_closed = True
        while self._workers:
            await self._workers.pop().kill()

    async def _ensure_ready(self, worker: WorkerProcess | None) -> WorkerProcess:
        """Return `worker` once it is ready, or a replacement if it died while idle."""
        if worker is None or not worker.is_running:
            worker = await self._replace(worker)
        if worker is None:
            raise WorkerLostError(
                "the worker pool is closed"
                if self._is_closed
                else "cannot start a worker process"
            )
        await worker.wait_ready(self._config.start_timeout_s)
        return worker

    async def _replace(self, worker: WorkerProcess | None) -> WorkerProcess | None:
        if worker is not None:
            await worker.kill()
            self._workers.discard(worker)
        # The pool may have been closed during the await above.
        if self._is_closed:
            return None
        if worker is not None:
            self.replaced += 1
        return await self._start_worker()

    async def _start_worker(self) -> WorkerProcess | None:
        # Shielded, because the next task needs this worker.
        with trio.CancelScope(shield=True):
            try:
                with trio.fail_after(self._config.start_timeout_s):
                    worker = await WorkerProcess.start(self._fork_server, self._role)
            except (OSError, trio.TooSlowError):
                _log.warning("cannot start a worker process", exc_info=True)
                return None
            if self._is_closed:
                await worker.kill()
                return None
            self._workers.add(worker)
            return worker


@final
class WorkerLease:
    """Acquires a worker on demand and releases it on exit; times accumulate across workers."""

    def __init__(self, pool: WorkerPool, clock: Clock) -> None:
        self._pool = pool
        self._clock = clock
        self._exit_stack = AsyncExitStack()
        self._worker: WorkerProcess | None = None
        self._cpu_started_ns = 0
        self._cpu_before_ns = 0
        self.waited_ns: int = 0

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.release()

    @property
    def worker(self) -> WorkerProcess:
        """The currently leased worker; raises `RuntimeError` if there is none."""
        if self._worker is None:
            raise RuntimeError("no worker is leased")
        return self._worker

    @property
    def is_leased(self) -> bool:
        """Whether a worker is leased, even if it has died."""
        return self._worker is not None

    @property
    def cpu_time_ns(self) -> int:
        """CPU time used by the leased workers, up to their last reply."""
        return self._cpu_before_ns + self._cpu_now_ns()

    def may_have_loaded(self, key: str) -> bool:
        """Return whether any worker in the pool may have the module `key` loaded."""
        return self._pool.may_have_loaded(key)

    async def acquire(self) -> None:
        """Wait for a worker, unless one is already leased.

        Raises:
            WorkerLostError: No worker could be started, or the pool is closed.
        """
        if self._worker is not None:
            return
        started_ns = self._clock.monotonic_ns()
        try:
            worker = await self._exit_stack.enter_async_context(self._pool.worker())
        finally:
            self.waited_ns += self._clock.monotonic_ns() - started_ns
        self._worker, self._cpu_started_ns = worker, worker.cpu_time_ns

    async def release(self) -> None:
        """Release the worker, if any. A busy one is replaced, even on cancellation."""
        self._cpu_before_ns += self._cpu_now_ns()
        self._worker = None
        await self._exit_stack.aclose()

    def _cpu_now_ns(self) -> int:
        if self._worker is None:
            return 0
        return max(0, self._worker.cpu_time_ns - self._cpu_started_ns)
