"""The fates of messages as counts per minute, which can be added up over any range."""

from collections.abc import Callable, Mapping
from enum import IntEnum
from functools import cached_property
from typing import Final, final

import numpy as np

from zerostate.trace_analysis.queues.settlement import State
from zerostate.trace_analysis.queues.table import Table
from zerostate.trace_analysis.reading.columns.arrays import combine
from zerostate.trace_analysis.reading.columns.spans import Array

_BUCKETS_PER_OCTAVE: Final = 8
"""The middle of a bucket is within 5 % of its waits."""

_MIN_WAIT_S: Final = 0.001
_NEVER: Final = 2**31 - 1


class Measure(IntEnum):
    SENT = 0
    UNSENT = 1
    """Jobs whose send is not known."""
    DONE = 2
    FAILED = 3
    """It includes `DEAD_LETTERED`."""
    DEAD_LETTERED = 4
    RETRIED = 5
    SCHEDULED = 6
    UNKNOWN = 7
    UNMARKED = 8
    OVERFLOW = 9
    ESTIMATED = 10
    QUEUED = 11
    LEFT = 12
    ABANDONED = 13
    WAIT = 14
    """The first bucket of the waits. The others have the following numbers."""


CELL: Final = np.dtype(
    [
        *(("queued_s", "<f8"), ("weight", "<f8"), ("lane", "<i4"), ("minute", "<i4")),
        *(("partition", "<i2"), ("measure", "<i2")),
    ]
)
"""The messages that a `Measure` counts in a minute. ``queued_s`` is the earliest of theirs."""


def _in_state(*states: State) -> Callable[[Array], Array]:
    return lambda fates: np.isin(fates["state"], states)


def _is_carried(fates: Array) -> Array:
    """Return a mask of those that are part of a backlog, which is known at the end of each minute."""
    return np.asarray(fates["queued_s"] // 60 < np.floor(fates["left_s"] / 60))


_RULES: Final[Mapping[Measure, tuple[Callable[[Array], Array], str]]] = {
    Measure.SENT: (lambda fates: fates["send"] >= 0, "sent_s"),
    Measure.UNSENT: (lambda e: (e["send"] < 0) & ~e["is_send_omitted"], "sent_s"),
    Measure.DONE: (_in_state(State.DONE), "ended_s"),
    Measure.FAILED: (_in_state(State.FAILED, State.DEAD_LETTERED), "ended_s"),
    Measure.DEAD_LETTERED: (_in_state(State.DEAD_LETTERED), "ended_s"),
    Measure.RETRIED: (
        lambda e: (e["attempts"] > 1) & (e["state"] != State.UNSAMPLED),
        "ended_s",
    ),
    Measure.SCHEDULED: (_in_state(State.SCHEDULED), "sent_s"),
    Measure.UNKNOWN: (_in_state(State.UNKNOWN), "sent_s"),
    Measure.UNMARKED: (lambda fates: fates["is_unmarked"], "ended_s"),
    Measure.OVERFLOW: (lambda fates: fates["has_overflow"], "sent_s"),
    Measure.ESTIMATED: (
        lambda e: (e["weight"] != 1) | (e["send_weight"] > 1) | e["is_end_omitted"],
        "sent_s",
    ),
    Measure.QUEUED: (_is_carried, "queued_s"),
    Measure.LEFT: (_is_carried, "left_s"),
    Measure.ABANDONED: (_in_state(State.ABANDONED), "left_s"),
    Measure.WAIT: (lambda fates: ~np.isnan(waits_s(fates)), "started_s"),
}


def counted(fates: Array, measure: Measure) -> tuple[Array, Array]:
    """Return a mask of the fates that a measure counts, and the time at which it counts each."""
    is_counted, time_field = _RULES[measure]
    return is_counted(fates), fates[time_field]


def waits_s(fates: Array) -> Array:
    return np.asarray(fates["started_s"] - fates["due_s"])


def wait_measures(times_s: Array) -> Array:
    """Return the measure of the bucket of each wait."""
    octaves = np.log2(np.maximum(times_s / _MIN_WAIT_S, 1))
    return np.asarray(Measure.WAIT + np.ceil(octaves * _BUCKETS_PER_OCTAVE), np.int16)


def _weights(fates: Array, measure: Measure) -> Array:
    """Return the sampling weights. A wait is known only if the spans at both ends were kept."""
    if measure is Measure.SENT:
        return fates["send_weight"]
    known = fates["weight"] * ~fates["is_send_omitted"]
    if measure in (Measure.QUEUED, Measure.LEFT):
        # A message keeps the weight with which it waited.
        return np.where(fates["send"] >= 0, fates["send_weight"], known)
    if measure is Measure.WAIT:
        return np.asarray(np.maximum(known, fates["send_weight"]))
    return fates["weight"]


def cells_of(fates: Table) -> Table:
    rows, parts = fates.rows, []
    for measure in Measure:
        is_counted, times_s = counted(rows, measure)
        at = np.flatnonzero(is_counted)
        cells = np.empty(len(at), CELL)
        for field in ("lane", "partition", "queued_s"):
            cells[field] = rows[field][at]
        cells["weight"] = _weights(rows, measure)[at] * rows["count"][at]
        cells["minute"] = np.clip(np.floor(times_s[at] / 60), 0, _NEVER)
        cells["measure"] = measure
        if measure is Measure.WAIT:
            cells["measure"] = wait_measures(waits_s(rows)[at])
        parts.append(cells)
    return merged(Table(fates.lanes, np.concatenate(parts)), 1)


def merged(cells: Table, step_minutes: int) -> Table:
    """Add up the cells of each step under its first minute."""
    rows = cells.rows
    minutes = rows["minute"] - rows["minute"] % step_minutes
    steps = np.unique(minutes, return_inverse=True)[1]
    examples, groups = combine(rows["measure"], rows["lane"], rows["partition"], steps)
    total = cells.take(examples)
    total.rows["minute"] = minutes[examples]
    total.rows["weight"] = np.bincount(groups, rows["weight"])
    np.minimum.at(total.rows["queued_s"], groups, rows["queued_s"])
    # Only the age of a backlog needs it, and zeros take no space.
    total.rows["queued_s"][total.rows["measure"] != Measure.LEFT] = 0
    return total


@final
class Tally:
    """The figures of groups of cells in consecutive steps. Results have a row for each group.

    The cells must include all that were stored from the first step on.
    """

    def __init__(self, cells: Array, groups: Array, count: int, bounds: Array) -> None:
        """`groups` has a number below `count` for each cell, and `bounds` are minutes."""
        self._cells = cells
        # There is also a step before the first bound, and one after the last.
        self._shape = count, len(bounds) + 1
        steps = np.searchsorted(bounds, cells["minute"], "right")
        self._places = groups.astype(np.int64) * self._shape[1] + steps

    @cached_property
    def _totals(self) -> Array:
        measures = np.minimum(self._cells["measure"], Measure.WAIT)
        size = self._shape[0] * self._shape[1] * len(Measure)
        places = self._places * len(Measure) + measures
        return np.bincount(places, self._cells["weight"], size).reshape(
            *self._shape, len(Measure)
        )

    def total(self, measure: Measure) -> Array:
        return self._totals[:, 1:-1, measure]

    def cumulative(self, measure: Measure) -> Array:
        """Like `total`, but with all that the cells have before each step."""
        return self._totals[:, :, measure].cumsum(axis=1)[:, 1:-1]

    def waiting(self) -> Array:
        """Return the backlog at the end of each step."""
        backlog = self.cumulative(Measure.QUEUED) - self.cumulative(Measure.LEFT)
        return np.asarray(np.maximum(backlog, 0))

    def oldest_s(self) -> Array:
        """Return since when the oldest message of each backlog has waited."""
        at = np.flatnonzero(self._cells["measure"] == Measure.LEFT)
        oldest_s = np.full(self._shape, np.inf)
        np.minimum.at(
            oldest_s.reshape(-1), self._places[at], self._cells["queued_s"][at]
        )
        return np.minimum.accumulate(oldest_s[:, ::-1], axis=1)[:, ::-1][:, 2:]

    @cached_property
    def _waits(self) -> tuple[Array, Array]:
        """The buckets of all waits, sorted by group and step, and their cumulative weights."""
        at = np.flatnonzero(self._cells["measure"] >= Measure.WAIT)
        buckets = self._cells["measure"][at] - Measure.WAIT
        examples, groups = combine(self._places[at], buckets)
        return buckets[examples], np.bincount(
            groups, self._cells["weight"][at]
        ).cumsum()

    def wait_s(self, ratio: float) -> Array:
        """Return a quantile of the waits that ended in each step, or NaN."""
        buckets, ranks = self._waits
        totals = self._totals[:, :, Measure.WAIT].reshape(-1)
        at = np.searchsorted(ranks, totals.cumsum() - (1 - ratio) * totals - 1e-6)
        own = np.append(buckets, 0)[at]
        middles_s = _MIN_WAIT_S * 2 ** ((own - 0.5) / _BUCKETS_PER_OCTAVE) * (own > 0)
        return np.where(totals > 0, middles_s, np.nan).reshape(self._shape)[:, 1:-1]
