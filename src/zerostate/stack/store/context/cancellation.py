"""Scheduling and cancellation of queries that run in worker threads."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from functools import partial
from itertools import count
from queue import PriorityQueue
from threading import local
from time import monotonic
from traceback import clear_frames
from typing import Any, Final, TypeAlias, TypeVar, final
from weakref import WeakKeyDictionary

from typing_extensions import override

from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.store.context.result_memory import (
    MemoryContendedError,
    admit,
    attempt,
    is_admitted,
    retain,
    retry_turn,
)

MAX_QUEUED_S: Final = 10.0
"""Maximum time that a new request waits for a thread, or any request for memory."""

_Result = TypeVar("_Result")

_Job: TypeAlias = tuple[bool, int, Future[Any], Callable[[], Any]]
"""Whether the request is new, a sequence number, the result and the function."""

_thread_state: Final = local()
_queues: Final[WeakKeyDictionary[Executor, PriorityQueue[_Job]]] = WeakKeyDictionary()
_sequence: Final = count()


class StoreOverloadedError(StoreUnavailableError):
    """Other work has kept the store from answering in time."""


SLOW_READ_ERRORS: Final = QueryDeadlineError, StoreOverloadedError
"""The failures of a read that a smaller or a later one may avoid."""


@final
class CancelToken:
    """A token that signals to a worker thread that its result is no longer needed.

    Attributes:
        on_cancel: Called on cancellation. The worker sets it to interrupt its query.
    """

    def __init__(self) -> None:
        self.is_cancelled = False
        self.on_cancel: Callable[[], None] = lambda: None

    def cancel(self) -> None:
        self.is_cancelled = True
        self.on_cancel()

    @contextmanager
    def activate(self) -> Iterator[None]:
        """Make this the current thread's token for the duration of the block."""
        _thread_state.token = self
        try:
            yield
        finally:
            del _thread_state.token


@final
class RetainingExecutor(ThreadPoolExecutor):
    """A loop's default executor, whose jobs `retain` the memory of their request.

    A thread cannot be stopped, so its work goes on after a timeout or a disconnect.
    """

    @override
    def submit(
        self, function: Callable[..., _Result], /, *args: object, **kwargs: object
    ) -> Future[_Result]:
        job = super().submit(function, *args, **kwargs)
        job.add_done_callback(retain())
        return job


def current_token() -> CancelToken:
    """Return the current thread's token, or a new one that is never cancelled."""
    return getattr(_thread_state, "token", None) or CancelToken()


def check_deadline(deadline_s: float) -> None:
    """Raise `QueryDeadlineError` after the monotonic `deadline_s`, or after cancellation."""
    if current_token().is_cancelled or deadline_s <= monotonic():
        raise QueryDeadlineError("query timed out")


async def run_in_thread(threads: Executor, function: Callable[[], _Result]) -> _Result:
    """Run the query `function` in one of `threads`, in the caller's context.

    Further queries of a request that has started one skip the queue, so that overload
    rejects new requests instead of all of them. A query that loses the competition for
    result memory is retried once, when memory is available.

    Cancelling the awaiting task cancels the thread's token; see `QueryWatchdog`.

    Raises:
        StoreUnavailableError: No thread or memory became available within `MAX_QUEUED_S`.
    """
    with suppress(MemoryContendedError):
        return await _run_once(threads, function)
    async with retry_turn(MAX_QUEUED_S):
        return await _run_once(threads, function)


async def _run_once(threads: Executor, function: Callable[[], _Result]) -> _Result:
    token = CancelToken()

    def work() -> _Result:
        admit()
        with token.activate(), attempt():
            return function()

    job: Future[_Result] = Future()
    is_new, is_overdue = not is_admitted(), False
    queue = _queues.setdefault(threads, PriorityQueue())
    queue.put((is_new, next(_sequence), job, partial(copy_context().run, work)))

    def expire() -> None:
        nonlocal is_overdue
        # An admitted request has only its own deadline. `cancel` fails for a running job.
        is_overdue = not is_admitted() and job.cancel()  # noqa: F821  # deleted after the timer is cancelled

    timer = asyncio.get_running_loop().call_later(MAX_QUEUED_S, expire)
    try:
        threads.submit(_run_next, queue)
        return await asyncio.wrap_future(job)
    except asyncio.CancelledError:
        token.cancel()
        job.add_done_callback(retain())
        task = asyncio.current_task()
        if not is_overdue or (task and task.cancelling()):
            raise
        raise StoreOverloadedError(
            f"the query waited {MAX_QUEUED_S:g} s for other queries; try again later"
        ) from None
    finally:
        timer.cancel()
        del job  # Its error refers to this frame and to those of the callers.


def _run_next(queue: PriorityQueue[_Job]) -> None:
    _, _, job, work = queue.get_nowait()
    if job.set_running_or_notify_cancel():
        try:
            job.set_result(work())
        except BaseException as error:  # noqa: BLE001  # raised in the awaiting task
            # The variables of the failed query would outlive its reservation.
            clear_frames(error.__traceback__)
            job.set_exception(error)
            del job  # The traceback refers to this frame.
