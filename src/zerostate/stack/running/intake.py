"""The part of a receiver that diverts reports of running spans from its pipelines."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Final, final

from zerostate.stack.otlp import TraceBatch
from zerostate.stack.otlp.running_reports import (
    HEARTBEAT_KEY,
    PROBE_KEY,
    PROBE_RESPONSE,
    Reports,
    separate_spans,
    split_heartbeats,
    split_pending,
)
from zerostate.stack.running.table import RunningSpans, SpanReport
from zerostate.stack.store import Accepted, ProtobufWriter

_LOGFIRE: Final = b"logfire."
"""Prefix of attribute keys that every span exported by Logfire has."""

_LOG_MARKERS: Final = (HEARTBEAT_KEY.encode(), PROBE_KEY.encode())

_REFUSAL: Final = (
    "running spans are not tracked by a stack with --receive-only; to see them, "
    "export to the evaluating stack"
)


@final
class RunningIntake:
    """A `ProtobufWriter` that passes on only finished spans, and a filter for log requests.

    A request is parsed only if a substring search suggests that it has reports.

    Args:
        running: None if no query could read the table. Reports are then dropped, and
            the sender is told why.
        writer: Receives the finished spans.
        process: Applies the pipelines' processors to a request and returns the results.
    """

    def __init__(
        self,
        running: RunningSpans | None,
        writer: ProtobufWriter,
        process: Callable[[bytes], Awaitable[list[bytes]]],
    ) -> None:
        self._running = running
        self._writer = writer
        self._process = process

    async def write(self, batch: TraceBatch) -> None:
        if _LOGFIRE in batch.payload:
            await self._write_logfire(batch.payload)
        else:
            await self._writer.write(batch)

    async def write_protobuf(self, body: bytes) -> Accepted:
        if _LOGFIRE in body:
            return await self._write_logfire(body)
        return await self._writer.write_protobuf(body)

    async def _write_logfire(self, body: bytes) -> Accepted:
        reports = await asyncio.to_thread(split_pending, body)
        accepted = Accepted(0)
        if reports.rest is not None:
            accepted = await self._writer.write_protobuf(reports.rest)
        if self._running is None:
            reason = _REFUSAL if reports.traces.resource_spans else ""
            return replace(
                accepted, rejected_because=accepted.rejected_because or reason
            )
        self._running.finish(reports.ended)
        await self._record(self._running, reports)
        return accepted

    def may_have_heartbeats(self, body: bytes) -> bool:
        """Return whether a logs request, in protobuf or JSON, needs `take_heartbeats`."""
        return any(marker in body for marker in _LOG_MARKERS)

    async def take_heartbeats(self, body: bytes) -> tuple[bytes | None, int, str]:
        """Record the heartbeats of an ``ExportLogsServiceRequest``.

        Returns:
            The request without them (None if nothing remains), the number of malformed
            heartbeats, and a message for the client.
        """
        reports = await asyncio.to_thread(split_heartbeats, body)
        if self._running is None:
            # The library sends no heartbeats after this response to its probe.
            is_refused = reports.is_probe or reports.traces.resource_spans
            message = _REFUSAL if is_refused else reports.problem
            return reports.rest, reports.malformed, message
        # First, because a filter may drop the final state of a span.
        for key in reports.ended:
            self._running.end(key)
        await self._record(self._running, reports)
        message = reports.problem or (PROBE_RESPONSE if reports.is_probe else "")
        return reports.rest, reports.malformed, message

    async def _record(self, running: RunningSpans, reports: Reports) -> None:
        if not reports.traces.resource_spans:
            return
        for body in await self._process(reports.traces.SerializeToString()):
            spans = await asyncio.to_thread(separate_spans, body)
            now_ns = running.clock.wall_ns()
            for key, service, elapsed_ns, payload in spans:
                if payload is None:
                    running.dropped += 1
                    continue
                interval_ns = reports.intervals_ns.get(key, 0)
                entry = SpanReport(
                    key, payload, service, elapsed_ns, interval_ns, now_ns
                )
                entry.is_ended = key in reports.ended
                running.report(entry)
