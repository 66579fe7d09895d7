"""Blocking portal into trio, for synchronous callers such as Hypothesis."""

import threading
from collections.abc import Awaitable, Callable
from typing import Any

import trio


class Portal:
    """A trio event loop in a background thread, which runs until `close`."""

    def __init__(self, clock: trio.abc.Clock | None = None) -> None:
        self._ready = threading.Event()
        self._token: trio.lowlevel.TrioToken | None = None
        self._end: trio.Event | None = None
        self._thread = threading.Thread(
            target=trio.run, args=(self._run,), kwargs={"clock": clock}
        )
        self._thread.start()
        self._ready.wait()

    async def _run(self) -> None:
        self._token = trio.lowlevel.current_trio_token()
        self._end = trio.Event()
        self._ready.set()
        await self._end.wait()

    def call(self, work: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
        return trio.from_thread.run(work, *arguments, trio_token=self._token)

    def close(self) -> None:
        trio.from_thread.run_sync(self._end.set, trio_token=self._token)
        self._thread.join()
