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
class Asker:
    """A token that signals to a worker thread that its result is no longer needed.

    Attributes:
        has_left: Whether the caller has cancelled the query.
        on_leaving: Called on cancellation. The worker sets it to interrupt its query.
    """

    def __init__(self) -> None:
        self.has_left = False
        self.on_leaving: Callable[[], None] = lambda: None

    def leave(self) -> None:
        """Mark the token as cancelled and run its callback."""
        self.has_left = True
        self.on_leaving()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Make this the current thread's token for the duration of the block."""
        _thread_state.token = self
        try:
            yield
        finally:
            del _thread_state.token


def present_asker() -> Asker:
    """Return the current thread's token, or a new one that is never cancelled."""
    return getattr(_thread_state, "token", None) or Asker()


async def ask_aside(threads: Executor, function: Callable[[], _Result]) -> _Result:
    """Run `function` in one of `threads` and return its result.

    Cancelling the awaiting task cancels the thread's token; see `TimeLimits`.
    """
    token = Asker()

    def work() -> _Result:
        with token.waiting():
            return function()

    try:
        return await asyncio.get_running_loop().run_in_executor(threads, work)
    except asyncio.CancelledError:
        token.leave()
        raise
