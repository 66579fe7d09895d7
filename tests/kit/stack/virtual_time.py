"""An asyncio event loop whose clock jumps to the next timer when the loop is idle.

Like trio's ``autojump_clock``. Real sockets work if both ends are in the same loop.
Threads do not, because the clock jumps while they run. The clock moves in no other way,
so the load of the machine does not affect a test.
"""

import asyncio
import selectors
from collections.abc import Coroutine
from typing import TypeVar

_Result = TypeVar("_Result")


def run_jumping(main: Coroutine[None, None, _Result]) -> _Result:
    """Run `main` like `asyncio.run`, but in virtual time."""
    with asyncio.Runner(loop_factory=_JumpingLoop) as runner:
        return runner.run(main)


class _JumpingSelector(selectors.DefaultSelector):
    def __init__(self) -> None:
        super().__init__()
        self.jumped_s = 0.0

    def select(self, timeout: float | None = None):
        events = super().select(0 if timeout else timeout)
        if not events and timeout:
            self.jumped_s += timeout
        return events


class _JumpingLoop(asyncio.SelectorEventLoop):
    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)

    def time(self) -> float:
        return self._jumping.jumped_s

    def jump(self, seconds: float) -> None:
        """Advance the clock."""
        self._jumping.jumped_s += seconds
