"""Graceful shutdown on SIGTERM or SIGINT, with a hard deadline."""

import gc
import logging
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from types import FrameType
from typing import Final

import trio

from zerostate.p2p.background import open_background, start_clean

DRAIN_S: Final = 5.0
"""Grace period of a shutdown, after which the process is killed."""

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_logger: Final = logging.getLogger("zerostate.node")

_Step = Callable[[], Awaitable[None]]


@dataclass(slots=True)
class Drain:
    """A period between the first signal and the shutdown, in which a peer finishes its tasks."""

    timeout_s: float
    requested: trio.Event = field(default_factory=trio.Event)

    is_possible: bool = False
    """Whether `run` has started. Until then there are no tasks, so a signal stops the peer."""

    stop: Callable[[], None] = lambda: None

    async def run(self, finish_tasks: _Step) -> None:
        """Wait for the request, call `finish_tasks` within the timeout, and stop the peer."""
        self.is_possible = True
        await self.requested.wait()
        _logger.warning(
            "finishing accepted tasks for up to %g s; signal again to stop at once",
            self.timeout_s,
        )
        with trio.move_on_after(self.timeout_s):
            await finish_tasks()
        self.stop()


@asynccontextmanager
async def delaying_cancellation() -> AsyncIterator[Callable[[_Step], None]]:
    """Yield a function that sets a step to run before the block is cancelled, or after it."""
    scope = trio.CancelScope()

    async def wait(step: _Step) -> None:
        scope.shield = True
        try:
            await trio.sleep_forever()
        finally:
            try:
                with trio.CancelScope(shield=True):
                    await step()
            finally:
                scope.shield = False

    async with open_background() as nursery:
        with scope:
            yield lambda step: start_clean(nursery, wait, step)


@contextmanager
def cancel_on_signal(
    scope: trio.CancelScope, drain: Drain | None = None
) -> Iterator[None]:
    """Cancel `scope` on SIGTERM or SIGINT. Must be used in the main thread.

    After the first signal, the process has `DRAIN_S` to exit. Further signals are
    logged inside the context and ignored after it, and existing objects are exempted
    from garbage collection on exit. If no signal arrived, the previous handlers are
    restored.

    With `drain`, the first signal only requests it. `scope` is then cancelled when the
    drain finishes or times out, or at the second signal, and `DRAIN_S` starts then.
    """
    soon = trio.lowlevel.current_trio_token().run_sync_soon
    is_signalled = is_stopping = False

    def stop() -> None:
        nonlocal is_stopping
        if not is_stopping:
            is_stopping = True
            _kill_after(DRAIN_S)
            soon(scope.cancel)

    def on_signal(_number: int, _frame: FrameType | None) -> None:
        nonlocal is_signalled
        is_first, is_signalled = not is_signalled, True
        if is_stopping:
            soon(_logger.warning, "already shutting down; exiting within %g s", DRAIN_S)
        elif is_first and drain is not None and drain.is_possible:
            drain.stop = stop
            _kill_after(drain.timeout_s + DRAIN_S)
            soon(drain.requested.set)
        else:
            stop()

    previous_handlers = {
        number: signal.signal(number, on_signal) for number in _SIGNALS
    }
    try:
        yield
    finally:
        for number, handler in previous_handlers.items():
            # During interpreter shutdown, Python resets handlers to the default action,
            # which kills the process. Only ignored signals are left unchanged.
            signal.signal(number, signal.SIG_IGN if is_signalled else handler)
        if is_signalled:
            # The final garbage collection scans every loaded object. That takes 0.3 s
            # of CPU time, which can exceed the grace period on a busy host.
            gc.freeze()


def _kill_after(delay_s: float) -> None:
    # Uncancellable work (a thread, a closing socket) must not keep the process alive:
    # the default action of SIGALRM terminates it.
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.setitimer(signal.ITIMER_REAL, delay_s)
