"""A fixed number of worker processes, replaced when they are lost, and lent to tasks."""

import logging
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from types import TracebackType
from typing import Final, Self, final

import trio

from zerostate.clock import Clock
from zerostate.errors import WorkerLostError
from zerostate.execution.config import ExecutionConfig
from zerostate.execution.fork_server import WorkerNursery
from zerostate.execution.worker_process import WorkerProcess

_log: Final = logging.getLogger(__name__)


@final
class WorkerPool:
    """Hands out workers, one to a task. `start` before use, `aclose` after.

    How many tasks wait for one is bounded by whoever lets them in.

    Args:
        config: For its waits and bounds.
        nursery: What forks them.
        role: What they do, ``run`` or ``compile``; see `zerostate.execution.worker`.
        size: How many there are.
    """

    def __init__(
        self, config: ExecutionConfig, nursery: WorkerNursery, *, role: str, size: int
    ) -> None:
        self._config = config
        self._nursery = nursery
        self._role = role
        self._size = size
        self._give_back, self._take = trio.open_memory_channel[WorkerProcess | None](
            size
        )
        self._workers: set[WorkerProcess] = set()
        self._is_closed = False
        self.replaced: int = 0
        """Workers that were lost or killed and replaced, since the start."""

    async def start(self) -> None:
        """Start all workers, without waiting until they can be used; see `wait_ready`."""
        for _ in range(self._size):
            self._give_back.send_nowait(await self._start_worker())

    async def wait_ready(self) -> None:
        """Wait until each worker that was started is ready.

        Raises:
            WorkerLostError: One did not start. `aclose` ends the others.
        """
        if len(self._workers) < self._size:
            raise WorkerLostError("no worker process could be started")
        for worker in tuple(self._workers):
            await worker.wait_ready(self._config.start_timeout_s)

    @property
    def unfiltered(self) -> str:
        """Why some worker's system calls are not filtered; empty if all are."""
        return next((one.unfiltered for one in self._workers if one.unfiltered), "")

    def may_have(self, key: str) -> bool:
        """Whether a worker was given the module `key` of late."""
        return any(one.has_loaded(key) for one in self._workers)

    @asynccontextmanager
    async def worker(self) -> AsyncIterator[WorkerProcess]:
        """Wait for a worker and lend it.

        A worker that does not come back idle is killed, and another one is started.

        Raises:
            WorkerLostError: No worker could be started, or the pool is closed.
        """
        lent = await self._take.receive()
        try:
            lent = await self._usable(lent)
            yield lent
        finally:
            if lent is None or not lent.is_idle:
                lent = await self._replace(lent)
            self._give_back.send_nowait(lent)

    async def aclose(self) -> None:
        """End every worker process; none is started any more.

        A task under way loses its worker, and whoever waits for one gets none.

        Cancellation: waits to the end all the same, within `REAP_TIMEOUT_S` a worker.
        """
        self._is_closed = True
        while self._workers:
            await self._workers.pop().kill()

    async def _usable(self, worker: WorkerProcess | None) -> WorkerProcess:
        """Return `worker`, or another one if it died while nobody used it."""
        if worker is None or not worker.is_running:
            worker = await self._replace(worker)
        if worker is None:
            raise WorkerLostError(
                "the workers have ended with their runner"
                if self._is_closed
                else "no worker process could be started"
            )
        await worker.wait_ready(self._config.start_timeout_s)
        return worker

    async def _replace(self, worker: WorkerProcess | None) -> WorkerProcess | None:
        if worker is not None:
            await worker.kill()
            self._workers.discard(worker)
        # Asked after the wait above, in which the pool may have been closed.
        if self._is_closed:
            return None
        if worker is not None:
            self.replaced += 1
        return await self._start_worker()

    async def _start_worker(self) -> WorkerProcess | None:
        # Also on cancellation: whoever comes next needs it.
        with trio.CancelScope(shield=True):
            try:
                with trio.fail_after(self._config.start_timeout_s):
                    worker = await WorkerProcess.start(self._nursery, self._role)
            except (OSError, trio.TooSlowError):
                _log.warning("no worker process could be started", exc_info=True)
                return None
            if self._is_closed:
                await worker.kill()
                return None
            self._workers.add(worker)
            return worker


@final
class WorkerLoan:
    """Takes a worker of a pool when it is wanted, and gives it back at the end.

    What it tells of time covers every worker that it ever had.

    Args:
        pool: Lends the workers.
        clock: For the time that is waited.
    """

    def __init__(self, pool: WorkerPool, clock: Clock) -> None:
        self._pool = pool
        self._clock = clock
        self._lending = AsyncExitStack()
        self._worker: WorkerProcess | None = None
        self._cpu_started_ns = 0
        self._cpu_before_ns = 0
        self.waited_ns: int = 0
        """What the waits for a worker took."""

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        await self.give_back()

    @property
    def worker(self) -> WorkerProcess:
        """The worker that is lent now.

        Raises:
            RuntimeError: There is none.
        """
        if self._worker is None:
            raise RuntimeError("no worker is lent")
        return self._worker

    @property
    def is_lent(self) -> bool:
        """Whether there is a worker, be it alive or lost."""
        return self._worker is not None

    @property
    def cpu_time_ns(self) -> int:
        """CPU time of the workers while they were lent, up to the last reply."""
        return self._cpu_before_ns + self._cpu_now_ns()

    def may_have(self, key: str) -> bool:
        """Whether the pool has a worker that may hold the module `key`."""
        return self._pool.may_have(key)

    async def take(self) -> None:
        """Wait for a worker, unless there is one already.

        Raises:
            WorkerLostError: No worker could be started, or the pool is closed.
        """
        if self._worker is not None:
            return
        started_ns = self._clock.monotonic_ns()
        try:
            worker = await self._lending.enter_async_context(self._pool.worker())
        finally:
            self.waited_ns += self._clock.monotonic_ns() - started_ns
        self._worker, self._cpu_started_ns = worker, worker.cpu_time_ns

    async def give_back(self) -> None:
        """Give the worker back, if there is one; `take` may get another one.

        Cancellation: one that is not idle is killed and replaced all the same.
        """
        self._cpu_before_ns += self._cpu_now_ns()
        self._worker = None
        await self._lending.aclose()

    def _cpu_now_ns(self) -> int:
        if self._worker is None:
            return 0
        return max(0, self._worker.cpu_time_ns - self._cpu_started_ns)
