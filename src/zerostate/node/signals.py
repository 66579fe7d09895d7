"""Graceful shutdown on SIGTERM or SIGINT, with a hard deadline."""

import gc
import logging
import signal
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import FrameType
from typing import Final

import trio

from zerostate.p2p.background import open_background, start_clean

DRAIN_S: Final = 5.0
"""Grace period after the first signal, after which the process is killed."""

_SIGNALS: Final = (signal.SIGTERM, signal.SIGINT)
_logger: Final = logging.getLogger("zerostate.node")

_Step = Callable[[], Awaitable[None]]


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
def cancel_on_signal(scope: trio.CancelScope) -> Iterator[None]:
    """Cancel `scope` on SIGTERM or SIGINT. Must be used in the main thread.

    After the first signal, the process has `DRAIN_S` to exit. Further signals are
    logged inside the context and ignored after it, and existing objects are exempted
    from garbage collection on exit. If no signal arrived, the previous handlers are
    restored.
    """
    soon = trio.lowlevel.current_trio_token().run_sync_soon
    is_signalled = False

    def on_signal(_number: int, _frame: FrameType | None) -> None:
        nonlocal is_signalled
        if is_signalled:
            soon(_logger.warning, "already shutting down; exiting within %g s", DRAIN_S)
            return
        is_signalled = True
        # Uncancellable work (a thread, a closing socket) must not keep the process
        # alive: the default action of SIGALRM terminates it.
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.setitimer(signal.ITIMER_REAL, DRAIN_S)
        soon(scope.cancel)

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
