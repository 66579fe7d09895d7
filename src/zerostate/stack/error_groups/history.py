"""The stored failures of each slot, and the history of error groups that follows from them."""

import asyncio
import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import partial
from time import monotonic
from typing import Final, NamedTuple, final

import numpy as np
from typing_extensions import override

from zerostate.errors import (
    StoreError,
    StoreUnavailableError,
)
from zerostate.stack.derived.consumer import Consumer, with_repair
from zerostate.stack.derived.digest_table import SLOT_MINUTES, DigestTable
from zerostate.stack.derived.feed import RECENT_S, FeedEntry, FeedState
from zerostate.stack.derived.limits import LIVE_S, SLICE_S
from zerostate.stack.error_groups.failures import Failures, Mark, has_mark
from zerostate.stack.error_groups.migration import successors
from zerostate.stack.error_groups.search import MAX_CUT_NS, FailureSearch, Part
from zerostate.stack.error_groups.table import (
    SLOT_NS,
    ErrorTable,
    Occurrences,
    Slot,
)
from zerostate.stack.otlp import StatusCode
from zerostate.stack.selection.window import Window
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store import Reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.stack.store.context.repeatable_reads import repeatable_reads
from zerostate.trace_analysis.reading.columns.arrays import encode
from zerostate.units import NS_PER_S

_MAX_SEARCH_SPANS: Final = 250_000
"""Adjacent slots are searched together up to this size, which takes about a second."""

_MAX_SEARCH_SLOTS: Final = 36


_PAST_EFFORT: Final = 10
"""A current slot is searched in many rounds, but a past one has only one search."""

_UPKEEP_INTERVAL_S: Final = 60

_REVISION: Final = 11
"""Raise it if the rules of grouping or the fields of `Failures` change."""

_ID_REVISION: Final = 9
"""Raise it too if the ids of groups change, which starts their `migration`."""


class _Due(NamedTuple):
    """Why a slot needs a search.

    Attributes:
        minute: The first minute whose failed traces may have changed.
        is_near_deletion: Whether its diagnoses may quote deleted telemetry.
    """

    minute: int
    is_near_deletion: bool = False


@final
class ErrorHistory(Consumer):
    """The consumer that searches the slots whose failures may have changed."""

    name = "error groups"
    # A read that times out still has to search its range.
    read_wait_s = 10.0

    def __init__(
        self, reader: Reader, search: FailureSearch, evaluator: Consumer
    ) -> None:
        super().__init__(evaluator.data)
        database = self.data.database
        self.table: Final = ErrorTable(database)
        self._digests = DigestTable(
            database, "errors", _REVISION, Failures, Failures.merged
        )
        self._reader, self._search, self._evaluator = reader, search, evaluator
        self._lock = asyncio.Lock()
        self._feed = FeedState({}, {}, 0, -1)
        self._sequences: dict[int, int] = {}
        self._due: dict[int, _Due] = {}
        self._needs_upkeep = True
        self._last_upkeep_s = 0.0
        self._needs_scrub = False
        self._cursor = 0
        self._waiting_reads = 0

    @property
    @override
    def cursor(self) -> int:
        return self._cursor

    @property
    @override
    def backlog(self) -> int:
        if self._feed.epoch != self.data.feed.state.epoch:
            # The next round determines what is due.
            return 1
        return sum(
            1
            + sum(
                self._feed.counts.get(n, 0) for n in _minutes(slot) if n >= due.minute
            )
            for slot, due in list(self._due.items())
        )

    @override
    async def catch_up(self, timeout_s: float | None = None) -> bool:
        self._waiting_reads += 1
        try:
            return await super().catch_up(timeout_s)
        finally:
            self._waiting_reads -= 1

    async def failures(self, window: Window, *, is_ready: bool) -> Failures:
        """Return the stored failures of a window, or search it if they are not ready."""
        start_ns, end_ns = window.requested_start_ns, window.end_ns

        def stored() -> Failures | None:
            slots = range(start_ns // SLOT_NS, (end_ns - 1) // SLOT_NS + 1)
            parts = [e.between(start_ns, end_ns) for e in self._digests.covering(slots)]
            if not all(parts):
                return None
            whole = Failures.join(list(filter(None, parts)))
            return whole.in_environment(window.environment).distinct()

        # The rounds report a database that fails.
        with suppress(StoreError), self.data.reporting_damage():
            if is_ready and (failures := await asyncio.to_thread(stored)):
                return failures
        return await self._search.search(window)

    @override
    async def erase_deleted(self) -> None:
        async with self._lock:
            await with_repair(self._erase_deleted, self._evaluator)

    async def _erase_deleted(self) -> None:
        feed = await self.data.feed.poll(follows_deletion=True)
        await asyncio.to_thread(self._follow, feed)
        await asyncio.to_thread(self._mark_distant_quotes)
        await self._refresh(slice_s=None)

    async def erase_history(self) -> None:
        """Remove the history of expired telemetry. Call it after `erase_deleted`."""
        async with self._lock:
            await asyncio.to_thread(self.table.erase_unsearchable)

    @override
    async def _run_round(self) -> None:
        async with self._lock:
            await with_repair(partial(self._refresh, SLICE_S), self._evaluator)
            if not self.backlog:
                self._cursor = self._feed.sequence

    async def _refresh(self, slice_s: float | None) -> None:
        """Search the slots that have changed, newest first.

        Args:
            slice_s: The time limit for past slots, or None to search all of them.
        """
        # A poll would find spans that the evaluator has yet to read, which need a search.
        follows_evaluator = (
            self.data.is_scheduled and not self._evaluator.health.problem
        )
        feed = self.data.feed.state
        # The feed of a new epoch is empty until it is polled.
        if (
            self._waiting_reads
            or not follows_evaluator
            or feed.epoch != self._feed.epoch
        ):
            feed = await self.data.feed.poll()
        await asyncio.to_thread(self._follow, feed)
        now_s = self.data.now_s()
        if self._is_upkeep_due(now_s):
            await asyncio.to_thread(self._retry_gaps, now_s)
        await self._search_live_slots(now_s)
        await self._search_past_slots(now_s, slice_s)
        if not self._due and self._is_upkeep_due(now_s):
            await asyncio.to_thread(self._tidy, now_s)

    def _is_upkeep_due(self, now_s: float) -> bool:
        return self._needs_upkeep or now_s - self._last_upkeep_s >= _UPKEEP_INTERVAL_S

    async def _search_live_slots(self, now_s: float) -> None:
        while self._due:
            batch = self._next_batch()
            if not _is_live(batch[0], now_s):
                return
            with repeatable_reads():
                await self._search_slots(batch, now_s)

    async def _search_past_slots(self, now_s: float, slice_s: float | None) -> None:
        """Search at least one batch, if any is due, and more until `slice_s` has passed."""
        start_s = monotonic()
        while self._due:
            self._needs_upkeep = True
            with repeatable_reads():
                await self._search_slots(self._next_batch(), now_s)
            if slice_s is not None and monotonic() - start_s >= slice_s:
                return

    def _follow(self, feed: FeedState) -> None:
        cursor, due = self._feed.sequence, dict(self._due)
        if feed.epoch != self._feed.epoch:
            cursor, self._cursor, self._sequences = 0, 0, self._digests.sequences()
            due = {
                number: _Due(0)
                for number, each in self.table.slots().items()
                if (each.spans or each.logs) and number not in self._sequences
            }
        for minute, entry in feed.changes_since(cursor).items():
            for number in _affected_slots(minute, feed):
                known = max(self._sequences.get(number, 0), cursor)
                is_used = number in self._sequences or any(_totals(number, feed)[:2])
                if is_used and entry.sequence > known:
                    old = due.get(number, _Due(minute))
                    is_near_deletion = old.is_near_deletion or entry.deleted > known
                    due[number] = _Due(min(old.minute, minute - 1), is_near_deletion)
        self._feed, self._due = feed, due

    def _mark_distant_quotes(self) -> None:
        for number in self._sequences:
            failures = self._digests.get(number)
            if failures and has_mark(failures.rows, Mark.QUOTES_OTHER_LOG).any():
                self._due[number] = _Due(0, is_near_deletion=True)

    def _retry_gaps(self, now_s: float) -> None:
        if numbers := self.table.slots_with_gaps():
            stored = self.table.slots()
            retried = (each for each in numbers if _may_retry(each, stored, now_s))
            self._due = dict.fromkeys(retried, _Due(0)) | self._due

    def _tidy(self, now_s: float) -> None:
        self._digests.merge_settled([n for n in self._sequences if _is_live(n, now_s)])
        retention = self.data.retention
        if math.isfinite(keep_s := max(retention.keep_s, retention.keep_incidents_s)):
            self.table.expire(int((now_s - keep_s) * NS_PER_S))
        if self._needs_scrub:
            # After a backup has finished reading, a later round succeeds.
            with suppress(StoreUnavailableError):
                self.data.database.scrub()
                self._needs_scrub = False
        self._needs_upkeep, self._last_upkeep_s = False, now_s

    def _next_batch(self) -> list[int]:
        """Return the newest due slots that have no other telemetry between them."""
        batch, spans, newest = list[int](), 0, max(self._due)
        for number in range(newest, newest - _MAX_SEARCH_SLOTS, -1):
            spans += _totals(number, self._feed).spans
            if batch and spans > MEMORY.scaled(_MAX_SEARCH_SPANS):
                break
            if number in self._due:
                batch.append(number)
            elif number in self._sequences:
                break
        return batch[::-1]

    async def _search_slots(self, numbers: Sequence[int], now_s: float) -> None:
        parts = await asyncio.to_thread(lambda: [self._part(n, now_s) for n in numbers])
        if not (results := await self._search.search_parts(parts, self._feed)):
            middle = len(numbers) // 2
            for half in (numbers[middle:], numbers[:middle]):
                await self._search_slots(half, now_s)
            return
        found, gaps = dict(zip(numbers, results, strict=True)), []
        for number, failures in found.items():
            if failures.has_log_gap:
                # Any service may have logged the records that are missing.
                gaps.append((number, Occurrences.gap(number)))
            elif failures.has_gap:
                gaps += await _gaps(self._reader, number)
        await asyncio.to_thread(self._store, found, gaps, now_s)

    def _part(self, number: int, now_s: float) -> Part:
        due, earlier = self._due[number], self._digests.get(number)
        if earlier is None or due.is_near_deletion:
            earlier = Failures()
        elif _last(number, self._feed).expired > self._sequences.get(number, 0):
            # The record that represents a shape may be gone.
            earlier = earlier.where(~has_mark(earlier.rows, Mark.LOGGED))
        is_growing = earlier.data or self.data.is_busy()
        effort = 1 if is_growing and _is_live(number, now_s) else _PAST_EFFORT
        start_ns, since_ns = number * SLOT_NS, max(0, due.minute) * MINUTE_NS
        logged = max(_last(each, self._feed).logged for each in (number, number + 1))
        return Part(
            start_ns,
            start_ns + SLOT_NS,
            earlier,
            since_ns,
            effort,
            has_new_records=logged > self._sequences.get(number, 0),
        )

    def _store(
        self,
        found: Mapping[int, Failures],
        gaps: Sequence[tuple[int, Occurrences]],
        now_s: float,
    ) -> None:
        stored, feed = self.table.slots(min(found), max(found)), self._feed
        slots = {n: self._slot(n, stored.get(n, Slot()), now_s) for n in found}
        digests = {
            number: found[number].condensed() if each.spans or each.logs else None
            for number, each in slots.items()
        }
        occurrences = [(n, e) for n, own in found.items() for e in _occurrences(own)]
        with self.data.database.transaction():
            # The sequence numbers of a database that has been rebuilt start over.
            if feed.epoch == self.data.feed.state.epoch:
                self.table.start_revision(_ID_REVISION)
                self._migrate(found, slots)
                for number in found:
                    self._forget_deleted(number)
                self.table.store(slots, [*occurrences, *gaps])
                self._digests.store(digests, feed.sequence)
        for number, digest in digests.items():
            last, known = _last(number, feed), self._sequences.get(number, 0)
            self._needs_scrub |= max(last.expired, last.deleted) > known
            del self._due[number]
            self._sequences[number] = feed.sequence
            if digest is None:
                del self._sequences[number]

    def _migrate(
        self, found: Mapping[int, Failures], slots: Mapping[int, Slot]
    ) -> None:
        """Link the groups of the slots that no search has seen since an upgrade."""
        renamed = {
            pair
            for number in found.keys() - self._sequences.keys()
            # Without its log record, for example, the same span has another diagnosis.
            if not slots[number].is_expired
            for pair in successors(self.table.predating_upgrade(number), found[number])
        }
        self.table.add_successors(renamed, inherits_state=True)

    def _slot(self, number: int, old: Slot, now_s: float) -> Slot:
        new, last = _totals(number, self._feed), _last(number, self._feed)
        known = self._sequences.get(number, 0)
        # The feed knows nothing of the time before an upgrade or a recovery.
        has_shrunk = not known and (new.spans < old.spans or new.logs < old.logs)
        is_expired = old.is_expired or last.expired > known or has_shrunk
        return new._replace(is_expired=is_expired, searched_s=now_s)

    def _forget_deleted(self, number: int) -> None:
        """Remove the occurrences that a deletion may have removed from a slot.

        The search finds those again that remain. The groups that the last digest lacks had
        expired before the deletion, so they are kept.
        """
        if _last(number, self._feed).deleted > self._sequences.get(number, 0):
            earlier = self._digests.get(number)
            self.table.forget(
                number, None if earlier is None else _occurrences(earlier)
            )


def _minutes(slot: int) -> range:
    return range(slot * SLOT_MINUTES, (slot + 1) * SLOT_MINUTES)


def _entries(slot: int, feed: FeedState) -> list[FeedEntry]:
    return [feed.entries[each] for each in _minutes(slot) if each in feed.entries]


def _totals(slot: int, feed: FeedState) -> Slot:
    entries = _entries(slot, feed)
    return Slot(sum(e.spans for e in entries), sum(e.exceptions for e in entries))


def _last(slot: int, feed: FeedState) -> FeedEntry:
    """Return the highest sequence numbers among the minutes of a slot."""
    return FeedEntry._make(
        map(max, zip(FeedEntry(), *_entries(slot, feed), strict=True))
    )


def _affected_slots(minute: int, feed: FeedState) -> range:
    """Return the slots whose failures may depend on the telemetry of a minute.

    A failed span has parents before it, and a logged exception on either side.
    """
    entry, reach = feed.entries[minute], MAX_CUT_NS // MINUTE_NS
    previous = (minute - reach) // SLOT_MINUTES
    has_logs = entry.exceptions or entry.deleted or _totals(previous, feed).logs
    first = previous if has_logs else (minute - 1) // SLOT_MINUTES
    return range(first, (minute + reach) // SLOT_MINUTES + 1)


def _is_live(slot: int, now_s: float) -> bool:
    return (slot + 1) * SLOT_NS >= (now_s - LIVE_S) * NS_PER_S


def _may_retry(number: int, stored: Mapping[int, Slot], now_s: float) -> bool:
    """Whether to search a slot with a gap again, which may be due to a timeout.

    The delay doubles with each search, because a gap may also be permanent.
    """
    slot = stored.get(number)
    if slot is None or slot.is_expired:
        return False
    age_s = slot.searched_s - (number + 1) * SLOT_NS / NS_PER_S
    return now_s - slot.searched_s >= max(RECENT_S, age_s)


async def _gaps(reader: Reader, number: int) -> list[tuple[int, Occurrences]]:
    """Return a gap for each service that has failed spans in a slot."""
    start_ns = number * SLOT_NS
    # The rollups of a window include the minute in which it ends.
    window = await Window.load(reader, (start_ns, start_ns + SLOT_NS - 1))
    failing = (row for row in window.rows if row.status == StatusCode.ERROR)
    gaps = {Occurrences.gap(number, row.service, row.environment) for row in failing}
    return [(number, each) for each in gaps]


def _occurrences(failures: Failures) -> Iterator[Occurrences]:
    rows, keys = (
        failures.rows[failures.rows["cause"] >= 0],
        dict[tuple[str, str, str, str], int](),
    )
    own = (
        (each.group_id, each.environment, each.signature.service.name, each.version)
        for each in failures.causes
    )
    codes = encode(own, keys)[rows["cause"]]
    # SQLite's integers are signed.
    starts_ns = rows["start_ns"].clip(0, np.iinfo(np.int64).max)
    for key, code in keys.items():
        times_ns = starts_ns[codes == code]
        yield Occurrences(*key, int(times_ns.min()), int(times_ns.max()))
