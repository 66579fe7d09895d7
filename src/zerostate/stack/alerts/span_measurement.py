"""The measurement of a rule with a TraceQL metrics query."""

import asyncio
import math
from collections.abc import AsyncIterator, Mapping
from dataclasses import dataclass, field
from typing import Final, TypeAlias, final

from typing_extensions import override

from zerostate.errors import QueryDeadlineError
from zerostate.stack.alerts.measurement import (
    MAX_SERIES,
    Measurement,
    Sample,
    check_size,
)
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.alerts.span_expression import (
    SpanExpression,
    count_grouping,
    grouping,
)
from zerostate.stack.server.availability import Availability
from zerostate.stack.store import Reader, SeriesQuery
from zerostate.stack.store.model.coverage import Coverage
from zerostate.stack.store.model.records import Labels
from zerostate.stack.traceql.syntax import SeriesExpression
from zerostate.units import NS_PER_S

SILENCE_NS: Final = 24 * 3600 * NS_PER_S
"""How long a group counts as 0 after its last span. A retired service then resolves."""

_MAX_BACKTEST_SERIES: Final = 10_000
"""Maximum number of series in a query of several windows, which limits CPU time."""

_MAX_STEPS: Final = 300
"""Maximum number of steps per query, which limits memory use."""

_SILENCE_STEP_NS: Final = 900 * NS_PER_S

_Grouping: TypeAlias = tuple[str, ...]


@dataclass(frozen=True, slots=True)
class _Window:
    """The value of each metrics function of a rule, over the spans that ended in a window."""

    end_ns: int
    values: Mapping[SeriesExpression, dict[Labels, float]]
    estimated: set[Labels] = field(default_factory=set)
    """The groups that include sampled spans."""


@final
class SpanMeasurement(Measurement):
    """A measurement that remembers which groups had spans."""

    def __init__(
        self,
        rule: Rule,
        expression: SpanExpression,
        reader: Reader,
        known_from_ns: int,
        availability: Availability | None,
    ) -> None:
        super().__init__(rule, known_from_ns, availability)
        self._expression = expression
        self._reader = reader
        self._leaves = tuple(dict.fromkeys(expression.leaves()))
        self._last_seen_ns: dict[_Grouping, dict[Labels, int]] = {
            by: {} for leaf in self._leaves if (by := count_grouping(leaf))
        }
        remembers = expression.holds_for_silent_group()
        self._memory_ns = SILENCE_NS if remembers else 0
        self._needs_history = remembers

    @override
    async def sample(self, end_ns: int) -> Sample:
        [window] = await self._windows(end_ns)
        return self._sample_of(window)

    @override
    async def history(self, ends_ns: range) -> AsyncIterator[list[Sample]]:
        range_ns = self._rule.range_ns
        # Evaluations that are `passes` apart share a grid of windows, and so one query.
        passes = range_ns // math.gcd(range_ns, ends_ns.step)
        stride = passes * ends_ns.step // range_ns
        chunk_size = passes * max(1, _MAX_STEPS // stride)
        for offset in range(0, len(ends_ns), chunk_size):
            chunk = ends_ns[offset : offset + chunk_size]
            windows: list[_Window] = []
            for number, end_ns in enumerate(chunk[:passes]):
                count = (len(chunk[number::passes]) - 1) * stride + 1
                windows += (await self._windows(end_ns, count))[::stride]
            windows.sort(key=lambda window: window.end_ns)
            yield await asyncio.to_thread(list, map(self._sample_of, windows))

    @override
    async def stored_groups(self, end_ns: int) -> list[Labels]:
        leaves = [leaf for leaf in self._leaves if grouping(leaf)]
        range_ns = self._rule.range_ns + self._memory_ns
        groups: list[Labels] = [] if leaves else [()]
        for leaf in leaves:
            query = SeriesQuery(
                metrics=leaf,
                start_ns=max(0, end_ns - range_ns),
                end_ns=end_ns,
                step_ns=range_ns,
                by_end=True,
            )
            page = await self._reader.series(query)
            if page.is_partial:
                raise QueryDeadlineError(
                    "the query for the spans of an alert timed out"
                )
            groups += (each.labels[: len(grouping(leaf))] for each in page.series)
        return groups

    async def _windows(self, first_end_ns: int, count: int = 1) -> list[_Window]:
        """Query `count` adjacent windows. The first call must have the earliest one.

        Raises:
            QueryDeadlineError: The query timed out.
            InvalidQueryError: Several windows have too many series in total.
        """
        range_ns = self._rule.range_ns
        if self._needs_history:
            await self._load_history(first_end_ns - range_ns)
        windows = [
            _Window(first_end_ns + step * range_ns, {leaf: {} for leaf in self._leaves})
            for step in range(count)
        ]
        first_ns, _ = await self._reader.start_range() or (0, 0)
        for leaf in self._leaves:
            query = self._query(leaf, windows[-1].end_ns, range_ns, count, first_ns)
            page = await self._reader.series(query)
            if page.is_partial:
                raise QueryDeadlineError(
                    f"query timed out after {query.timeout_s:.0f} s; shorten the rule's range"
                )
            if count > 1:
                check_size(len(page.series), _MAX_BACKTEST_SERIES)
            for step, group in page.estimated:
                windows[step].estimated.add(group)
            # The store pads a count with zeros, even before its group first appears.
            absent = (None, 0) if _is_padded(leaf) else (None,)
            steps = [window.values[leaf] for window in windows]
            for series in page.series:
                for values, value in zip(steps, series.values, strict=True):
                    if value is not None and value not in absent:
                        values[series.labels] = value
        return windows

    def _sample_of(self, window: _Window) -> Sample:
        is_complete = self._is_complete(window.end_ns, self._rule.range_ns)
        values = self._values(window, is_complete=is_complete)
        silent = self._expression.silent_value(window.values)
        return Sample(
            window.end_ns,
            values,
            is_complete,
            window.estimated,
            silent_value=None if self._expression.holds(silent) else silent,
        )

    def _values(self, window: _Window, *, is_complete: bool) -> Mapping[Labels, float]:
        """Return the value of each series. Pass windows in chronological order.

        Raises:
            InvalidQueryError: The condition holds for more than `MAX_SERIES` series.
        """
        for leaf, values in window.values.items():
            by = grouping(leaf)
            if (seen := self._last_seen_ns.get(by)) is not None:
                seen.update((labels[: len(by)], window.end_ns) for labels in values)
        expired_ns = window.end_ns - self._memory_ns
        self._last_seen_ns = {
            by: {group: at_ns for group, at_ns in seen.items() if at_ns >= expired_ns}
            for by, seen in self._last_seen_ns.items()
        }
        expression = self._expression
        operands = dict(window.values)
        for leaf in self._leaves:
            if (counted_by := count_grouping(leaf)) is not None:
                groups = self._last_seen_ns.get(counted_by, [()])
                operands[leaf] = dict.fromkeys(groups, 0.0) | operands[leaf]
        result = expression.evaluate(operands)
        if not is_complete:
            # The count of a part of the window would look like a loss of traffic.
            result = {key: v for key, v in result.items() if not expression.holds(v)}
            if not expression.holds_without_spans():
                result |= expression.evaluate(window.values)
        check_size(sum(map(expression.holds, result.values())), MAX_SERIES)
        return result

    async def _load_history(self, end_ns: int) -> None:
        """Find the groups that had spans before `end_ns`. A timeout omits the oldest."""
        steps = SILENCE_NS // _SILENCE_STEP_NS
        for leaf in self._leaves:
            if not (by := count_grouping(leaf)):
                continue
            seen = self._last_seen_ns[by]
            query = self._query(leaf, end_ns, _SILENCE_STEP_NS, steps)
            for series in (await self._reader.series(query)).series:
                last = max((n for n, v in enumerate(series.values) if v), default=0)
                at_ns = query.start_ns + (last + 1) * _SILENCE_STEP_NS
                seen[series.labels] = max(at_ns, seen.get(series.labels, 0))
        self._needs_history = False

    def _query(
        self,
        leaf: SeriesExpression,
        end_ns: int,
        step_ns: int,
        steps: int,
        first_ns: int = 0,
    ) -> SeriesQuery:
        return SeriesQuery(
            metrics=leaf,
            start_ns=end_ns - steps * step_ns,
            end_ns=end_ns,
            step_ns=step_ns,
            extrapolate=self._expression.extrapolate,
            by_end=True,
            coverage=Coverage(first_ns),
        )


def _is_padded(leaf: SeriesExpression) -> bool:
    function = getattr(leaf.measure, "function", None)
    return count_grouping(leaf) is not None or function == "histogram_over_time"
