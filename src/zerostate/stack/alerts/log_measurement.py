"""The measurement of a rule that counts log records."""

import math
from bisect import bisect_left
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import replace
from itertools import accumulate
from typing import Final, final

from typing_extensions import override

from zerostate.errors import InvalidQueryError
from zerostate.stack.alerts.log_expression import LogExpression
from zerostate.stack.alerts.measurement import Measurement, Sample
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.selection.log_queries import in_namespace
from zerostate.stack.server.availability import Availability
from zerostate.stack.store import LogQuery, LogReader
from zerostate.stack.store.model.records import Labels
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT

_BATCH_WINDOWS: Final = 1_440
"""A backtest counts this many windows with one query: a day at the default interval."""


@final
class LogMeasurement(Measurement):
    """The number of records whose timestamps are in a window, without its end."""

    def __init__(
        self,
        rule: Rule,
        expression: LogExpression,
        logs: LogReader | None,
        known_from_ns: int,
        availability: Availability | None,
    ) -> None:
        super().__init__(rule, known_from_ns, availability)
        self._expression = expression
        self._logs = logs

    @override
    async def sample(self, end_ns: int) -> Sample:
        [sample] = await self._samples(range(end_ns, end_ns + 1, self._rule.range_ns))
        return sample

    @override
    async def history(self, ends_ns: range) -> AsyncIterator[list[Sample]]:
        for offset in range(0, len(ends_ns), _BATCH_WINDOWS):
            yield await self._samples(ends_ns[offset : offset + _BATCH_WINDOWS])

    @override
    async def stored_groups(self, end_ns: int) -> list[Labels]:
        # Its labels are those of the rule, so no deletion concerns them.
        return [()]

    async def _samples(self, ends_ns: range) -> list[Sample]:
        range_ns = self._rule.range_ns
        step_ns = math.gcd(range_ns, ends_ns.step)
        counts = await self._counts(ends_ns[0] - range_ns, ends_ns[-1], step_ns)
        starts_ns = sorted(counts)
        totals = [0, *accumulate(counts[each] for each in starts_ns)]

        def count_before(time_ns: int) -> int:
            return totals[bisect_left(starts_ns, time_ns)]

        return [
            self._sample_of(each, count_before(each) - count_before(each - range_ns))
            for each in ends_ns
        ]

    async def _counts(self, start_ns: int, end_ns: int, step_ns: int) -> Counter[int]:
        """Return the number of records by the start of their step, without the example's."""
        if self._logs is None:
            raise InvalidQueryError("this stack has no log records")
        # Timestamps are unsigned, and the steps must stay aligned with the windows.
        start_ns = max(start_ns, start_ns % step_ns)
        query = await in_namespace(self._expression.query, self._logs)
        query = replace(query, start_ns=start_ns, end_ns=end_ns - 1)
        counts = await _volume(self._logs, query, step_ns)
        if counts and not query.environment:
            example = replace(query, environment=EXAMPLE_ENVIRONMENT)
            counts -= await _volume(self._logs, example, step_ns)
        return counts

    def _sample_of(self, end_ns: int, count: int) -> Sample:
        expression = self._expression
        is_complete = self._is_complete(end_ns, self._rule.range_ns)
        # The count of a part of the window would look like a loss of records.
        is_lower_bound = expression.threshold.operator in (">", ">=")
        is_certain = is_complete or is_lower_bound or not expression.holds(count)
        values = {expression.labels: float(count)} if is_certain else {}
        return Sample(end_ns, values, is_complete, estimated=())


async def _volume(logs: LogReader, query: LogQuery, step_ns: int) -> Counter[int]:
    counts = Counter[int]()
    for steps in (await logs.volume(query, step_ns)).values():
        counts.update({query.start_ns + at * step_ns: n for at, n in steps.items()})
    return counts
