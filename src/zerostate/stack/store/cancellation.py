"""Who waits for what a thread works on, and may stop waiting."""

import asyncio
from collections.abc import Callable, Iterator
from concurrent.futures import Executor
from contextlib import contextmanager
from threading import local
from typing import Final, TypeVar, final

_Answer = TypeVar("_Answer")

_here: Final = local()


@final
class Asker:
    """Somebody who waits for an answer.

    Attributes:
        has_left: Whether nobody needs the answer any more.
        on_leaving: Called when this becomes so; replaced by whoever can end the work.
    """

    def __init__(self) -> None:
        """Wait."""
        self.has_left = False
        self.on_leaving: Callable[[], None] = lambda: None

    def leave(self) -> None:
        """Stop waiting."""
        self.has_left = True
        self.on_leaving()

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Be the one for whom this thread works in the block."""
        _here.asker = self
        try:
            yield
        finally:
            del _here.asker


def present_asker() -> Asker:
    """Return the one for whom this thread works; if nobody, one who never leaves."""
    return getattr(_here, "asker", None) or Asker()


async def ask_aside(threads: Executor, question: Callable[[], _Answer]) -> _Answer:
    """Return the answer to a question, from one of `threads`.

    Whoever is cancelled has left: see `TimeLimits`.
    """
    asker = Asker()

    def work() -> _Answer:
        with asker.waiting():
            return question()

    try:
        return await asyncio.get_running_loop().run_in_executor(threads, work)
    except asyncio.CancelledError:
        asker.leave()
        raise
