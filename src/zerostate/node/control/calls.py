"""The ``task.call`` spans, which join the attempts of a single task in one trace.

Only the client knows whether it will retry, so a span stays open between attempts. Unlike
a job's span, it holds no control connection: a few clients would otherwise occupy all.
"""

import math
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Final, final

import trio

from zerostate.node.tracing import NodeTracer
from zerostate.p2p.background import start_clean
from zerostate.telemetry import TraceCarrier

RETRY_TIMEOUT_S: Final = 600.0
"""How long a span stays open without an attempt. A retry may first wait for the budget."""


@final
@dataclass(slots=True)
class _Call:
    headers: dict[str, str] = field(default_factory=dict)
    started: trio.Event = field(default_factory=trio.Event)
    scope: trio.CancelScope = field(default_factory=trio.CancelScope)
    ended: trio.Event = field(default_factory=trio.Event)
    error_code: str = ""


@final
class CallSpans:
    """The open calls, by an id that their client chooses."""

    def __init__(self, tracer: NodeTracer, nursery: trio.Nursery) -> None:
        self._tracer: Final = tracer
        self._nursery: Final = nursery
        self._calls: Final[dict[str, _Call]] = {}

    @asynccontextmanager
    async def attempt(
        self, call_id: str, within: Mapping[str, str]
    ) -> AsyncIterator[dict[str, str]]:
        """Yield the trace context for an attempt; a new call is a child of `within`.

        A cancellation, such as by the client's disconnect, cancels the call's span.
        """
        call = self._calls.get(call_id)
        if call is None:
            call = self._calls[call_id] = _Call()
            start_clean(self._nursery, self._trace, call_id, call, within)
        call.scope.deadline = math.inf
        try:
            await call.started.wait()
            yield call.headers
        except trio.Cancelled:
            call.scope.cancel()
            raise
        finally:
            call.scope.deadline = trio.current_time() + RETRY_TIMEOUT_S

    def end(self, call_id: str, error_code: str) -> None:
        """End a call's span, if it is open. An empty `error_code` means success."""
        if call := self._calls.get(call_id):
            call.error_code = error_code
            call.ended.set()

    async def _trace(
        self, call_id: str, call: _Call, within: Mapping[str, str]
    ) -> None:
        parent = TraceCarrier.from_headers(within)
        try:
            with call.scope, self._tracer.trace_call(parent) as record_outcome:
                call.headers = TraceCarrier.inject().headers()
                call.started.set()
                await call.ended.wait()
                record_outcome(call.error_code)
        finally:
            del self._calls[call_id]
