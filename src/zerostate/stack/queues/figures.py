"""The figures of each queue and consumer in a time range, in total and over time."""

import hashlib
import json
import math
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import Final, cast, final

import numpy as np

from zerostate.stack.queues.ledger import MERGED_MINUTES, Ledger, Present
from zerostate.stack.queues.schemas import (
    MessageFigure,
    QueueFigures,
    QueueGap,
    QueueGapKind,
    QueueRow,
    QueueSeries,
)
from zerostate.trace_analysis.queues.counts import Measure, Tally
from zerostate.trace_analysis.queues.table import Lane
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.service_names import service_names
from zerostate.units import NS_PER_S

MEASURES: Final[Mapping[MessageFigure, Measure]] = {
    "sent": Measure.SENT,
    "done": Measure.DONE,
    "retried": Measure.RETRIED,
    "failed": Measure.FAILED,
    "deadLettered": Measure.DEAD_LETTERED,
    "unknown": Measure.UNKNOWN,
    "untracedSends": Measure.UNSENT,
}

MAX_PARTITIONS: Final = 50

_QUANTILES: Final = {"waitP50Nano": 0.5, "waitP95Nano": 0.95, "waitP99Nano": 0.99}

_MAX_FINE_MINUTES: Final = 720
"""A longer range is rounded outwards to `MERGED_MINUTES`."""

_MAX_STEPS: Final = 120

_MAX_UNKNOWN_SHARE: Final = 1 / 3
"""If more messages have no delivery, those that seem to wait may well have been processed."""

_MAX_ERROR_RATIO: Final = 0.1
"""A backlog is too low by about the share of the messages that have no send."""

_MIN_TREND_S: Final = 30
"""The time to clear follows from the change since the start of a minute at least this long ago."""

_GAPS: Final[Mapping[QueueGapKind, str]] = {
    "consumer": "No traced consumer takes these messages, so the backlog is not known.",
    "deliveries": "No delivery was recorded for {count:,} of the messages, although later ones were processed. "
    "They are still running or scheduled, have expired, or their spans were lost or sampled out.",
    "sends": "No send was recorded for {count:,} of the messages. "
    "Their producer is not traced or is sampled separately, or they were delivered again much later.",
    "failures": "A failed attempt recorded no error for {count:,} of the messages, so "
    "some that count as done may have failed. Set the span's status where the error is caught.",
    "overflow": "The backlog is too large to follow, so it is a lower bound.",
    "retired": "The consumer has been idle for so long that {count:,} of the messages no longer count as waiting.",
}


def lane_id(lane: Lane) -> str:
    return hashlib.sha256(json.dumps(lane).encode()).hexdigest()[:16]


def counted_minutes(minutes: range) -> range:
    """Return the minutes that the figures of a range cover."""
    if len(minutes) <= _MAX_FINE_MINUTES:
        return minutes
    step = MERGED_MINUTES
    return range(minutes.start // step * step, -(-minutes.stop // step) * step)


@final
class Figures:
    """The figures of the `counted_minutes` of a range. Its constructor and its methods block.

    Attributes:
        rows: The queues and consumers that had messages, or a backlog at the end.
    """

    def __init__(self, ledger: Ledger, minutes: range, present: Present) -> None:
        self.minutes: Final = counted_minutes(minutes)
        self._is_coarse = len(minutes) > _MAX_FINE_MINUTES
        self._cells = ledger.cells(self.minutes, present, is_coarse=self._is_coarse)
        self._until_s = present.until_s
        self._without_backlog = set[Lane]()
        self.rows: Final = self._rows()

    def _rows(self) -> dict[Lane, QueueRow]:
        lanes, cells = self._cells
        bounds = np.array([self.minutes.start, self.minutes.stop])
        tally = Tally(cells, cells["lane"], len(lanes), bounds)
        figures = self._figures(tally, bounds)
        others = zip(
            _rounded(tally.cumulative(Measure.SCHEDULED)),
            _rounded(tally.total(Measure.UNMARKED)),
            _rounded(tally.cumulative(Measure.OVERFLOW)),
            _rounded(tally.total(Measure.ABANDONED)),
            _rounded(tally.cumulative(Measure.ESTIMATED)),
            self._clear_s(tally.waiting()[:, 0]).tolist(),
            strict=True,
        )
        names = service_names((each.service, each.namespace) for each in lanes)
        rows = {}
        for lane, own, rest in zip(lanes, figures, others, strict=True):
            scheduled, unmarked, overflow, abandoned, estimated, clear_s = rest
            if not (scheduled or abandoned or any(own.values())):
                continue
            row = rows[lane] = QueueRow(
                id=lane_id(lane),
                queue=lane.name,
                consumer=names[lane.service, lane.namespace],
                group=lane.group,
                cluster=lane.cluster,
                environment=lane.environment,
                **own,  # type: ignore[typeddict-item]  # an optional key follows
                scheduled=scheduled,
                estimated=estimated > 0,
                gaps=list(_gaps(lane, own, unmarked, overflow, abandoned)),
            )
            if not _has_known_backlog(lane, own, overflow):
                self._without_backlog.add(lane)
                _remove_backlog(row)
            elif abandoned:
                # The messages may still be there, so only the chart has the past backlog.
                _remove_backlog(row)
            elif math.isfinite(clear_s) and not overflow:
                row["clearNano"] = round(clear_s * NS_PER_S)
        return rows

    @property
    def step_minutes(self) -> int:
        unit = MERGED_MINUTES if self._is_coarse else 1
        return unit * -(-len(self.minutes) // (unit * _MAX_STEPS))

    def points(self, lane: Lane) -> list[QueueFigures]:
        """Return the figures of each step up to the present."""
        cells = self._cells_of(lane)
        return self._series(lane, cells, np.zeros(len(cells), int), self._steps)[0]

    def partitions(self, lane: Lane) -> list[QueueSeries]:
        """Return the series of each partition, largest backlog first, if any is known."""
        cells = self._cells_of(lane)
        numbers, groups = np.unique(cells["partition"], return_inverse=True)
        if numbers.max() < 0:
            return []
        totals = self._series(lane, cells, groups, self._steps[[0, -1]])
        points = self._series(lane, cells, groups, self._steps)
        found = []
        for number, [total], own in zip(numbers.tolist(), totals, points, strict=True):
            series = QueueSeries(total=total, points=own)
            if number >= 0:
                series["partition"] = number
            if any(total.values()) or any(each.get("waiting") for each in own):
                found.append(series)
        return sorted(found, key=lambda each: -each["total"].get("waiting", 0))

    @cached_property
    def _steps(self) -> Array:
        """The bounds of the steps of charts."""
        first, end = self.minutes.start, self.minutes.stop
        present = max(int(self._until_s // 60), first)
        starts = np.arange(first, min(end, present + 1), self.step_minutes)
        return np.append(starts, end)

    def _cells_of(self, lane: Lane) -> Array:
        lanes, cells = self._cells
        return np.asarray(cells[cells["lane"] == lanes.index(lane)])

    def _series(
        self, lane: Lane, cells: Array, groups: Array, bounds: Array
    ) -> list[list[QueueFigures]]:
        tally = Tally(cells, groups, groups.max() + 1, bounds)
        figures, length = self._figures(tally, bounds), len(bounds) - 1
        if lane in self._without_backlog:
            for each in figures:
                _remove_backlog(each)
        return [figures[at : at + length] for at in range(0, len(figures), length)]

    def _figures(self, tally: Tally, bounds: Array) -> list[QueueFigures]:
        """Return the figures of each group in turn, with one entry for each step."""
        waiting = tally.waiting()
        ages_s = np.minimum(bounds[1:] * 60, self._until_s) - tally.oldest_s()
        times_s = {name: tally.wait_s(ratio) for name, ratio in _QUANTILES.items()}
        times_s["oldestNano"] = np.where(waiting.round(), np.maximum(ages_s, 0), np.nan)
        columns: dict[str, Sequence[int]] = {
            **{name: _rounded(tally.total(each)) for name, each in MEASURES.items()},
            "waiting": _rounded(waiting),
            **{
                name: _rounded(np.nan_to_num(each * NS_PER_S, nan=-1))
                for name, each in times_s.items()
            },
        }
        rows = (
            {
                name: value
                for name, value in zip(columns, row, strict=True)
                if value >= 0
            }
            for row in zip(*columns.values(), strict=True)
        )
        return cast("list[QueueFigures]", list(rows))

    def _clear_s(self, waiting: Array) -> Array:
        """Return the time until each backlog is gone at its recent pace, or infinity."""
        lanes, cells = self._cells
        end_s = min(self.minutes.stop * 60, self._until_s)
        minute = max(int((end_s - _MIN_TREND_S) // 60), self.minutes.start)
        earlier = Tally(
            cells, cells["lane"], len(lanes), np.array([0, minute])
        ).waiting()
        decrease = earlier[:, 0] - waiting
        is_clearing = (waiting.round() > 0) & (decrease.round() > 0)
        periods = np.divide(
            waiting, decrease, np.full(len(lanes), np.inf), where=is_clearing
        )
        return np.asarray(periods * max(end_s - minute * 60, 1))


def _rounded(values: Array) -> list[int]:
    return values.round().astype(np.int64).reshape(-1).tolist()


def _has_known_backlog(lane: Lane, figures: QueueFigures, overflow: int) -> bool:
    ended = figures["done"] + figures["failed"]
    unknown, waiting = figures["unknown"], figures["waiting"]
    return (
        bool(lane.service)
        and unknown
        <= _MAX_UNKNOWN_SHARE * (ended + unknown) + _MAX_ERROR_RATIO * waiting
        and figures["untracedSends"] <= _MAX_ERROR_RATIO * (ended + waiting) + overflow
    )


def _remove_backlog(figures: QueueFigures) -> None:
    figures.pop("waiting", None)
    figures.pop("oldestNano", None)


def _gaps(
    lane: Lane, figures: QueueFigures, unmarked: int, overflow: int, abandoned: int
) -> Iterator[QueueGap]:
    counts: dict[QueueGapKind, int] = {
        "consumer": not lane.service,
        "deliveries": figures["unknown"],
        "sends": figures["untracedSends"],
        "failures": unmarked,
        "overflow": overflow,
        "retired": abandoned,
    }
    for kind, count in counts.items():
        if count:
            yield QueueGap(kind=kind, text=_GAPS[kind].format(count=count))
