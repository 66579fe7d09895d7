"""Monotonic counters and histograms that are unaffected by span expiry."""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Hashable, Iterable
from itertools import accumulate
from operator import add, sub
from typing import Final, Generic, TypeVar, final

from zerostate.stack.store import Durations, Exemplar, MetricsQuery

MAX_SERIES: Final = 2_000
"""Cardinality limit; further series go to an overflow series. About 6 MB of exposition text.

A service may add a series only while its series count is below the remaining capacity,
so a noisy service takes at most half of that capacity.
"""

MAX_OVERFLOW_SERIES: Final = 1_000
"""Additional capacity for per-service overflow series."""

_SETTLED_MINUTES: Final = 60
"""Maximum delay after which a late span is still counted."""

FRESH_MINUTES: Final = 5
"""Recent window that is queried on every scrape; older minutes are refreshed at this interval.

The window is short because some stores scan every span in the queried range.
"""

_Key = TypeVar("_Key")
Part = tuple[_Key, Durations, Exemplar | None]
_Sums = dict[_Key, tuple[Durations, Exemplar | None]]


@final
class CumulativeCounters(Generic[_Key]):
    """Cumulative duration histograms since a start minute. Not safe for concurrent use.

    Totals older than an hour are cached. A store with a shorter retention may
    undercount, but the counters never decrease.
    """

    def __init__(
        self,
        first_minute: int,
        fetch: Callable[[MetricsQuery], Awaitable[Iterable[Part[_Key]]]],
        overflow_key: Callable[[_Key], _Key],
        bounds_ns: Iterable[int],
        service_of: Callable[[_Key], Hashable] = lambda _: None,
    ) -> None:
        """Start counting at `first_minute`.

        `overflow_key` maps a key to its overflow series. Repeated application yields
        increasingly coarse keys; the coarsest key maps to itself.
        """
        self._settled_until = self._fresh_from = first_minute
        self._fetch = fetch
        self._overflow_key = overflow_key
        self._service_of = service_of
        self._admitted: set[_Key] = set()
        self._series_counts: Counter[Hashable] = Counter()
        self._bounds_ns = tuple(bounds_ns)
        self._settled: _Sums[_Key] = {}
        self._older: _Sums[_Key] = {}
        """Totals for the minutes before the recent window, including the cached totals."""

        self._reported: dict[_Key, tuple[int, ...]] = {}

    async def collect(
        self, minute: int
    ) -> dict[_Key, tuple[tuple[int, ...], Exemplar | None]]:
        """Return the values and the optional exemplar of each series at the current `minute`.

        The values are the cumulative bucket counts, then the span count and the total
        duration.
        """
        if minute - self._fresh_from >= 2 * FRESH_MINUTES:
            await self._settle(minute - _SETTLED_MINUTES)
            self._fresh_from = minute - FRESH_MINUTES
            older = MetricsQuery(
                first_minute=self._settled_until, last_minute=self._fresh_from - 1
            )
            self._older = await self._sums(older, self._settled)
        fresh = MetricsQuery(first_minute=self._fresh_from)
        sums = await self._sums(fresh, self._older)
        current = {}
        for key, (durations, _) in sums.items():
            up_to = durations.up_to(self._bounds_ns)
            current[key] = (*up_to, durations.span_count, durations.total_ns)
        zeros = (0,) * (len(self._bounds_ns) + 2)
        # The store may move reported spans to an overflow series later. A counter cannot
        # decrease, so the overflow series omits them instead.
        surplus: dict[_Key, tuple[int, ...]] = {}
        for key in sorted(self._reported.keys() | current.keys(), key=self._depth)[
            ::-1
        ]:
            own = tuple(map(sub, current.get(key, zeros), surplus.get(key, zeros)))
            *counts, total_ns = map(max, own, self._reported.get(key, zeros))
            self._reported[key] = (*accumulate(counts, max), total_ns)
            if self._reported[key] != own:
                target = self._overflow_key(key)
                if target not in self._admitted:
                    target = self._overflow_key(target)
                excess = map(sub, self._reported[key], own)
                surplus[target] = tuple(map(add, excess, surplus.get(target, zeros)))
        return {
            key: (values, sums[key][1] if key in sums else None)
            for key, values in self._reported.items()
        }

    def _depth(self, key: _Key) -> int:
        """Return the number of overflow levels above `key`."""
        coarser = self._overflow_key(key)
        return 0 if coarser == key else 1 + self._depth(coarser)

    def _admit(self, key: _Key) -> _Key:
        """Return the series in which `key` is counted. Series are never evicted."""
        if key in self._admitted:
            return key
        depth, service = self._depth(key), self._service_of(key)
        free = MAX_SERIES - len(self._admitted)
        if depth > 1:
            fits = self._series_counts[service] < free
        else:
            fits = depth == 0 or free + MAX_OVERFLOW_SERIES > 0
        if not fits:
            return self._admit(self._overflow_key(key))
        self._admitted.add(key)
        self._series_counts[service] += 1
        return key

    async def _settle(self, until: int) -> None:
        """Cache the totals before minute `until`."""
        if until > self._settled_until:
            due = MetricsQuery(first_minute=self._settled_until, last_minute=until - 1)
            sums = await self._sums(due, self._settled)
            # Drop the exemplars: their spans may expire before the totals do.
            self._settled = {
                key: (histograms, None) for key, (histograms, _) in sums.items()
            }
            self._settled_until = until

    async def _sums(self, query: MetricsQuery, known: _Sums[_Key]) -> _Sums[_Key]:
        """Return `known` merged with the results of `query`, by series."""
        rows = await self._fetch(query)
        parts: defaultdict[_Key, list[Durations]] = defaultdict(list)
        exemplars = {
            key: slowest for key, (_, slowest) in known.items() if slowest is not None
        }
        # The busiest series are admitted first.
        for wanted, durations, exemplar in sorted(
            rows, key=lambda part: -part[1].weight
        ):
            key = self._admit(wanted)
            parts[key].append(durations)
            if exemplar is not None:
                exemplars[key] = max(exemplar, exemplars.get(key, exemplar))
        for key, (durations, _) in known.items():
            parts[key].append(durations)
        return {
            key: (Durations.union(histograms), exemplars.get(key))
            for key, histograms in parts.items()
        }
