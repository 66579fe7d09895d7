"""ASGI middleware that gives each query a deadline and a memory budget."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from time import monotonic
from typing import Final, final

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zerostate.stack.api.responses import UNAVAILABLE
from zerostate.stack.server.allocator import (
    EAGER_MMAP_BYTES,
    LAZY_MMAP_BYTES,
    set_mmap_threshold,
)
from zerostate.stack.server.cancel_on_disconnect import is_query
from zerostate.stack.server.memory_budget import MEMORY, WATCH_INTERVAL_S
from zerostate.stack.store.context.cancellation import MAX_QUEUED_S
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S

DEADLINE_S: Final = MAX_QUEUED_S + DEFAULT_TIMEOUT_S + 5
"""Time until the response starts: the queue, the search, and loading its results."""


@final
class QueryLimits:
    """Middleware that responds with 503 to a query that exceeds its deadline.

    The same time applies to each part of a streamed response, so that a stalled client
    cannot hold its memory indefinitely.
    """

    def __init__(
        self,
        app: ASGIApp,
        memory: ResultMemory | None = None,
        deadline_s: float = DEADLINE_S,
    ) -> None:
        self._app = app
        self._memory = memory or ResultMemory(pool=MEMORY.results)
        self._deadline_s = deadline_s
        self._checked_s = -inf
        self._in_flight = 0
        self._timer: asyncio.TimerHandle | None = None
        self._is_eager = False

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not is_query(scope):
            await self._app(scope, receive, send)
            return
        loop, has_started = asyncio.get_running_loop(), False
        deadline = asyncio.timeout(self._deadline_s)

        async def extending_send(message: Message) -> None:
            nonlocal has_started
            has_started = True
            if message.get("more_body") and not deadline.expired():
                deadline.reschedule(loop.time() + self._deadline_s)
            await send(message)

        try:
            with self._watched(), self._memory.request():
                async with deadline:
                    await self._app(scope, receive, extending_send)
        except TimeoutError:
            if not deadline.expired():
                raise
            if not has_started:
                text = (
                    f"The query exceeded its deadline of {self._deadline_s:g} s; narrow "
                    "the time range, or try again later.\n"
                )
                await PlainTextResponse(text, UNAVAILABLE)(scope, receive, send)

    @contextmanager
    def _watched(self) -> Iterator[None]:
        """Release memory eagerly once a query lasts; it would slow down everything else."""
        # Checking costs as much as a twentieth of a lookup.
        if monotonic() > self._checked_s + WATCH_INTERVAL_S:
            self._trim_if_grown()
        self._in_flight += 1
        if self._timer is None:
            self._schedule()
        try:
            yield
        finally:
            self._in_flight -= 1
            if self._is_eager:
                self._trim_if_grown()
            if not self._in_flight and self._timer:
                self._timer.cancel()
                self._timer = None
                self._set_eager(enabled=False)

    def _schedule(self) -> None:
        loop = asyncio.get_running_loop()
        self._timer = loop.call_later(WATCH_INTERVAL_S, self._watch)

    def _watch(self) -> None:
        self._set_eager(enabled=True)
        self._trim_if_grown()
        self._schedule()

    def _set_eager(self, *, enabled: bool) -> None:
        if enabled != self._is_eager:
            self._is_eager = enabled
            set_mmap_threshold(EAGER_MMAP_BYTES if enabled else LAZY_MMAP_BYTES)

    def _trim_if_grown(self) -> None:
        self._checked_s = monotonic()
        if MEMORY.has_grown():
            asyncio.get_running_loop().run_in_executor(None, MEMORY.make_room)
