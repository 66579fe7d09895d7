"""The failed traces of a time range, with their shapes.

The read for incidents classifies every request, and shows in which minutes spans have failed,
and in which way. The store is asked only for those, and for minutes that were read as a sample
or not at all.
"""

import asyncio
from collections.abc import Sequence
from time import monotonic
from typing import Final, final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.error_groups.clear_minutes import ClearMinutes
from zerostate.stack.store.aggregates.failure_shapes import (
    MAX_FAILED_TRACES,
    SCHEMA,
    FailedTraces,
    merge_failed_traces,
)
from zerostate.stack.store.aggregates.span_metrics import minutes_of
from zerostate.stack.store.capabilities.span_samples import SpanSamples
from zerostate.stack.store.queries.backend import TooManySpansError
from zerostate.trace_analysis.reading.columns.requests import RequestColumns
from zerostate.trace_analysis.reading.columns.spans import Spans
from zerostate.trace_analysis.reading.signs import Sign

_BATCH_TRACES: Final = 500
"""The traces that are classified together. Their columns take a few megabytes."""


@final
class FailureListing:
    def __init__(self, samples: SpanSamples) -> None:
        self._samples = samples
        self._clear = {sign: ClearMinutes() for sign in Sign.OF_FAILED}

    def offer(self, batch: Sequence[int], reading: Reading, state: FeedState) -> None:
        """Note the minutes of a reading that began after the poll of `state`. Blocks."""
        for sign, clear in self._clear.items():
            failing = {s // 60 for own, s in reading.counts.failing_s if own is sign}
            clear.note(set(batch) - failing, state, failing)

    async def traces(
        self, times_ns: range, state: FeedState | None, timeout_s: float
    ) -> FailedTraces:
        """List the traces with spans that started in a range, and have failed.

        With a `state`, the range must consist of whole minutes, and the spans that have arrived
        since its poll may be missing. `timeout_s` applies to each kind of failure.
        """
        parts, is_truncated = [], False
        for sign, clear in self._clear.items():
            starts_ns = times_ns
            if state:
                minutes = minutes_of(times_ns.start, times_ns.stop)
                starts_ns = range(clear.until_ns(minutes, state), times_ns.stop)
            if not starts_ns:
                continue
            table, is_truncated = await self._samples.failed_traces(
                sign, starts_ns, MAX_FAILED_TRACES, timeout_s
            )
            if state and not is_truncated:
                first_ns = pc.min(table["first_ns"]).as_py()
                end_ns = starts_ns.stop if first_ns is None else first_ns
                clear.confirm(state, range(starts_ns.start, end_ns))
            if sign is Sign.LONG_OPERATION:
                table, is_unfinished = await self._abandoned(table, timeout_s)
                is_truncated |= is_unfinished
            parts.append(table)
            if is_truncated:
                break
        if not any(map(len, parts)):
            return SCHEMA.empty_table(), is_truncated
        return await asyncio.to_thread(merge_failed_traces, parts), is_truncated

    async def _abandoned(self, table: pa.Table, timeout_s: float) -> FailedTraces:
        """Keep the traces in which a request stopped waiting for a long operation."""
        ids, abandoned = table["trace_id"].to_pylist(), list[bytes]()
        deadline_s, is_truncated = monotonic() + timeout_s, False
        for first in range(0, len(ids), _BATCH_TRACES):
            if monotonic() > deadline_s:
                is_truncated = True
                break
            try:
                spans = await self._samples.of_traces(
                    ids[first : first + _BATCH_TRACES]
                )
            except TooManySpansError:
                is_truncated = True
            else:
                abandoned += await asyncio.to_thread(_abandoned_traces, spans)
        is_abandoned = pc.is_in(table["trace_id"], pa.array(abandoned, pa.binary()))
        return table.filter(is_abandoned), is_truncated


def _abandoned_traces(spans: Spans) -> list[bytes]:
    rows = spans.rows[RequestColumns(spans.detached()).is_abandoned]
    halves = rows[["trace_high", "trace_low"]].tolist()
    return [high.to_bytes(8) + low.to_bytes(8) for high, low in halves]
