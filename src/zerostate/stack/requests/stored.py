"""The stored counters that turn span metrics into those of requests."""

import asyncio
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Final, final

from typing_extensions import override

from zerostate.errors import ZeroStateError
from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.counters import MinuteCounters
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import LENGTHS, PERIOD_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.requests.figures import RequestFigures, open_part
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.span_metrics import MetricsQuery
from zerostate.stack.store.capabilities.period_sample import STEP_S, STEP_SPANS
from zerostate.trace_analysis.incidents.measure.request_counts import (
    Packed,
    RequestCounts,
)

_REVISION: Final = 2
"""Raise it if the model of a request or the fields of a key change."""

_MAX_UNSAMPLED_SPANS: Final = STEP_SPANS * 60 // STEP_S
"""The counters of a minute with more spans come from a sample."""


@final
class StoredRequests(MinuteCounters[RequestCounts, Packed]):
    name = "requests"

    def __init__(self, reader: Reader, evaluator: Consumer) -> None:
        super().__init__(evaluator)
        self._metrics = reader.operation_metrics

    async def figures(self, query: MetricsQuery, *, waits: bool) -> RequestFigures:
        """Return the means to measure the requests of a query.

        If the counters cannot be read, the result is incomplete. The rounds report the cause.
        """
        minutes = range(query.first_minute, query.last_minute + 1)
        counts = RequestCounts()
        is_complete = False
        with suppress(ZeroStateError), self.data.reporting_damage():
            recent = await self._recent(minutes, query.starts_ns, waits=waits)
            stored = await asyncio.to_thread(self._stored, minutes, recent.replaced)
            counts = RequestCounts.join([stored, *recent.counters.values()])
            is_complete = recent.is_complete and counts.is_complete
        open_minute = self._first_open_minute()
        part = open_part(query, open_minute)
        is_irregular = any(key.work is not key.spans.usual_work for key in counts.keys)
        open_spans = await self._metrics(part) if part and is_irregular else ()
        return RequestFigures(
            counts, query, open_minute, is_complete=is_complete, open_spans=open_spans
        )

    def _stored(self, minutes: range, replaced: set[int]) -> RequestCounts:
        # Long digests keep their minutes, so they may reach beyond the range.
        margin = max(
            each for each in (0, *LENGTHS) if 2 * each * PERIOD_MINUTES <= len(minutes)
        )
        first = minutes.start // PERIOD_MINUTES
        last = (minutes.stop - 1) // PERIOD_MINUTES
        if margin:
            first -= first % margin + 1
            last += margin - last % margin
        counts = _joined(list(self._table.covering(range(first, last + 1))))
        return counts.during(
            range(minutes.start * 60, minutes.stop * 60)
        ).without_minutes(replaced)

    @override
    def _needs_newest(self, state: FeedState, /) -> bool:
        # Under heavy traffic, every view would read a new sample, only to refine an estimate.
        # The span metrics already have the newest spans, with their status.
        first = self._first_open_minute()
        is_busy = any(
            state.counts.get(minute, 0) > _MAX_UNSAMPLED_SPANS
            for minute in range(first - 1, first + 2)
        )
        return not (is_busy and self.data.is_scheduled)

    @override
    def _open_table(self, database: Database) -> DigestTable[Packed]:
        return DigestTable(
            database, self.name, _REVISION, Packed, lambda e: _joined(e).pack()
        )

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, RequestCounts]:
        counts = reading.counts.requests
        first_open = self._first_open_minute()
        unusual = counts.unusual().in_steps(0, 60)
        found = {}
        for minute in batch:
            times_s = range(minute * 60, minute * 60 + 60)
            if minute < first_open:
                found[minute] = unusual.during(times_s).unusual()
            else:
                # Its usual spans must be told from those that arrive after the count.
                found[minute] = counts.during(times_s).in_steps(0, 60)
        return found

    @override
    def _updated(
        self, digest: Packed | None, minutes: Mapping[int, RequestCounts | None]
    ) -> Packed:
        old = RequestCounts.unpack(digest) if digest else RequestCounts()
        new = (each.unusual() for each in minutes.values() if each)
        parts = [old.without_minutes(minutes), *new]
        return RequestCounts.join(parts).pack()


def _joined(digests: Sequence[Packed]) -> RequestCounts:
    return RequestCounts.join(
        [RequestCounts.unpack(each) for each in digests if each.keys]
    )
