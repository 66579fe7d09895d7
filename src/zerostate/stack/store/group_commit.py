"""Requests that are stored together, because storing a few costs as much as one."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace
from functools import partial
from typing import Final, TypeAlias, TypeVar, final

from zerostate.errors import OtlpDecodeError, StoreError, StoreUnavailableError
from zerostate.stack.store.failure_log import Trouble
from zerostate.stack.store.records import Accepted
from zerostate.stack.store.request_dedup import KnownRequests

MAX_WAITING_BYTES: Final = 64 * 1024 * 1024
"""Bytes of requests that wait to be stored before more are refused."""

Outcome: TypeAlias = Accepted | OtlpDecodeError | StoreError
"""What became of one request."""

_Result = TypeVar("_Result")

_log: Final = logging.getLogger(__name__)


@dataclass(slots=True)
class _Waiting:
    body: bytes
    done: asyncio.Future[Accepted]


@final
class GroupedWrites:
    """Gives what came while others were being stored to `store` in one go.

    For one event loop.
    """

    def __init__(
        self,
        store: Callable[[list[bytes]], Sequence[Outcome]],
        *,
        group_bytes: int,
        at_once: int,
        known: KnownRequests | None = None,
        gathering_s: float = 0.0,
    ) -> None:
        """Begin.

        Args:
            store: Stores request bodies and says what became of each; runs on a thread.
                A `StoreError` that it raises is the outcome of all.
            group_bytes: The most that it is given, unless a single body is longer.
            at_once: How many groups are stored at the same time.
            known: What was stored before.
            gathering_s: How long to wait for more requests while several come at a time, in
                seconds: the more there are, the less each costs.
        """
        self.failed = 0
        """Groups that could not be stored."""

        self.repeated = 0
        """Requests that came again, and were not stored again."""

        self._store = store
        self._group_bytes = group_bytes
        self._gathering_s = gathering_s
        self._at_once = at_once
        self._threads = ThreadPoolExecutor(
            at_once, thread_name_prefix="zerostate-write"
        )
        self._known = known or KnownRequests()
        self._under_way: dict[int, asyncio.Future[Accepted]] = {}
        """What becomes of requests, by the hash of their bodies."""

        self._waiting: list[_Waiting] = []
        self._waiting_bytes = 0
        self._flushing = 0
        self._flushers: set[asyncio.Task[None]] = set()
        self._trouble = Trouble("storing requests")
        self._is_closed = False

    async def write(self, body: bytes) -> Accepted:
        """Return once `body` is stored, which one that came a short time ago is already.

        Raises:
            OtlpDecodeError: It is no request.
            StoreUnavailableError: It cannot be stored now, or too much waits.
        """
        if self._is_closed:
            raise StoreUnavailableError("the store is closed")
        if accepted := self._known.find(body):
            self.repeated += 1
            return replace(accepted, is_repeated=True)
        if same := self._under_way.get(hash(body)):
            self.repeated += 1
            return replace(await asyncio.shield(same), is_repeated=True)
        if self._waiting_bytes + len(body) > MAX_WAITING_BYTES:
            raise StoreUnavailableError("the store does not keep up; try again later")
        waiting = _Waiting(body, asyncio.get_running_loop().create_future())
        self._waiting.append(waiting)
        self._under_way[hash(body)] = waiting.done
        self._waiting_bytes += len(body)
        if self._flushing < self._at_once:
            self._flushing += 1
            flusher = asyncio.create_task(self._flush())
            self._flushers.add(flusher)
            flusher.add_done_callback(self._flushers.discard)
        # Whoever sent the same may go on waiting when this caller no longer does.
        return await asyncio.shield(waiting.done)

    async def run(self, work: Callable[[], _Result]) -> _Result:
        """Return what `work` returns, run as if it were a group to store."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, work)

    async def aclose(self) -> None:
        """Finish what waits, and refuse more. May be called again."""
        self._is_closed = True
        await asyncio.gather(*self._flushers)
        await asyncio.to_thread(self._threads.shutdown)

    async def _flush(self) -> None:
        is_busy = False
        while self._waiting:
            if is_busy and self._waiting_bytes < self._group_bytes:
                await asyncio.sleep(self._gathering_s)
            group = self._next_group()
            is_busy = len(group) > 1 and self._gathering_s > 0
            outcomes = await self._outcomes([one.body for one in group])
            for one, outcome in zip(group, outcomes, strict=True):
                self._waiting_bytes -= len(one.body)
                del self._under_way[hash(one.body)]
                if isinstance(outcome, Accepted):
                    self._known.add(one.body, outcome)
                    one.done.set_result(outcome)
                else:
                    one.done.set_exception(outcome)
                    # Read once, or asyncio complains when no caller waits any more.
                    one.done.exception()
        # Not by the number of tasks: who was answered may write before this one is done.
        self._flushing -= 1

    async def _outcomes(self, bodies: list[bytes]) -> Sequence[Outcome]:
        error: StoreError
        try:
            outcomes = await self.run(partial(self._store, bodies))
        except StoreError as refused:
            error = refused
        except Exception as bug:  # noqa: BLE001 - a task's top: who waits must hear of it
            _log.exception("cannot store")
            error = StoreUnavailableError(f"cannot store: {bug!r}")
        else:
            self._trouble.over()
            return outcomes
        self._trouble.met(error)
        self.failed += 1
        return [error] * len(bodies)

    def _next_group(self) -> list[_Waiting]:
        size = count = 0
        for one in self._waiting:
            size += len(one.body)
            if size > self._group_bytes and count:
                break
            count += 1
        group, self._waiting = self._waiting[:count], self._waiting[count:]
        return group
