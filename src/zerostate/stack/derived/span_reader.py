"""The charges of the requests that start in given minutes, and the counters of those minutes."""

import asyncio
import math
from collections import deque
from collections.abc import (
    Awaitable,
    Callable,
    Collection,
    Hashable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from dataclasses import replace
from typing import Final, NamedTuple, Self, TypeAlias, final

import numpy as np

from zerostate._base.caches import LruCache
from zerostate.stack.derived.counting import Counts, count_window
from zerostate.stack.derived.feed import FeedState
from zerostate.stack.derived.inferred_rates import InferredRates
from zerostate.stack.server.cpu_limiter import CPU_LIMITER
from zerostate.stack.server.memory_budget import MEMORY
from zerostate.stack.store.capabilities.span_samples import SpanSamples
from zerostate.trace_analysis.incidents.measure.charges import Charges, Signal
from zerostate.trace_analysis.incidents.measure.network_tasks import charges_with_tasks
from zerostate.trace_analysis.incidents.measure.summaries import with_shared_operations
from zerostate.trace_analysis.incidents.shared.isolation import Problems
from zerostate.trace_analysis.reading.columns.spans import (
    MARGIN_S,
    MAX_REQUEST_S,
    Spans,
    roots,
)
from zerostate.units import NS_PER_S

_MAX_BATCH_SPANS: Final = 120_000
_MAX_BATCH_MINUTES: Final = 720

_CACHE_BYTES: Final = 48 * 10**6
_CACHED_MINUTES: Final = 25
"""An open incident is explained again in every round, from this many recent minutes."""

_OPEN_BYTES: Final = 16 * 10**6
_OPEN_MINUTES: Final = 3
"""The newest minutes, whose charges are kept so that new spans extend them."""

_SAMPLE_BYTES: Final = 8 * 10**6
"""Enough for the samples of the minutes at both ends of a range."""

_NEAR_MINUTES: Final = 1 + MAX_REQUEST_S // 60
"""Spans within this distance of a minute may belong to its requests."""

_NAME_BYTES: Final = 400

MEASUREMENT: Final = "the measurement of some traces"
_MAX_ATTEMPTS: Final = 200
"""The parts of a batch that are tried in the search for the traces that cannot be measured."""

Observer: TypeAlias = Callable[[Spans, range], Awaitable[None]]
"""Receives the spans of a window before their inferred weights are looked up. Blocks."""


def batches(minutes: Iterable[int], counts: Mapping[int, int]) -> Iterator[list[int]]:
    """Group minutes, newest first, such that no batch has other spans between its minutes."""
    batch: list[int] = []
    spans = 0
    for minute in sorted(minutes, reverse=True):
        count = counts.get(minute, 0)
        if batch and (
            spans + count > MEMORY.scaled(_MAX_BATCH_SPANS)
            or batch[0] - minute >= _MAX_BATCH_MINUTES
            or any(each in counts for each in range(minute + 1, batch[-1]))
        ):
            yield batch[::-1]
            batch, spans = [], 0
        batch.append(minute)
        spans += count
    if batch:
        yield batch[::-1]


class Reading(NamedTuple):
    charges: Charges
    counts: Counts

    @classmethod
    def join(cls, parts: Sequence[Self]) -> Self:
        return cls(
            Charges.join([each.charges for each in parts]),
            Counts.join([each.counts for each in parts]),
        )

    @property
    def size_bytes(self) -> int:
        statements, requests, _, events, runs = self.counts
        names = sum(map(len, statements.names)) + _NAME_BYTES * len(requests.keys)
        rows = statements.rows.nbytes + requests.size_bytes
        rows += events.rows.nbytes + runs.rows.nbytes
        return _size_bytes(self.charges) + rows + names


@final
class SpanReader:
    """Unless they are sampled, the charges of a minute do not depend on the other minutes of its batch."""

    def __init__(
        self,
        samples: SpanSamples,
        problems: Problems,
        *,
        extends: bool = False,
        rates: InferredRates | None = None,
    ) -> None:
        """With `extends`, the caller must report all changes to `outdate`."""
        self._samples, self._problems, self._extends = samples, problems, extends
        self._rates = InferredRates() if rates is None else rates
        self._cache = LruCache[int, Charges](
            MEMORY.scaled(_CACHE_BYTES, _CACHE_BYTES // 4)
        )
        self._minute_samples = LruCache[Hashable, Spans](_SAMPLE_BYTES)
        self._open = LruCache[int, tuple[Reading, float]](
            MEMORY.scaled(_OPEN_BYTES, _OPEN_BYTES // 3)
        )
        """The reading of each minute, and the earliest start of the spans that it lacks."""
        self._open.is_pinned = True

    def release_windows(self) -> None:
        """Allow the results of `window` to be evicted, because no round needs them again."""
        self._cache.is_pinned = False

    def outdate(self, minute: int, since_s: float) -> None:
        """Note that the spans of a minute's requests have changed from a time on."""
        if since_s <= minute * 60:
            self._open.discard(minute)
        elif known := self._open.get(minute):
            entry = known[0], min(known[1], since_s)
            self._open.put(minute, entry, known[0].size_bytes)

    def next_batch(
        self, minutes: Collection[int], counts: Mapping[int, int]
    ) -> list[int]:
        """Return the first of the `batches`, with the minute before it if only its end changed.

        The margins of two reads would cover the same spans.
        """
        batch = next(batches(minutes, counts))
        previous = batch[0] - 1
        known = self._open.get(previous) if previous in minutes else None
        if known and previous * 60 + 30 <= known[1] < math.inf:
            return [previous, *batch]
        return batch

    async def read(
        self,
        batch: Sequence[int],
        counts: Mapping[int, int],
        observe: Observer | None = None,
    ) -> Reading:
        """Read one of the `batches` from the store."""
        with self._problems.isolate(MEASUREMENT):
            return await self._read(batch, counts, observe)
        # Only the minutes whose spans cannot be converted are omitted.
        if len(batch) == 1:
            window_s = range(batch[0] * 60, batch[0] * 60 + 60)
            return Reading(Charges.join([]), Counts.missing(window_s))
        halves = batch[: len(batch) // 2], batch[len(batch) // 2 :]
        return Reading.join([await self.read(e, counts, observe) for e in halves])

    async def count(self, batch: Sequence[int], counts: Mapping[int, int]) -> Reading:
        """Like `read`, but the result may lack the charges, which cost more than the counters."""
        window_s = range(batch[0] * 60, batch[-1] * 60 + 60)
        with self._problems.isolate(MEASUREMENT):
            spans = await self._whole_requests(window_s.start, window_s.stop, counts)
            counted = await count_window(self._samples, self._rates, spans, window_s)
            return Reading(Charges.join([]), counted)
        # This finds the minutes at fault, and keeps the others.
        return await self.read(batch, counts)

    async def count_part(
        self, minute: int, starts_ns: range, state: FeedState
    ) -> Reading:
        """Count the spans that start in a part of a minute. The result has no charges."""
        window_s = range(minute * 60, minute * 60 + 60)
        counted = Counts.missing(window_s)
        with self._problems.isolate(MEASUREMENT):
            spans = await self._sample_of_minute(minute, state)
            counted = await count_window(
                self._samples, self._rates, spans, window_s, starts_ns
            )
        return Reading(Charges.join([]), counted)

    async def _sample_of_minute(self, minute: int, state: FeedState) -> Spans:
        """Return a cached sample, because the start of a live range moves through its minute."""
        near = range(minute - _NEAR_MINUTES, minute + _NEAR_MINUTES + 1)
        key = state.epoch, minute, *(state.entries.get(each) for each in near)
        spans = self._minute_samples.get(key)
        if spans is None:
            spans = await self._whole_requests(
                minute * 60, minute * 60 + 60, state.counts
            )
            size_bytes = spans.rows.nbytes + spans.parents.nbytes + spans.links.nbytes
            size_bytes += _NAME_BYTES * (len(spans.shapes) + len(spans.origins))
            self._minute_samples.put(key, spans, size_bytes)
        return spans

    async def _read(
        self, batch: Sequence[int], counts: Mapping[int, int], observe: Observer | None
    ) -> Reading:
        first_s, end_s, kept = batch[0] * 60, (batch[-1] + 1) * 60, []
        if (known := self._open.get(batch[0])) and known[1] < math.inf:
            earlier, since_s = known
            charges = earlier.charges
            first_s = max(first_s, _first_affected_s(charges, since_s, batch[0]))
            charges = charges.where(charges.rows["request_start_s"] < first_s)
            kept = [Reading(charges, earlier.counts.during(range(first_s)))]
        spans = await self._whole_requests(first_s, end_s, counts)
        for minute in batch:
            self._cache.discard(minute)
        window_s = range(first_s, end_s)
        if observe:
            await observe(spans, window_s)
        counted = Counts.missing(window_s)
        with self._problems.isolate(MEASUREMENT):
            counted = await count_window(self._samples, self._rates, spans, window_s)

        def measure() -> Reading:
            with CPU_LIMITER:
                weighted = self._rates.weighted(spans)
                charges = _charges(weighted, first_s, end_s, self._problems)
                new = Reading(charges, counted)
                whole = Reading.join([*kept, new]) if kept else new
                # No later span can extend the minutes that are no longer near.
                distant = range(batch[0] - _NEAR_MINUTES, batch[-1] - _NEAR_MINUTES + 1)
                for minute in (*distant, *batch[:-_OPEN_MINUTES]):
                    self._open.discard(minute)
                for minute in batch[-_OPEN_MINUTES:] if self._extends else ():
                    times_s = range(minute * 60, minute * 60 + 60)
                    own = Reading(
                        _of_minute(whole.charges, minute), whole.counts.during(times_s)
                    )
                    self._open.put(minute, (own, math.inf), own.size_bytes)
                return whole._replace(charges=with_shared_operations(whole.charges))

        return await asyncio.to_thread(measure)

    async def window(
        self, first_s: int, end_s: int, counts: Mapping[int, int], now_s: float
    ) -> list[Charges]:
        """Return the charges of a range of entire minutes, which must be summarised."""
        self._cache.is_pinned = True
        minutes = [each for each in range(first_s // 60, end_s // 60) if each in counts]
        cached = {minute: self._cache.get(minute) for minute in minutes}
        for minute in minutes:
            known = self._open.get(minute)
            if cached[minute] is None and known and known[1] == math.inf:
                # The minute is unchanged since it was read for its summary.
                charges = await asyncio.to_thread(
                    with_shared_operations, known[0].charges
                )
                self._cache.put(minute, charges, _size_bytes(charges))
                cached[minute] = charges
        parts = [each for each in cached.values() if each is not None]
        missing = [minute for minute, each in cached.items() if each is None]
        for batch in batches(missing, counts):
            parts.append((await self.read(batch, counts)).charges)
            if batch[-1] > now_s / 60 - _CACHED_MINUTES:
                await asyncio.to_thread(self._remember, batch, parts[-1])
        return parts

    def _remember(self, batch: Sequence[int], charges: Charges) -> None:
        minutes = charges.rows["request_start_s"] // 60
        for minute in batch:
            part = replace(charges, rows=charges.rows.compress(minutes == minute))
            self._cache.put(minute, part, _size_bytes(part))

    async def _whole_requests(
        self, first_s: int, end_s: int, counts: Mapping[int, int]
    ) -> Spans:
        """Return the spans of a window that ends with a minute, and the rest of its requests."""
        spans = await self._spans(first_s, end_s)
        starts_s, times_s = spans.rows["start_s"], spans.rows["time_s"]
        is_own = (starts_s >= first_s) & (starts_s < end_s) & (times_s <= MAX_REQUEST_S)
        reach_s = float((starts_s + times_s)[is_own].max(initial=0))
        later = range(end_s // 60, int(reach_s + MARGIN_S) // 60 + 1)
        if reach_s > end_s + MARGIN_S and any(each in counts for each in later):
            spans = await self._spans(first_s, reach_s)
        return spans

    async def _spans(self, first_s: float, end_s: float) -> Spans:
        # A request that ends within the margin may have a child one margin later.
        first_s, end_s = (
            max(0, first_s - MARGIN_S),
            -(-end_s // MARGIN_S) * MARGIN_S + 2 * MARGIN_S,
        )
        return await self._samples.of_window(
            int(first_s) * NS_PER_S, int(end_s) * NS_PER_S - 1
        )


def _measurable(spans: Spans, problems: Problems) -> Charges:
    """Return the charges of spans, without the traces that cause an exception."""
    parts, pending, attempts = list[Charges](), deque([spans]), 0
    while pending and attempts < _MAX_ATTEMPTS:
        part, attempts = pending.popleft(), attempts + 1
        with problems.isolate(MEASUREMENT):
            parts.append(charges_with_tasks(part.detached()))
            continue
        # The traces that fail are usually alike, so each kind of root is tried separately.
        tops = part.rows.take(roots(part.parents))
        names = (tops[name] for name in ("origin", "shape", "trace_low"))
        if (keys := next((e for e in names if e.min() < e.max()), None)) is not None:
            distinct = np.unique(keys)
            is_low = keys < distinct[len(distinct) // 2]
            pending += [
                Spans.of_rows(part.rows[mask], part.shapes, part.origins, part.links)
                for mask in (is_low, ~is_low)
            ]
    return parts[0] if len(parts) == 1 else Charges.join(parts)


def _charges(spans: Spans, first_s: int, end_s: int, problems: Problems) -> Charges:
    charges = _measurable(spans, problems)
    rows = charges.rows
    is_long = rows["request_time_s"] > MAX_REQUEST_S
    rows["time_s"][is_long & charges.has_signal(Signal.OWN)] = np.nan
    starts_s = rows["request_start_s"]
    return replace(
        charges, rows=rows.compress((starts_s >= first_s) & (starts_s < end_s))
    )


def _first_affected_s(charges: Charges, since_s: float, minute: int) -> int:
    """Return the start of the first step with a request to which new spans may belong."""
    starts_s = charges.rows["request_start_s"]
    is_near = starts_s + charges.rows["request_time_s"] + MARGIN_S >= since_s
    first_s = starts_s[is_near].min(initial=min(since_s, minute * 60 + 59))
    return int(first_s) // MARGIN_S * MARGIN_S


def _of_minute(charges: Charges, minute: int) -> Charges:
    """Select a minute, without the names of others, which would otherwise accumulate."""
    own = charges.where(charges.rows["request_start_s"] // 60 == minute).compacted()
    used, own.rows["label"] = np.unique(own.rows["label"], return_inverse=True)
    return replace(own, labels=[own.labels[each] for each in used.tolist()])


def _size_bytes(charges: Charges) -> int:
    names = len(charges.series) + len(charges.labels) + len(charges.origins)
    return charges.rows.nbytes + _NAME_BYTES * names
