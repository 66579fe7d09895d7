"""The upkeep of the ledger of messages, and of the latest runs of jobs."""

import asyncio
from collections.abc import Collection, Mapping, Sequence
from time import monotonic
from typing import Final, NamedTuple, final

import numpy as np
from typing_extensions import override

from zerostate.stack.derived.consumer import Consumer
from zerostate.stack.derived.counters import MinuteCounters
from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.limits import SLICE_S
from zerostate.stack.derived.readings import Readings
from zerostate.stack.derived.span_reader import Reading
from zerostate.stack.queues.figures import Figures
from zerostate.stack.queues.ledger import LENGTHS, Ledger, Present
from zerostate.trace_analysis.queues.events import NO_EVENTS
from zerostate.trace_analysis.queues.runs import NO_RUNS, RUN, latest
from zerostate.trace_analysis.queues.table import Packed, Table

_REVISION: Final = 5
"""Raise it if the model of a message or the fields of a record change."""

_RUN_HISTORY_MINUTES: Final = 35 * 1_440
"""Enough for the runs from which a weekly schedule is inferred."""

_ALL_MINUTES: Final = range(2**40)
"""A backlog depends on the time before its range, and its end on the time after."""


class _Minute(NamedTuple):
    events: Table
    runs: Table


@final
class StoredQueues(MinuteCounters[_Minute, Packed]):
    """The digests of its slots have the runs. Events and their counts are in `ledger`."""

    name = "queues"

    def __init__(self, evaluator: Consumer, readings: Readings) -> None:
        super().__init__(evaluator, readings)
        self.ledger: Final = Ledger(self.data.database, _REVISION)
        self._is_settled = False

    async def present(
        self, minutes: range = _ALL_MINUTES, *, waits: bool
    ) -> tuple[Present, bool]:
        """Prepare `ledger` for a view. Return its present, and whether `minutes` have been read."""
        until_s = self.data.now_s()
        is_current = self._updates(waits=waits)
        recent = await self._recent(minutes, None, waits=waits)
        if not is_current:
            until_s = self._evaluator.health.success_s
        slot = self._first_open_slot()
        first = slot * SLOT_MINUTES
        if is_current and min(recent.counters, default=first) < first:
            await self._analyse_due(only_offered=True)
        events = {n: each.events for n, each in recent.counters.items() if n >= first}
        is_settled = await asyncio.to_thread(
            self.ledger.settle, slot, monotonic() + SLICE_S
        )
        return Present(slot, events, until_s), recent.is_complete and is_settled

    async def figures(self, minutes: range, *, waits: bool) -> tuple[Figures, bool]:
        """Return the figures of a range, and whether all spans have been read."""
        present, is_complete = await self.present(waits=waits)
        figures = await asyncio.to_thread(Figures, self.ledger, minutes, present)
        return figures, is_complete

    async def repeated(self, minutes: range, *, waits: bool) -> tuple[Table, bool]:
        """Return `Ledger.repeated`, and whether all spans that it needs have been read."""
        present, is_complete = await self.present(
            _ALL_MINUTES[minutes.start :], waits=waits
        )
        return await asyncio.to_thread(
            self.ledger.repeated, minutes, present
        ), is_complete

    async def runs(self, end_minute: int, *, waits: bool) -> tuple[Table, bool]:
        """Return the latest runs before a minute, and whether all spans have been read."""
        minutes = range(max(end_minute - _RUN_HISTORY_MINUTES, 0), end_minute)
        recent = await self._recent(minutes, None, waits=waits)

        def join() -> Table:
            digests = self._table.covering(
                range(minutes.start // SLOT_MINUTES, minutes[-1] // SLOT_MINUTES + 1),
                alone={each // SLOT_MINUTES for each in recent.replaced},
            )
            parts = [_without(each, recent.replaced) for each in digests]
            parts += (each.runs for each in recent.counters.values())
            return Table.join([NO_RUNS, *parts]).during(range(end_minute * 60))

        return await asyncio.to_thread(join), recent.is_complete

    def _first_open_slot(self) -> int:
        """Return the first slot with a recent minute that is not stored yet."""
        first = self._first_open_minute()
        with self._offers_lock:
            waiting = [*self._pending, *self._offers]
        recent = (each for each in waiting if each >= first - SLOT_MINUTES)
        return min([first, *recent]) // SLOT_MINUTES

    @property
    @override
    def owes_upkeep(self) -> bool:
        return not self._is_settled

    @override
    async def erase_deleted(self) -> None:
        await super().erase_deleted()
        await asyncio.to_thread(self.ledger.settle, self._first_open_slot())

    @override
    async def _run_round(self) -> None:
        self._is_settled = True
        await super()._run_round()
        # During an import, each older slice would have the steps taken again.
        if not self.backlog:
            with self.data.reporting_damage():
                self._is_settled = await asyncio.to_thread(
                    self.ledger.settle, self._first_open_slot(), monotonic() + SLICE_S
                )

    @override
    def _follow(self, state: FeedState) -> None:
        if self._epoch != state.epoch:
            self.ledger.drop_outdated()
        super()._follow(state)

    @override
    def _open_table(self, database: Database) -> DigestTable[Packed]:
        return DigestTable(database, "runs", _REVISION, Packed, _merge, lengths=LENGTHS)

    @override
    def _extract(
        self, batch: Sequence[int], reading: Reading, state: FeedState
    ) -> dict[int, _Minute]:
        counts = reading.counts
        return {
            minute: _Minute(
                counts.events.during(own_s), latest(counts.runs.during(own_s))
            )
            for minute in batch
            for own_s in [range(minute * 60, minute * 60 + 60)]
        }

    @override
    def _updated(
        self, digest: Packed | None, minutes: Mapping[int, _Minute | None]
    ) -> Packed:
        new = {n: each or _Minute(NO_EVENTS, NO_RUNS) for n, each in minutes.items()}
        self.ledger.replace({n: each.events for n, each in new.items()})
        kept = _without(digest or Packed(), new)
        return Table.join([kept, *(each.runs for each in new.values())]).pack()


def _without(digest: Packed, minutes: Collection[int]) -> Table:
    runs = Table.unpack(digest, RUN)
    return runs.where(~np.isin(runs.rows["start_s"] // 60, list(minutes)))


def _merge(digests: Sequence[Packed]) -> Packed:
    parts = [Table.unpack(each, RUN) for each in digests]
    return latest(Table.join([NO_RUNS, *parts])).pack()
