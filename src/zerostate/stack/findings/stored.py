"""The stored tallies of findings, which serve all ranges of a large store."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from typing import Final, TypeAlias, final

import numpy as np
from typing_extensions import override

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.follower import MinuteDigests, is_large
from zerostate.stack.derived.late_data import has_late_data
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.findings.ranking import tallies_of
from zerostate.stack.findings.sampling import CHOICE, choices
from zerostate.stack.findings.tally import StoredTally, Tally
from zerostate.stack.selection.fitting import MAX_READ_SPANS, within_budget
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.capabilities.analysis import TraceSize
from zerostate.trace_analysis.reading.columns.spans import Array

_MAX_BACKLOG_RATIO: Final = 0.1
_MAX_PENDING_RATIO: Final = 0.5
"""Tallies do not represent a range if they lack this share of its past, or of all of it."""

_BUSY_MINUTE_SPANS: Final = 5_000
"""At this rate a store is soon large, and would then have to read its first minutes again."""

_REVISION: Final = 5
"""Raise it if the rules of findings or the fields of a `Tally` change."""

_Digest: TypeAlias = dict[int, Tally]
"""The tally of each minute. A merged digest has one, under its first minute."""


@final
class StoredFindings(MinuteDigests[Array, Tally, _Digest]):
    name = "findings"

    async def tally(self, start_ns: int, end_ns: int) -> StoredTally | None:
        """Return the tally of a range's entire minutes, or None if too few of them have one."""
        minutes = range(-(-start_ns // MINUTE_NS), end_ns // MINUTE_NS)
        is_late = await has_late_data(self, minutes)
        state = self._feed.state

        def spans(numbers: Collection[int]) -> int:
            return sum(state.counts.get(n, 0) for n in numbers if n in minutes)

        total = spans(state.counts)
        if not (total and is_large(state)):
            return None
        pending = await self._outdated(state)
        past = [each for each in pending if each < self._first_open_minute()]
        if (
            spans(past) > total * _MAX_BACKLOG_RATIO
            or spans(pending) > total * _MAX_PENDING_RATIO
        ):
            return None
        slots = range(minutes[0] // SLOT_MINUTES, minutes[-1] // SLOT_MINUTES + 1)

        def add_up() -> Tally:
            digests = self._table.covering(slots)
            return Tally.sum(e[n] for e in digests for n in e if n in minutes)

        last = max(n for n in state.counts.keys() - pending if n in minutes)
        return StoredTally(
            await asyncio.to_thread(add_up),
            (last + 1) * MINUTE_NS,
            is_complete=not (is_late and spans(past)),
        )

    @override
    def _is_worthwhile(self, state: FeedState, /) -> bool:
        busiest = max(state.counts.values(), default=0)
        return busiest > _BUSY_MINUTE_SPANS or is_large(state)

    @override
    def _open_table(self, database: Database) -> DigestTable[_Digest]:
        return DigestTable(database, "findings", _REVISION, _Digest, _merge)

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, Array]:
        chosen = dict.fromkeys(batch, np.empty(0, CHOICE))
        with self._problems.isolate("the sample of findings"):
            chosen.update(choices(reading.charges, state.counts))
        return chosen

    @override
    async def _analyse(self, offers: Mapping[int, Array]) -> _Digest:
        chosen = {minute: dict(each.tolist()) for minute, each in offers.items()}
        ids = list({key for own in chosen.values() for key in own})
        sizes = await self._analysis.sizes(ids) if ids else {}
        wanted = dict[bytes, TraceSize]()
        for own in chosen.values():
            wanted |= within_budget(own, sizes, MAX_READ_SPANS)
        traces = {}
        with self._problems.isolate("the analysis of findings"):
            traces = await tallies_of(self._analysis, wanted, self._clock.wall_ns())
        # A trace with requests in two minutes may have been chosen in both.
        return {
            minute: Tally.sum(
                traces.pop(key).weighted(weight)
                for key, weight in own.items()
                if key in traces
            )
            for minute, own in chosen.items()
        }

    @override
    def _updated(
        self, digest: _Digest | None, minutes: Mapping[int, Tally | None]
    ) -> _Digest:
        tallies = sorted({**(digest or {}), **minutes}.items())
        return {minute: each for minute, each in tallies if each and each.traces}


def _merge(digests: Sequence[_Digest]) -> _Digest:
    tallies = {minute: tally for each in digests for minute, tally in each.items()}
    return {min(tallies): Tally.sum(tallies.values())} if tallies else {}
