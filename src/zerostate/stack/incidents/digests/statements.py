"""The stored counters of database statements."""

import asyncio
import math
from collections.abc import Mapping, Sequence
from time import monotonic
from typing import Final, final

from typing_extensions import override

from zerostate.stack.incidents.database import Database
from zerostate.stack.incidents.digests.follower import MinuteDigests, is_large
from zerostate.stack.incidents.digests.table import PERIOD_MINUTES, DigestTable
from zerostate.stack.incidents.feed import Entry, FeedState
from zerostate.stack.incidents.span_reader import Reading, batches
from zerostate.stack.incidents.summariser import SLICE_S
from zerostate.trace_analysis.changes.measure.statement_counts import (
    Packed,
    StatementCounts,
)

_REVISION: Final = 1
"""Raise it if the templates of statements or the fields of a row change."""

_BRIEF_READ_S: Final = 0.5
"""How long a client that does not wait may start reads of minutes that have no counters yet."""


@final
class StoredStatements(MinuteDigests[StatementCounts, StatementCounts, Packed]):
    async def counts(
        self, minutes: range, step_minutes: int, *, waits: bool
    ) -> tuple[StatementCounts, bool]:
        """Return the counters of a range, and whether they cover all of its minutes.

        No row crosses a multiple of `step_minutes`. Minutes without current counters are read
        from the store, newest first, for a limited time if the store is large.
        """
        state = self._feed.state
        wanted = {each for each in state.counts if each in minutes}
        if not wanted:
            return StatementCounts(), True
        outdated = await self._outdated(state)
        offered = {}
        for minute, (sequence, offer) in self._offers.copy().items():
            entry = state.entries.get(minute, Entry())
            arrived = entry.arrived if waits else 0
            if minute in wanted and sequence >= max(
                arrived, entry.expired, entry.deleted
            ):
                offered[minute] = offer
        missing = (wanted & outdated) - offered.keys()
        limit_s = SLICE_S if waits else _BRIEF_READ_S
        deadline_s = monotonic() + limit_s if is_large(state) else math.inf
        for batch in batches(missing, state.counts):
            if monotonic() > deadline_s:
                break
            reading = await self._reader.read(batch, state.counts)
            offered |= await asyncio.to_thread(self._extract, batch, reading, state)

        def add_up() -> StatementCounts:
            replaced = outdated | offered.keys()
            digests = self._table.covering(
                range(min(wanted) // PERIOD_MINUTES, max(wanted) // PERIOD_MINUTES + 1),
                alone={each // PERIOD_MINUTES for each in replaced},
                max_length=step_minutes // PERIOD_MINUTES,
            )
            times_s = {each * 60 for each in wanted - replaced}
            stored = (StatementCounts.unpack(e).during(times_s) for e in digests)
            return StatementCounts.join([*stored, *offered.values()])

        return await asyncio.to_thread(add_up), missing <= offered.keys()

    @override
    def _open_table(self, database: Database) -> DigestTable[Packed]:
        return DigestTable(database, "statements", _REVISION, Packed, _merge)

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, StatementCounts]:
        found = {}
        for minute in batch:
            own = reading.statements.during(range(minute * 60, minute * 60 + 60))
            found[minute] = own.summed(minute * 60, state.counts.get(minute, 0))
        return found

    @override
    async def _analyse(
        self, offers: Mapping[int, StatementCounts]
    ) -> Mapping[int, StatementCounts]:
        return offers

    @override
    def _updated(
        self, digest: Packed | None, minutes: Mapping[int, StatementCounts | None]
    ) -> Packed:
        old = StatementCounts.unpack(digest) if digest else StatementCounts()
        kept = old.during(_times_s(old) - {each * 60 for each in minutes})
        return StatementCounts.join([kept, *filter(None, minutes.values())]).pack()


def _times_s(counts: StatementCounts) -> set[int]:
    return {*counts.rows["at_s"].tolist(), *counts.inexact_s}


def _merge(digests: Sequence[Packed]) -> Packed:
    counts = StatementCounts.join(list(map(StatementCounts.unpack, digests)))
    return counts.summed(min(_times_s(counts), default=0)).pack()
