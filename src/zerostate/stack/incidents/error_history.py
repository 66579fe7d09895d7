"""The upkeep of the error groups' history as telemetry arrives, expires or is deleted."""

import asyncio
import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from time import monotonic
from typing import Final, final

import numpy as np

from zerostate.errors import QueryDeadlineError, StoreUnavailableError, ZeroStateError
from zerostate.stack.diagnosis.error_search import Failures, FailureSearch
from zerostate.stack.diagnosis.trace_sample import Window
from zerostate.stack.incidents.error_table import (
    PERIOD_NS,
    ErrorTable,
    Occurrences,
    Period,
)
from zerostate.stack.incidents.evaluator import INTERVAL_S, Evaluator
from zerostate.stack.incidents.records import DamagedError
from zerostate.stack.incidents.summariser import LIVE_S, RECENT_S, SLICE_S
from zerostate.stack.otlp import StatusCode
from zerostate.stack.server.periodic import PERIODIC
from zerostate.stack.store import LogQuery, Reader
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS
from zerostate.trace_analysis.changes.measure.arrays import combine, encode
from zerostate.units import NS_PER_S

READ_WAIT_S: Final = 10

_MAX_SEARCH_SPANS: Final = 500_000
"""Adjacent periods are searched together up to this size, which takes about a second."""

_MAX_AWAITED_SPANS: Final = 4 * _MAX_SEARCH_SPANS
"""A read does not wait for a larger backlog."""


@final
class ErrorHistory:
    """Keeps `table` up to date in rounds, in the database of an evaluator.

    It also works without `run`, in the rounds that reads start.
    """

    def __init__(
        self, reader: Reader, search: FailureSearch, evaluator: Evaluator
    ) -> None:
        self.table: Final = ErrorTable(evaluator.database)
        self._reader, self._search, self._evaluator = reader, search, evaluator
        self._lock = asyncio.Lock()
        self._rounds: set[asyncio.Task[None]] = set()
        self._next_round: asyncio.Task[None] | None = None
        self._backlog = 0
        self._examined: tuple[object, object] | None = None
        """The span counts and the arrivals that the table covers."""
        self._has_counted_logs = False

    async def run(self) -> None:
        try:
            await PERIODIC.repeat("error_history", self._upkeep, INTERVAL_S)
        finally:
            for each in self._rounds:
                each.cancel()

    async def catch_up(self, timeout_s: float = READ_WAIT_S) -> bool:
        """Wait until the table covers all acknowledged data, and return whether it does."""
        if self._backlog <= _MAX_AWAITED_SPANS or timeout_s == math.inf:
            with suppress(TimeoutError, ZeroStateError):
                async with asyncio.timeout(timeout_s if timeout_s < math.inf else None):
                    await self._round()
                    while self._backlog:
                        await self._round()
                    return True
        return False

    async def erase_deleted(self) -> None:
        """Remove what was derived from deleted telemetry, also from the file.

        Raises:
            ZeroStateError: A query or a write failed.
        """
        async with self._lock:
            periods = await asyncio.to_thread(self.table.periods)
            # A period may have gained as many spans as it lost.
            since_s = self._now_s() - RECENT_S
            recent = {
                number: Period()
                for number, each in periods.items()
                if each.searched_s > since_s and not each.is_expired
            }
            await asyncio.to_thread(self.table.store, recent)
            self._examined, self._has_counted_logs = None, False
            await self._refresh(math.inf, is_deleting=True)
            await asyncio.to_thread(self.table.erase_unsearchable)

    async def _upkeep(self) -> float | None:
        self._examined = None  # The evaluator may have rebuilt the database.
        await self._round()
        if self._backlog:
            return 0
        if math.isfinite(keep_s := max(self._evaluator.retention)):
            oldest_ns = int((self._now_s() - keep_s) * NS_PER_S)
            await asyncio.to_thread(self.table.expire, oldest_ns)
        return None

    async def _round(self) -> None:
        """Wait for a round that starts after this call. All waiting callers share it."""
        if (task := self._next_round) is None:
            # A round belongs to no request, so the limits of its first reader must not apply.
            task = asyncio.create_task(self._locked_round(), context=Context())
            self._next_round = task
            self._rounds.add(task)
            task.add_done_callback(self._rounds.discard)
        await asyncio.shield(task)

    async def _locked_round(self) -> None:
        async with self._lock:
            self._next_round = None
            try:
                await self._refresh(SLICE_S, is_deleting=False)
            except DamagedError as error:
                self._evaluator.damage = error
                if not await self._evaluator.catch_up():
                    raise StoreUnavailableError(str(error)) from error
                self._examined = None
                await self._refresh(SLICE_S, is_deleting=False)

    def _now_s(self) -> float:
        return self._evaluator.clock.wall_ns() / NS_PER_S

    async def _refresh(self, slice_s: float, *, is_deleting: bool) -> None:
        """Search the periods that have changed, newest first, and a backlog for `slice_s`."""
        sources, deadline_s = self._evaluator.sources, math.inf
        counts, arrivals = await sources.samples.minute_counts(), sources.arrivals()
        if arrivals is not None and self._examined == (counts, arrivals):
            return
        stored = await asyncio.to_thread(self.table.periods)
        current = await self._current_periods(counts, stored, is_deleting=is_deleting)
        is_deleting |= self._evaluator.is_deleting()
        deleted_from = -math.inf if is_deleting else math.inf
        if arrivals is None and not is_deleting:
            # Another stack may have deleted spans. The database expires only the oldest.
            oldest_s = self._now_s() - self._evaluator.retention.keep_s
            deleted_from = oldest_s * NS_PER_S / PERIOD_NS + 1
        expired, due = _changes(stored, current, deleted_from)
        for number in await asyncio.to_thread(self.table.periods_with_gaps):
            if number not in expired and _may_retry(number, stored, self._now_s()):
                due.setdefault(number, current[number])
        if expired:
            await asyncio.to_thread(self.table.store, expired)
        while due and monotonic() < deadline_s:
            self._backlog = sum(each.spans + 1 for each in due.values())
            batch = _next_batch(due, current)
            if (min(batch) + 1) * PERIOD_NS < (self._now_s() - LIVE_S) * NS_PER_S:
                deadline_s = min(deadline_s, monotonic() + slice_s)
            await self._search_periods(batch)
        self._backlog = sum(each.spans + 1 for each in due.values())
        if not due:
            self._examined, self._has_counted_logs = (counts, arrivals), True

    async def _current_periods(
        self,
        counts: Mapping[int, int],
        stored: Mapping[int, Period],
        *,
        is_deleting: bool,
    ) -> dict[int, Period]:
        now_s, spans = self._now_s(), Counter[int]()
        for minute, count in counts.items():
            spans[minute * MINUTE_NS // PERIOD_NS] += count
        # Counting reads all records, so later rounds cover only the periods of new spans.
        active = [
            number
            for number, count in spans.items()
            if number not in stored
            or stored[number].spans != count
            or stored[number].searched_s > now_s - RECENT_S
        ]
        first = min([int((now_s - RECENT_S) * NS_PER_S) // PERIOD_NS, *active])
        first = max(0, first) if self._has_counted_logs else 0
        logs = Counter({n: each.logs for n, each in stored.items() if n < first})
        if reader := self._evaluator.sources.logs:
            query = LogQuery(has_exception=True, start_ns=first * PERIOD_NS)
            try:
                for steps in (await reader.volume(query, PERIOD_NS)).values():
                    logs.update({first + step: count for step, count in steps.items()})
            except QueryDeadlineError:
                if is_deleting:  # The stored counts would hide the deleted records.
                    raise
                logs = Counter({n: each.logs for n, each in stored.items()})
        return {
            number: Period(spans[number], logs[number], searched_s=now_s)
            for number in {*spans, *logs, *stored}
        }

    async def _search_periods(self, periods: Mapping[int, Period]) -> None:
        numbers = sorted(periods)
        times_ns = numbers[0] * PERIOD_NS, (numbers[-1] + 1) * PERIOD_NS
        failures = await self._search.search(await Window.load(self._reader, times_ns))
        if failures.is_complete or len(numbers) == 1:
            found = await asyncio.to_thread(list, _occurrences(failures, numbers))
            if failures.has_log_gap:
                # Any service may have logged the records that are missing.
                found.append((numbers[0], Occurrences.gap(numbers[0])))
            elif failures.has_gap:
                found += await _gaps(self._reader, numbers[0])
            await asyncio.to_thread(self.table.store, periods, found)
            return
        middle = len(numbers) // 2
        for half in (numbers[middle:], numbers[:middle]):
            await self._search_periods({number: periods[number] for number in half})


def _changes(
    stored: Mapping[int, Period], current: Mapping[int, Period], deleted_from: float
) -> tuple[dict[int, Period], dict[int, Period]]:
    """Return the periods that retention has reduced, and those that need a search.

    A loss in period `deleted_from` or later is due to a deletion.
    """
    expired, due = {}, {}
    for number, new in current.items():
        old = stored.get(number, Period())
        if (new.spans, new.logs) == (old.spans, old.logs):
            continue
        has_shrunk = new.spans < old.spans or new.logs < old.logs
        has_grown = new.spans > old.spans or new.logs > old.logs
        if has_shrunk and number >= deleted_from:
            due[number] = new
        elif has_grown:
            due[number] = new._replace(is_expired=old.is_expired or has_shrunk)
        else:
            expired[number] = new._replace(is_expired=True, searched_s=old.searched_s)
    # A new span may explain a log record of the next or the previous period.
    for number in {each + step for each in due for step in (-1, 1)}:
        old = stored.get(number, Period())
        if old.logs and not old.is_expired and number not in expired:
            due.setdefault(number, current[number])
    return expired, due


def _may_retry(number: int, stored: Mapping[int, Period], now_s: float) -> bool:
    """Whether to search a period with a gap again, which may be due to a timeout.

    The delay doubles with each search, because a gap may also be permanent.
    """
    period = stored.get(number)
    if period is None or period.is_expired:
        return False
    age_s = period.searched_s - (number + 1) * PERIOD_NS / NS_PER_S
    return now_s - period.searched_s >= max(RECENT_S, age_s)


def _next_batch(
    due: dict[int, Period], current: Mapping[int, Period]
) -> dict[int, Period]:
    """Remove the newest periods from `due` that have no other telemetry between them."""
    newest, spans = max(due), 0
    batch: dict[int, Period] = {}
    for number in sorted((each for each in current if each <= newest), reverse=True):
        spans += current[number].spans
        if number not in due or (batch and spans > _MAX_SEARCH_SPANS):
            break
        batch[number] = due.pop(number)
    return batch


async def _gaps(reader: Reader, number: int) -> list[tuple[int, Occurrences]]:
    """Return a gap for each service that has failed spans in a period."""
    start_ns = number * PERIOD_NS
    # The rollups of a window include the minute in which it ends.
    window = await Window.load(reader, (start_ns, start_ns + PERIOD_NS - 1))
    failing = (row for row in window.rows if row.status == StatusCode.ERROR)
    gaps = {Occurrences.gap(number, row.service, row.environment) for row in failing}
    return [(number, each) for each in gaps]


def _occurrences(
    failures: Failures, numbers: Sequence[int]
) -> Iterator[tuple[int, Occurrences]]:
    if not len(failures.owners):
        return
    keys: dict[tuple[str, str, str, str], int] = {}
    own = (
        (each.group_id, each.environment, each.signature.service.name, each.version)
        for each in failures.diagnosed
    )
    codes = encode(own, keys)[failures.owners]
    # SQLite's integers are signed.
    starts_ns = failures.starts_ns.clip(0, np.iinfo(np.int64).max).astype(np.int64)
    # The origin of an error may precede the periods of the trace's other failed spans.
    places = np.searchsorted(numbers, starts_ns // PERIOD_NS).clip(0, len(numbers) - 1)
    examples, groups = combine(places, codes)
    firsts_ns, lasts_ns = starts_ns[examples], starts_ns[examples]
    np.minimum.at(firsts_ns, groups, starts_ns)
    np.maximum.at(lasts_ns, groups, starts_ns)
    known = list(keys)
    for row, first_ns, last_ns in zip(examples, firsts_ns, lasts_ns, strict=True):
        key = known[int(codes[row])]
        yield numbers[places[row]], Occurrences(*key, int(first_ns), int(last_ns))
