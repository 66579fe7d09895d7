"""The measurement of a rule about the backlog of queues."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Final, final

from typing_extensions import override

from zerostate.errors import InvalidQueryError, QueryDeadlineError
from zerostate.stack.alerts.measurement import (
    MAX_SERIES,
    Measurement,
    Sample,
    check_size,
)
from zerostate.stack.alerts.queue_expression import QueueExpression, labels_of
from zerostate.stack.alerts.rules import Rule
from zerostate.stack.queues.figures import Figures
from zerostate.stack.queues.schemas import QueueFigures, QueueRow
from zerostate.stack.queues.stored import StoredQueues
from zerostate.stack.server.availability import Availability
from zerostate.stack.store.aggregates.span_metrics import MINUTE_NS, minutes_of
from zerostate.stack.store.model.records import Labels
from zerostate.trace_analysis.queues.table import Lane
from zerostate.trace_analysis.reading.example_data import EXAMPLE_ENVIRONMENT

_RECOVERY_NS: Final = 5 * MINUTE_NS
"""Lost spans distort a backlog only until later messages are delivered, however long the range."""

_BATCH_MINUTES: Final = 60
"""A backtest reads this many minutes, and up to as many before them for their windows.

`Figures.points` has a point for each minute only in a range of up to twice this length.
"""


@final
class SharedFigures:
    """The figures of queues, which the rules of one evaluation compute once for each range."""

    def __init__(self, queues: StoredQueues | None) -> None:
        self._queues = queues
        self._rows: dict[range, Mapping[Lane, QueueRow]] = {}

    def clear(self) -> None:
        self._rows.clear()

    async def rows(self, minutes: range) -> Mapping[Lane, QueueRow]:
        """Return the rows of a range, which are kept until `clear`. Raises like `compute`."""
        if minutes not in self._rows:
            self._rows[minutes] = (await self.compute(minutes)).rows
        return self._rows[minutes]

    async def compute(self, minutes: range) -> Figures:
        """Return the figures of a range, or raise `QueryError` if they are incomplete."""
        if self._queues is None:
            raise InvalidQueryError("this stack has no figures of queues")
        figures, is_complete = await self._queues.figures(minutes, waits=True)
        if not is_complete:
            raise QueryDeadlineError(
                "the figures of queues are incomplete until the stack has read all spans"
            )
        return figures


@final
class QueueMeasurement(Measurement):
    """The backlogs at the end of the minute in which a window ends, or else at the present."""

    def __init__(
        self,
        rule: Rule,
        expression: QueueExpression,
        figures: SharedFigures,
        known_from_ns: int,
        availability: Availability | None,
    ) -> None:
        super().__init__(rule, known_from_ns, availability)
        self._expression = expression
        self._figures = figures

    @override
    async def sample(self, end_ns: int) -> Sample:
        rows = await self._figures.rows(self._minutes(end_ns))
        return self._sample_of(end_ns, rows, {k: rows[k] for k in self._selected(rows)})

    @override
    async def history(self, ends_ns: range) -> AsyncIterator[list[Sample]]:
        size = max(1, _BATCH_MINUTES * MINUTE_NS // ends_ns.step)
        for offset in range(0, len(ends_ns), size):
            batch = ends_ns[offset : offset + size]
            first = self._minutes(batch[0])[-_BATCH_MINUTES:].start
            minutes = range(first, self._minutes(batch[-1]).stop)
            figures = await self._figures.compute(minutes)
            yield await asyncio.to_thread(self._samples_of, figures, batch)

    @override
    async def stored_groups(self, end_ns: int) -> list[Labels]:
        rows = await self._figures.rows(self._minutes(end_ns))
        return list(map(labels_of, rows.values()))

    def _minutes(self, end_ns: int) -> range:
        return minutes_of(max(0, end_ns - self._rule.range_ns), end_ns)

    def _selected(self, rows: Mapping[Lane, QueueRow]) -> list[Lane]:
        """Return the lanes that the rule selects, and whose backlog is known."""
        return [
            lane
            for lane, row in rows.items()
            if "waiting" in row and lane.environment != EXAMPLE_ENVIRONMENT
            if self._expression.selects(labels_of(row))
        ]

    def _samples_of(self, figures: Figures, ends_ns: range) -> list[Sample]:
        points = {lane: figures.points(lane) for lane in self._selected(figures.rows)}
        samples, first = [], figures.minutes.start
        for end_ns in ends_ns:
            minutes = self._minutes(end_ns)
            window = slice(max(0, minutes.start - first), minutes.stop - first)
            backlogs = {
                lane: own[window][-1]
                for lane, own in points.items()
                # The window would have no row for a queue without messages.
                if any(any(point.values()) for point in own[window])
            }
            samples.append(self._sample_of(end_ns, figures.rows, backlogs))
        return samples

    def _sample_of(
        self,
        end_ns: int,
        rows: Mapping[Lane, QueueRow],
        backlogs: Mapping[Lane, QueueFigures],
    ) -> Sample:
        expression = self._expression
        is_complete = self._is_complete(end_ns, min(self._rule.range_ns, _RECOVERY_NS))
        values = {labels_of(rows[k]): expression.value(v) for k, v in backlogs.items()}
        for lane, figures in backlogs.items():
            # A message whose delivery span was lost would seem to wait, unless it is newer.
            age_ns = min(figures.get("oldestNano", _RECOVERY_NS), _RECOVERY_NS)
            is_certain = is_complete or self._is_complete(end_ns, age_ns)
            if not is_certain and expression.holds(expression.value(figures)):
                values.pop(labels_of(rows[lane]), None)
        check_size(sum(map(expression.holds, values.values())), MAX_SERIES)
        return Sample(
            end_ns,
            values,
            is_complete,
            estimated={labels_of(row) for row in rows.values() if row["estimated"]},
            unknown=[labels_of(row) for row in rows.values() if "waiting" not in row],
        )
