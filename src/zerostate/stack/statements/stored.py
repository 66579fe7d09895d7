"""The stored counters of database statements."""

import asyncio
from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from functools import cached_property
from typing import Final, NamedTuple, final

from typing_extensions import override

from zerostate.stack.derived.counters import MinuteCounters
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.limits import FINE_S
from zerostate.stack.derived.span_reader import Reading, batches
from zerostate.trace_analysis.incidents.measure.statement_counts import (
    Packed,
    StatementCounts,
)

_REVISION: Final = 5
"""Raise it if the templates of statements or the fields of a row change."""


_MAX_SUMMED_SPANS: Final = 30_000
"""The minutes of an old slot are added up if it is so small that a part can be read again.
The counters of a larger slot take little space compared with its spans."""

_MIN_SUMMED_ROWS: Final = 300
"""Adding up fewer rows would save too little space."""


class _Digest(NamedTuple):
    """Counters, which have separate rows for each minute unless they are summed or merged.

    Attributes:
        summed: The minutes of a slot that have been added up.
        lacking: Those that were dropped with their sum, and have not been counted again.
    """

    packed: Packed
    summed: frozenset[int] = frozenset()
    lacking: frozenset[int] = frozenset()


@final
class StoredStatements(MinuteCounters[StatementCounts, _Digest]):
    name = "statements"

    async def counts(
        self,
        minutes: range,
        step_minutes: int,
        starts_ns: range | None = None,
        *,
        waits: bool,
    ) -> tuple[StatementCounts, bool]:
        """Return the counters of a range, and whether they cover all of its minutes.

        No row crosses a multiple of `step_minutes`.
        """
        recent = await self._recent(minutes, starts_ns, waits=waits)
        state = self._feed.state
        wanted = {each for each in state.counts if each in minutes}
        if not wanted:
            return StatementCounts(), True
        stored, inseparable = await asyncio.to_thread(
            self._stored, wanted, recent.replaced, step_minutes
        )
        counters = dict(recent.counters)
        for batch in batches(inseparable, state.counts):
            reading = await self._readings.reader.count(batch, state.counts)
            counters |= await asyncio.to_thread(self._extract, batch, reading, state)
        total = await asyncio.to_thread(
            StatementCounts.join, [*stored, *counters.values()]
        )
        return total, recent.is_complete

    def _stored(
        self, minutes: set[int], replaced: set[int], step_minutes: int
    ) -> tuple[list[StatementCounts], set[int]]:
        """Return the counters of minutes, and the minutes that their digests cannot supply."""
        digests = self._table.covering(
            range(min(minutes) // SLOT_MINUTES, max(minutes) // SLOT_MINUTES + 1),
            alone={each // SLOT_MINUTES for each in replaced},
            max_length=step_minutes // SLOT_MINUTES,
        )
        wanted, stored, inseparable = minutes - replaced, [], set[int]()
        times_s = {each * 60 for each in wanted}
        for packed, summed, lacking in digests:
            inseparable |= lacking
            if summed and (step_minutes % SLOT_MINUTES or not summed <= wanted):
                inseparable |= summed
            else:
                stored.append(StatementCounts.unpack(packed).during(times_s))
        return stored, inseparable & wanted

    @override
    def _open_table(self, database: Database) -> DigestTable[_Digest]:
        return DigestTable(database, "statements", _REVISION, _Digest, _merge)

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, StatementCounts]:
        found = {}
        for minute in batch:
            own = reading.counts.statements.during(range(minute * 60, minute * 60 + 60))
            found[minute] = own.summed(minute * 60, state.counts.get(minute, 0))
        return found

    @override
    def _updated(
        self, digest: _Digest | None, minutes: Mapping[int, StatementCounts | None]
    ) -> _Digest:
        self._compacted.discard(min(minutes) // SLOT_MINUTES)
        packed, summed, lacking = digest or _Digest(StatementCounts().pack())
        old = StatementCounts.unpack(packed)
        kept = old.during(_times_s(old) - {each * 60 for each in (*minutes, *summed)})
        new = StatementCounts.join([kept, *filter(None, minutes.values())])
        return _Digest(new.pack(), lacking=(lacking | summed).difference(minutes))

    @override
    def _lacking(self, digest: _Digest, /) -> Collection[int]:
        return digest.lacking

    @cached_property
    def _compacted(self) -> set[int]:
        """The old slots that `_compact` has examined since their last change."""
        return set()

    @override
    def _compact(self, unsettled: Collection[int]) -> None:
        super()._compact(unsettled)
        spans = Counter[int]()
        for minute, count in self._feed.state.counts.items():
            spans[minute // SLOT_MINUTES] += count
        end = (self._first_open_minute() - FINE_S // 60) // SLOT_MINUTES
        for slot in spans.keys() - self._compacted - set(unsettled):
            if slot < end and spans[slot] <= _MAX_SUMMED_SPANS:
                self._sum_slot(slot)
                self._compacted.add(slot)

    def _sum_slot(self, slot: int) -> None:
        if (digest := self._table.get(slot)) is None or digest.summed:
            return
        counts = StatementCounts.unpack(digest.packed)
        if len(counts.rows) >= _MIN_SUMMED_ROWS:
            minutes = frozenset(each // 60 for each in _times_s(counts))
            self._table.rewrite(slot, _merge([digest])._replace(summed=minutes))


def _times_s(counts: StatementCounts) -> set[int]:
    return {*counts.rows["at_s"].tolist(), *counts.inexact_s}


def _merge(digests: Sequence[_Digest]) -> _Digest:
    counts = StatementCounts.join([StatementCounts.unpack(e.packed) for e in digests])
    return _Digest(counts.summed(min(_times_s(counts), default=0)).pack())
