"""Rejection of deleted data that arrives late."""

import asyncio
from collections import Counter
from dataclasses import replace
from typing import Final, final

from zerostate.stack.deletion.late_logs import without_matches
from zerostate.stack.otlp import TraceBatch
from zerostate.stack.otlp.trace_removal import (
    Signal,
    candidate_trace_ids,
    without_traces,
)
from zerostate.stack.store import Accepted, LogQuery, LogWriter
from zerostate.stack.store.capabilities.erasure import REJECTION, KeySet

_LOG_REJECTION: Final = "the log record matches a deletion"


@final
class Tombstones:
    """Recently deleted traces, and queries of deleted log records. Must be used from a single event loop."""

    def __init__(self) -> None:
        self.traces = KeySet()
        self.log_queries: tuple[LogQuery, ...] = ()
        self._writes = Counter[KeySet]()
        """The number of writes in progress, by the set that filtered them."""
        self._write_ended = asyncio.Event()

    def __contains__(self, trace_id: object) -> bool:
        return trace_id in self.traces

    async def settle(self) -> None:
        """Wait for the writes that an earlier value of `traces` has filtered."""
        while self._writes.keys() - {self.traces}:
            self._write_ended.clear()
            await self._write_ended.wait()

    def guard(self, writer: LogWriter, signal: Signal) -> "GuardedWriter":
        return GuardedWriter(self, writer, signal)

    async def write(self, writer: LogWriter, signal: Signal, body: bytes) -> Accepted:
        """Pass a request to `writer`, without the deleted items."""
        traces, removed, reason = self.traces, 0, REJECTION
        self._writes[traces] += 1
        try:
            if traces and traces.mask(candidate_trace_ids(body, signal)).any():
                body, removed = await asyncio.to_thread(
                    without_traces, body, signal, traces
                )
            if signal == "logs" and self.log_queries:
                body, matched = await asyncio.to_thread(
                    without_matches, body, self.log_queries
                )
                removed, reason = (
                    removed + matched,
                    REJECTION if removed else _LOG_REJECTION,
                )
            accepted = await writer.write_protobuf(body)
        finally:
            self._writes[traces] -= 1
            if not self._writes[traces]:
                del self._writes[traces]
                self._write_ended.set()
        # A data point is stored without its exemplar.
        if not removed or signal == "metrics":
            return accepted
        return replace(
            accepted,
            rejected_spans=accepted.rejected_spans + removed,
            rejected_because=accepted.rejected_because or reason,
        )


@final
class GuardedWriter:
    def __init__(
        self, tombstones: Tombstones, writer: LogWriter, signal: Signal
    ) -> None:
        self._tombstones = tombstones
        self._writer = writer
        self._signal: Final = signal

    async def write(self, batch: TraceBatch) -> None:
        if batch.span_count:
            await self.write_protobuf(batch.payload)

    async def write_protobuf(self, body: bytes) -> Accepted:
        return await self._tombstones.write(self._writer, self._signal, body)
