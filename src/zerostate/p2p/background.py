"""Background task helpers: context isolation, exception unwrapping and restart on error."""

import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from contextvars import Context
from typing import Final, TypeVar, TypeVarTuple, final

import trio

RESTART_DELAY_S: Final = 5.0
"""Delay before a failed background task is restarted."""

_logger: Final = logging.getLogger("zerostate.background")

_Args = TypeVarTuple("_Args")
_Result = TypeVar("_Result")


def start_clean(
    nursery: trio.Nursery, run: Callable[[*_Args], Awaitable[object]], *args: *_Args
) -> None:
    """Start ``run(*args)`` in `nursery` with an empty context.

    trio copies the caller's context into a new task. A task that outlives the work that
    started it would keep that work's span as its parent forever, and pass it on to the
    tasks that it starts.
    """
    Context().run(nursery.start_soon, run, *args)


async def run_clean(
    run: Callable[[*_Args], Awaitable[_Result]], *args: *_Args
) -> _Result:
    """Return the result of ``run(*args)``, which runs in a task with an empty context.

    For calls that start tasks which outlive them; see `start_clean`. Exceptions are not
    wrapped.
    """
    results: list[_Result] = []
    failure: Exception | None = None

    async def call() -> None:
        nonlocal failure
        try:
            results.append(await run(*args))
        except Exception as exc:  # noqa: BLE001  # re-raised unwrapped below
            failure = exc

    async with trio.open_nursery() as nursery:
        start_clean(nursery, call)
    if failure is not None:
        raise failure
    return results[0]


@asynccontextmanager
async def open_background() -> AsyncIterator[trio.Nursery]:
    """Open a nursery whose tasks are cancelled when the block exits.

    An exception from the block is raised unwrapped, not in an `ExceptionGroup`, so
    callers need not know about the nursery. If a single task fails, the block is
    cancelled and that exception is also raised unwrapped.
    """
    failure: Exception | None = None
    try:
        async with trio.open_nursery() as nursery:
            try:
                yield nursery
            except Exception as exc:  # noqa: BLE001  # re-raised unwrapped below
                failure = exc
            nursery.cancel_scope.cancel()
    except ExceptionGroup as group:
        if len(group.exceptions) > 1:
            raise
        raise group.exceptions[0] from None
    if failure is not None:
        raise failure


@final
class Supervisor:
    """Supervisor that restarts background tasks after errors."""

    def __init__(self) -> None:
        self._failed = 0

    def stats(self) -> Mapping[str, int]:
        return {"upkeep.failed": self._failed}

    async def run(self, name: str, work: Callable[[], Awaitable[object]]) -> None:
        """Run `work` until it returns or is cancelled, restarting it after each error.

        `work` must be able to resume when called again. `name` identifies it in the log.
        """
        while True:
            try:
                await work()
            except Exception:  # a background failure must not stop the node
                self._failed += 1
                _logger.exception(
                    "%s failed; restarting in %g s", name, RESTART_DELAY_S
                )
                await trio.sleep(RESTART_DELAY_S)
            else:
                return
