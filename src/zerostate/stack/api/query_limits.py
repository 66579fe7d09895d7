"""ASGI middleware that gives each query a deadline and a memory budget."""

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from math import inf
from time import monotonic
from typing import Final, final

from starlette.responses import PlainTextResponse
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from zerostate._base.platform.memory import used_bytes
from zerostate.stack.api.responses import UNAVAILABLE
from zerostate.stack.server.allocator import set_eager_release
from zerostate.stack.server.cancel_on_disconnect import is_query
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.context.cancellation import MAX_QUEUED_S
from zerostate.stack.store.context.result_memory import ResultMemory
from zerostate.stack.store.model.records import DEFAULT_TIMEOUT_S

DEADLINE_S: Final = MAX_QUEUED_S + DEFAULT_TIMEOUT_S + 5
"""Time until the response starts: the queue, the search, and loading its results."""

_TRIM_AFTER_BYTES: Final = 32 * 10**6
"""Growth of the process after which its free memory is released, around and during queries.
Each thread has its own heap, so a query may be unable to reuse that memory. Half as
much suffices while the budget has no spare memory."""

_WATCH_INTERVAL_S: Final = 0.1
"""Time after which queries count as heavy, and between checks of the process's growth."""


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
        self._lowest_bytes = used_bytes()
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
        """Release memory eagerly during heavy queries; it would slow down everything else."""
        # Checking costs as much as a twentieth of a lookup.
        if monotonic() > self._checked_s + _WATCH_INTERVAL_S:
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
        self._timer = loop.call_later(_WATCH_INTERVAL_S, self._watch)

    def _watch(self) -> None:
        self._set_eager(enabled=True)
        self._trim_if_grown()
        self._schedule()

    def _set_eager(self, *, enabled: bool) -> None:
        if enabled != self._is_eager:
            self._is_eager = enabled
            set_eager_release(enabled=enabled)

    def _trim_if_grown(self) -> None:
        now_bytes, self._checked_s = used_bytes(), monotonic()
        self._lowest_bytes = min(self._lowest_bytes, now_bytes)
        is_tight = MEMORY.spare_bytes() < 0
        step_bytes = _TRIM_AFTER_BYTES // 2 if is_tight else _TRIM_AFTER_BYTES
        if now_bytes > self._lowest_bytes + step_bytes:
            self._lowest_bytes = now_bytes
            asyncio.get_running_loop().run_in_executor(None, self._trim)

    def _trim(self) -> None:
        MEMORY.make_room()
        self._lowest_bytes = used_bytes()
