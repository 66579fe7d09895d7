"""Serial execution of a store's blocking calls in a worker thread."""

from collections.abc import Callable
from contextvars import copy_context
from functools import partial
from typing import TypeVar, TypeVarTuple, cast, final

import trio

_Arguments = TypeVarTuple("_Arguments")
_Result = TypeVar("_Result")


@final
class IoQueue:
    """Like `trio.to_thread.run_sync` with a limit of one thread, at a lower cost per call.

    Calls run in order. One that has started cannot be cancelled, and cannot call into trio.
    """

    def __init__(self) -> None:
        self._lock = trio.StrictFIFOLock()

    async def run(
        self, call: Callable[[*_Arguments], _Result], *arguments: *_Arguments
    ) -> _Result:
        await trio.lowlevel.checkpoint_if_cancelled()
        try:
            self._lock.acquire_nowait()
        except trio.WouldBlock:
            await self._lock.acquire()
        try:
            task, token = (
                trio.lowlevel.current_task(),
                trio.lowlevel.current_trio_token(),
            )
            trio.lowlevel.start_thread_soon(
                partial(copy_context().run, call, *arguments),
                partial(token.run_sync_soon, trio.lowlevel.reschedule, task),
            )
            result = await trio.lowlevel.wait_task_rescheduled(
                lambda _: trio.lowlevel.Abort.FAILED
            )
            return cast("_Result", result)
        finally:
            self._lock.release()
