"""Sums that never fall, whatever becomes of the spans that they are of."""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable
from typing import Final, Generic, TypeVar, final

from zerostate.stack.store import Durations, Exemplar, MetricsQuery

MAX_SERIES: Final = 2_000
"""Series with sums of their own; all others are in one. With a histogram each, these are
some 6 MB of text."""

_SETTLED_MINUTES: Final = 60
"""For how long spans may come late and are counted all the same."""

FRESH_MINUTES: Final = 5
"""For how long they count at once: some stores add up all spans of the time that they are
asked about. What is older is asked for again after as many minutes."""

_Key = TypeVar("_Key")
Part = tuple[_Key, Durations, Exemplar | None]
_Sums = dict[_Key, tuple[Durations, Exemplar | None]]


@final
class RisingSums(Generic[_Key]):
    """Adds up durations from a minute on. For one caller at a time.

    What is older than an hour is remembered, not asked for again. Stores that keep less
    than that may count too little, but still never less than before.
    """

    def __init__(
        self,
        first_minute: int,
        ask: Callable[[MetricsQuery], Awaitable[Iterable[Part[_Key]]]],
        others: Callable[[_Key], _Key],
        bounds_ns: Iterable[int],
    ) -> None:
        """Begin.

        Args:
            first_minute: The first minute that counts.
            ask: Returns what there is to add up.
            others: Returns what stands for a series beyond `MAX_SERIES`.
            bounds_ns: Bounds of the histograms.
        """
        self._settled_until = self._fresh_from = first_minute
        self._ask = ask
        self._others = others
        self._bounds_ns = tuple(bounds_ns)
        self._settled: _Sums[_Key] = {}
        self._older: _Sums[_Key] = {}
        """Of all minutes before the fresh ones, the settled ones included."""

        self._shown: dict[_Key, tuple[int, ...]] = {}

    async def now(
        self, minute: int
    ) -> dict[_Key, tuple[tuple[int, ...], Exemplar | None]]:
        """Return numbers for each series, and maybe an example.

        The numbers are how many spans do not exceed each bound, how many there are, and how
        long they took together.

        Args:
            minute: The present one.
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
        answer = {}
        for key, (durations, example) in sums.items():
            up_to = durations.up_to(self._bounds_ns)
            numbers = (*up_to, durations.span_count, durations.total_ns)
            before = self._shown.get(key, numbers)
            self._shown[key] = tuple(map(max, numbers, before))
            answer[key] = (self._shown[key], example)
        return {
            key: answer.get(key, (shown, None)) for key, shown in self._shown.items()
        }

    async def _settle(self, until: int) -> None:
        """Remember what there is before a minute."""
        if until > self._settled_until:
            due = MetricsQuery(first_minute=self._settled_until, last_minute=until - 1)
            sums = await self._sums(due, self._settled)
            # Their spans may expire before the sums do.
            self._settled = {key: (some, None) for key, (some, _) in sums.items()}
            self._settled_until = until

    async def _sums(self, query: MetricsQuery, known: _Sums[_Key]) -> _Sums[_Key]:
        """Return what is known and what a query finds, by series."""
        found = await self._ask(query)
        parts: defaultdict[_Key, list[Durations]] = defaultdict(list)
        examples = {key: one for key, (_, one) in known.items() if one is not None}
        places = self._shown.keys() | known.keys()
        # Whoever has a place keeps it; those with most spans are the first to get one.
        for key, durations, example in sorted(
            found, key=lambda one: -one[1].span_count
        ):
            if key not in places and len(places) >= MAX_SERIES:
                key = self._others(key)  # noqa: PLW2901  # it has no series of its own
            places.add(key)
            parts[key].append(durations)
            if example is not None:
                examples[key] = max(example, examples.get(key, example))
        for key, (durations, _) in known.items():
            parts[key].append(durations)
        return {
            key: (Durations.union(some), examples.get(key))
            for key, some in parts.items()
        }
