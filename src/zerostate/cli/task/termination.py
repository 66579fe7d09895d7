"""Cancellation of a job when its command is interrupted, terminated or loses its output."""

import asyncio
import signal
from collections.abc import Coroutine
from contextlib import ExitStack, suppress
from typing import Final

from zerostate._base.failures import Failure
from zerostate._base.platform.signals import HANGUP_SIGNALS, discard_closed_output

OUTPUT_CHECK_INTERVAL_S: Final = 0.25
"""Interval at which the output is checked. A job may write nothing for 10 seconds."""


def run_until_stopped(work: Coroutine[object, object, None]) -> Failure | None:
    """Run `work`; cancel it on Ctrl-C, SIGTERM, SIGHUP or a closed output, and return why.

    An ignored signal stays ignored. If SIGHUP is, as under ``nohup``, so is a closed output.
    """
    try:
        asyncio.run(_supervise(work))
    except KeyboardInterrupt:
        return Failure("interrupted", "interrupted")
    except asyncio.CancelledError:
        return Failure("terminated", "terminated")
    return None


async def _supervise(work: Coroutine[object, object, None]) -> None:
    numbers = (signal.SIGTERM, *HANGUP_SIGNALS)
    handled = [n for n in numbers if signal.getsignal(n) is not signal.SIG_IGN]
    loop, task = asyncio.get_running_loop(), asyncio.ensure_future(work)

    def cancel() -> None:
        # Shells and `timeout` repeat their signal, which must not abort the clean-up.
        if not task.cancelling():
            task.cancel()

    def on_signal(_number: int, _frame: object) -> None:
        loop.call_soon_threadsafe(cancel)

    async def watch_output() -> None:
        while True:
            if discard_closed_output() and set(HANGUP_SIGNALS) <= set(handled):
                cancel()
            await asyncio.sleep(OUTPUT_CHECK_INTERVAL_S)

    with ExitStack() as stack:
        stack.callback(discard_closed_output)
        stack.callback(asyncio.create_task(watch_output()).cancel)
        with suppress(ValueError):  # only the main thread may handle signals
            for number in handled:
                previous = signal.signal(number, on_signal)
                stack.callback(signal.signal, number, previous)
        await task
