"""Monotonic counters and histograms that are unaffected by span expiry."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, Generic, TypeVar, final

from zerostate.stack.store import Durations, Exemplar, MetricsQuery

MAX_SERIES: Final = 2_000
"""Cardinality limit; further series go to an overflow series. About 6 MB of exposition text."""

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
    ) -> None:
        """Start counting at `first_minute`.

        `overflow_key` maps a key to its overflow series once `MAX_SERIES` is reached.
        """
        self._settled_until = self._fresh_from = first_minute
        self._fetch = fetch
        self._overflow_key = overflow_key
        self._bounds_ns = tuple(bounds_ns)
        self._settled: _Sums[_Key] = {}
        self._older: _Sums[_Key] = {}
        """Totals before the recent window, including the settled ones."""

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
        for key, (durations, exemplar) in sums.items():
            up_to = durations.up_to(self._bounds_ns)
            values = (*up_to, durations.span_count, durations.total_ns)
            before = self._reported.get(key, values)
            self._reported[key] = tuple(map(max, values, before))
            current[key] = (self._reported[key], exemplar)
        return {
            key: current.get(key, (reported, None))
            for key, reported in self._reported.items()
        }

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
        admitted = self._reported.keys() | known.keys()
        # Existing series are never evicted; new ones are admitted by descending span
        # count.
        for key, durations, exemplar in sorted(
            rows, key=lambda part: -part[1].span_count
        ):
            if key not in admitted and len(admitted) >= MAX_SERIES:
                key = self._overflow_key(key)  # noqa: PLW2901  # overflow
            admitted.add(key)
            parts[key].append(durations)
            if exemplar is not None:
                exemplars[key] = max(exemplar, exemplars.get(key, exemplar))
        for key, (durations, _) in known.items():
            parts[key].append(durations)
        return {
            key: (Durations.union(histograms), exemplars.get(key))
            for key, histograms in parts.items()
        }
