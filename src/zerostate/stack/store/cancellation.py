"""Cancellation tokens for queries that run in worker threads."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from threading import local
from typing import Final, TypeVar, final

_Result = TypeVar("_Result")

_thread_state: Final = local()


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


def current_token() -> CancelToken:
    """Return the current thread's token, or a new one that is never cancelled."""
    return getattr(_thread_state, "token", None) or CancelToken()


async def run_in_thread(threads: Executor, function: Callable[[], _Result]) -> _Result:
    """Run `function` in one of `threads` and return its result.

    Cancelling the awaiting task cancels the thread's token; see `TimeLimits`.
    """
    token = CancelToken()

    def work() -> _Result:
        with token.activate():
            return function()

    try:
        return await asyncio.get_running_loop().run_in_executor(threads, work)
    except asyncio.CancelledError:
        token.cancel()
        raise
