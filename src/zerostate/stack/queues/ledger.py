"""The events of each minute, and the counts that result from settling them slot by slot.

A delivery may follow its send by days, so the step of a slot continues that of the preceding
one. It stores the counts of the messages that it has closed, and which events remain open.
After a change to a minute, the steps are repeated until one leaves the same events open.
"""

import math
import threading
import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from time import monotonic
from typing import Final, NamedTuple, final

import numpy as np

from zerostate.stack.derived.database import Database
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.trace_analysis.queues.counts import CELL, cells_of, merged
from zerostate.trace_analysis.queues.events import EVENT, NO_EVENTS
from zerostate.trace_analysis.queues.retries import (
    ATTEMPT,
    NO_ATTEMPTS,
    in_steps,
    repeated_requests,
)
from zerostate.trace_analysis.queues.settlement import Settlement
from zerostate.trace_analysis.queues.subscriptions import Subscription
from zerostate.trace_analysis.queues.table import Packed, Table

MERGED_MINUTES: Final = 60
"""The step of the counts in merged digests."""

LENGTHS: Final = (144, MERGED_MINUTES // SLOT_MINUTES, 1)

_END: Final = 2**62
_MAX_REPAIR_S: Final = 1

_UNMERGED_SLOTS: Final = 25
"""Only unmerged digests can cut a minute. These cover three hours, and the retries of one more."""


class _Remainder(NamedTuple):
    """What a step leaves to the next.

    Attributes:
        bitmaps: For each minute, a bit for each of its events, which is set if that is open.
        first_s: The start of the first of those.
        checksum: It covers the subscriptions and the open events.
    """

    subscriptions: Sequence[Subscription] = ()
    bitmaps: Mapping[int, bytes] = {}
    first_s: float = math.inf
    checksum: int = 0


class _Step(NamedTuple):
    """`source` is the checksum of the remainder with which it began."""

    cells: Packed = Packed()
    source: int = 0
    remainder: _Remainder = _Remainder()


class Present(NamedTuple):
    """The part of the data that has no steps yet.

    Attributes:
        slot: The first slot that may still change under steady traffic.
        events: Those of the minutes that are not stored, or have changed.
        until_s: The time up to which spans have been read.
    """

    slot: int
    events: Mapping[int, Table]
    until_s: float


@final
class Ledger:
    """Methods block, and raise like those of `Database`. Any thread may call them."""

    def __init__(self, database: Database, revision: int) -> None:
        self._database = database
        self._minutes = DigestTable(
            database, "messages", revision, Packed, lambda _: Packed(), lengths=(1,)
        )
        self._steps = DigestTable(
            database, "backlogs", revision, _Step, _merge, lengths=LENGTHS
        )
        self._retries = DigestTable(
            database, "retries", revision, Packed, _merge_retries, lengths=LENGTHS
        )
        """The attempts that the deliveries of each slot have repeated, if there are any."""
        self._lock = threading.RLock()
        self._open: tuple[int, Table] = 0, NO_EVENTS
        """The checksum and the open events of the latest remainder that was used."""

    def drop_outdated(self) -> None:
        """Remove what another revision has stored."""
        self._minutes.sequences()
        self._steps.sequences()
        self._retries.sequences()

    def replace(self, events: Mapping[int, Table]) -> None:
        """Replace the events of some minutes of one slot."""
        slot = min(events) // SLOT_MINUTES
        with self._lock, self._database.transaction():
            stored = self._minutes.numbers(_minutes_of(slot))
            changed = {
                minute: each.pack() if len(each.rows) else None
                for minute, each in events.items()
                if len(each.rows) or minute in stored
            }
            if changed:
                self._minutes.store(changed, 0)
                # If the slot has no events left, no step would notice the change.
                self._steps.store(dict.fromkeys((slot, *self._next_slot(slot))), 0)
                self._retries.store({slot: None}, 0)

    def _next_slot(self, slot: int) -> list[int]:
        """Return the first later slot that has events, if there is one."""
        minutes = self._minutes.numbers(range(_minutes_of(slot).stop, _END), limit=1)
        return [each // SLOT_MINUTES for each in minutes]

    def settle(self, end_slot: int, deadline_s: float = math.inf) -> bool:
        """Take the missing steps before a slot, and return whether all were taken in time."""
        with self._lock:
            minutes = self._minutes.numbers(range(end_slot * SLOT_MINUTES))
            slots = sorted({each // SLOT_MINUTES for each in minutes})
            missing = set(slots).difference(self._steps.numbers(range(end_slot)))
            has_changed = bool(missing)
            for slot in slots:
                if slot in missing:
                    if monotonic() > deadline_s:
                        return False
                    missing.update(self._take_step(slot))
            if has_changed:
                self._steps.merge_settled([end_slot, end_slot + 1])
                self._retries.merge_settled([end_slot, end_slot + 1])
            return True

    def _take_step(self, slot: int) -> list[int]:
        """Store the step of a slot, and return the next one if that has become invalid."""
        before = self._remainder_before(slot)
        settlement = self._settlement_of(slot, before)
        events = settlement.open_events
        remainder = _remainder(events, settlement.subscriptions)
        step = _Step(cells_of(settlement.closed()).pack(), before.checksum, remainder)
        invalid = [
            later
            for later in self._next_slot(slot)
            if self._step(later).source != remainder.checksum
        ]
        repeated = repeated_requests(settlement.events, slot * SLOT_MINUTES * 60)
        with self._database.transaction():
            self._steps.store({**dict.fromkeys(invalid), slot: step}, 0)
            self._retries.store({slot: repeated.pack() if repeated.lanes else None}, 0)
        self._open = remainder.checksum, events
        return invalid

    def cells(self, minutes: range, present: Present, *, is_coarse: bool) -> Table:
        """Return the cells that a `Tally` of some minutes needs.

        With `is_coarse`, they may have steps of `MERGED_MINUTES`.
        """
        with self._lock:
            self._repair(present)
            own, later, is_live = self._slots_of(minutes, present)
            steps = [
                *self._steps.covering(own, max_length=LENGTHS[0] if is_coarse else 1),
                *map(self._step, later),
            ]
            events = self._present_events(present) if is_live else None
        parts = [Table.unpack(each.cells, CELL) for each in steps]
        if events:
            parts.append(cells_of(Settlement(*events, present.until_s).current()))
        return Table.join([Table.empty(CELL), *parts])

    def fates(
        self, minutes: range, present: Present, is_wanted: Callable[[Table], bool]
    ) -> Iterator[tuple[Table, Table]]:
        """Yield the fates that may concern some minutes, with their events, newest step first.

        A step is repeated only if `is_wanted` accepts its cells.
        """
        with self._lock:
            self._repair(present)
            own, later, is_live = self._slots_of(minutes, present)
            slots = [*self._steps.numbers(own), *later]
            events = self._present_events(present) if is_live else None
        if events:
            settlement = Settlement(*events, present.until_s)
            yield settlement.current(), settlement.events
        for slot in reversed(slots):
            with self._lock:
                if not is_wanted(Table.unpack(self._step(slot).cells, CELL)):
                    continue
                settlement = self._settlement_of(slot, self._remainder_before(slot))
            yield settlement.closed(), settlement.events

    def repeated(self, minutes: range, present: Present) -> Table:
        """Return a table of `ATTEMPT` that includes the `repeated_requests` of some minutes."""
        slots = range(minutes.start // SLOT_MINUTES, present.slot)
        present_s = present.slot * SLOT_MINUTES * 60
        with self._lock:
            self._repair(present)
            digests = self._retries.covering(slots, alone=slots[:_UNMERGED_SLOTS])
            open_s = min(self._remainder_before(present.slot).first_s, present_s)
            is_live = open_s < minutes.stop * 60
            events = self._present_events(present)[0] if is_live else NO_EVENTS
        parts = [Table.unpack(each, ATTEMPT) for each in digests]
        return Table.join([*parts, repeated_requests(events, present_s)])

    def _repair(self, present: Present) -> None:
        """Take the steps that a round has invalidated since the view was prepared."""
        self.settle(present.slot, monotonic() + _MAX_REPAIR_S)

    def _slots_of(
        self, minutes: range, present: Present
    ) -> tuple[range, list[int], bool]:
        """Return the slots of some minutes, and the later ones that have closed their messages.

        The last value says whether the present has some of them too.
        """
        end = minutes[-1] // SLOT_MINUTES + 1
        own = range(minutes.start // SLOT_MINUTES, min(end, present.slot))
        if end > present.slot:
            return own, [], True
        later, first_s = [], self._remainder_before(end).first_s
        for slot in self._steps.numbers(range(end, present.slot)):
            if first_s >= minutes.stop * 60:
                break
            later.append(slot)
            first_s = self._step(slot).remainder.first_s
        return own, later, first_s < minutes.stop * 60

    def _step(self, slot: int) -> _Step:
        return self._steps.get(slot) or _Step()

    def _remainder_before(self, slot: int) -> _Remainder:
        earlier = self._steps.numbers(range(slot))
        return self._step(earlier[-1]).remainder if earlier else _Remainder()

    def _events(self, minute: int) -> Table:
        events = Table.unpack(self._minutes.get(minute) or Packed(), EVENT)
        events.rows["position"] = np.arange(len(events.rows))
        return events

    def _open_events(self, remainder: _Remainder) -> Table:
        if self._open[0] != remainder.checksum:
            parts = [NO_EVENTS]
            for minute, bitmap in remainder.bitmaps.items():
                events = self._events(minute)
                bits = np.unpackbits(np.frombuffer(bitmap, np.uint8))
                parts.append(events.where(bits[: len(events.rows)]))
            self._open = remainder.checksum, Table.join(parts)
        return self._open[1]

    def _settlement_of(self, slot: int, before: _Remainder) -> Settlement:
        own = map(self._events, self._minutes.numbers(_minutes_of(slot)))
        events = Table.join([self._open_events(before), *own])
        return Settlement(events, before.subscriptions, _minutes_of(slot).stop * 60)

    def _present_events(self, present: Present) -> tuple[Table, Sequence[Subscription]]:
        before = self._remainder_before(present.slot)
        stored = self._minutes.numbers(range(present.slot * SLOT_MINUTES, _END))
        own = [self._events(each) for each in stored if each not in present.events]
        parts = [self._open_events(before), *own, *present.events.values()]
        return Table.join(parts), before.subscriptions


def _minutes_of(slot: int) -> range:
    return range(slot * SLOT_MINUTES, (slot + 1) * SLOT_MINUTES)


def _remainder(events: Table, subscriptions: Sequence[Subscription]) -> _Remainder:
    """Describe open events, which are in time order."""
    rows, bitmaps = events.rows, {}
    minutes, firsts = np.unique(rows["start_s"] // 60, return_index=True)
    for minute, own in zip(
        minutes, np.split(rows["position"], firsts[1:]), strict=False
    ):
        bitmaps[int(minute)] = np.packbits(np.bincount(own) > 0).tobytes()
    # The codes of lanes depend on how the events were joined.
    names = np.array([zlib.crc32(repr(e).encode()) for e in events.lanes], np.uint32)
    content = rows.copy()
    content["lane"] = names.view(np.int32)[rows["lane"]]
    checksum = zlib.crc32(content.tobytes(), zlib.crc32(repr(subscriptions).encode()))
    first_s = float(rows["start_s"].min(initial=math.inf))
    return _Remainder(subscriptions, bitmaps, first_s, checksum + 1)


def _merge_retries(digests: Sequence[Packed]) -> Packed:
    parts = [Table.unpack(each, ATTEMPT) for each in digests]
    return in_steps(Table.join([NO_ATTEMPTS, *parts]), 0, 60).pack()


def _merge(steps: Sequence[_Step]) -> _Step:
    parts = [Table.unpack(each.cells, CELL) for each in steps]
    cells = Table.join([Table.empty(CELL), *parts])
    return _Step(merged(cells, MERGED_MINUTES).pack())
