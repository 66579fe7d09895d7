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

    A repeated Ctrl-C also cancels the clean-up that is in progress. It raises no
    `KeyboardInterrupt`, which could separate a payment from its entry in the journal.

    An ignored signal stays ignored. If SIGHUP is, as under ``nohup``, so is a closed output.
    """
    received: list[int] = []
    try:
        asyncio.run(_supervise(work, received))
    except (KeyboardInterrupt, asyncio.CancelledError) as exc:
        is_interrupted = isinstance(exc, KeyboardInterrupt) or signal.SIGINT in received
        code = "interrupted" if is_interrupted else "terminated"
        return Failure(code, code)
    return None


async def _supervise(
    work: Coroutine[object, object, None], received: list[int]
) -> None:
    numbers = (signal.SIGINT, signal.SIGTERM, *HANGUP_SIGNALS)
    handled = [n for n in numbers if signal.getsignal(n) is not signal.SIG_IGN]
    loop, task = asyncio.get_running_loop(), asyncio.ensure_future(work)
    supervisor = asyncio.current_task()

    def cancel() -> None:
        # Shells and `timeout` repeat their signal, which must not abort the clean-up.
        if not task.cancelling():
            task.cancel()

    def abort() -> None:
        for each in asyncio.all_tasks() - {supervisor}:
            each.cancel()

    def on_signal(number: int, _frame: object) -> None:
        is_repeated = number == signal.SIGINT and number in received
        received.append(number)
        loop.call_soon_threadsafe(abort if is_repeated else cancel)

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
