"""The quantities that detection tests, such as one route's latency or the failures of all Redis calls."""

from collections.abc import Iterator
from enum import StrEnum
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.scales import (
    CALLS,
    MAX_LEVEL,
    OCCURRENCE,
    TIME,
    WAIT,
    Scale,
)
from zerostate.trace_analysis.incidents.measure.summaries import Flag, Summary, has_flag
from zerostate.trace_analysis.incidents.shared import thresholds
from zerostate.trace_analysis.incidents.shared.thresholds import STEP_S
from zerostate.trace_analysis.reading.columns.arrays import concatenate
from zerostate.trace_analysis.reading.columns.spans import Array, by_start


class Effect(StrEnum):
    """A way in which requests can be abnormal."""

    SLOW = "slow"
    FAILING = "failing"
    MORE_CALLS = "more_calls"
    SILENT = "silent"
    REJECTING = "rejecting"
    HANGING = "hanging"
    LOGGING = "logging_errors"


FAILURES: Final = (Effect.FAILING, Effect.REJECTING, Effect.HANGING)
"""The effects whose requests do not get their result."""

OUTCOMES: Final = (Effect.FAILING, Effect.REJECTING)
"""The effects that depend on how the status of a span is interpreted."""

DELAYS: Final = (Effect.SLOW, Effect.MORE_CALLS)


class Track(NamedTuple):
    """One question that detection keeps testing, such as "are the Redis calls of ``GET /cart`` slow?".

    If it `is_pooled`, it covers all users of a service or dependency, so that operations with
    too few requests are tested together.

    Attributes:
        symptom: The name of a symptom whose changes describe themselves, without spans.
    """

    series: Series
    effect: Effect
    is_pooled: bool = False
    symptom: str = ""


_SUBSYSTEMS: Final = (Signal.OWN, Signal.TRANSIT, Signal.CALL, Signal.CONNECTION)

SIGNALS: Final = {
    Effect.SLOW: (*_SUBSYSTEMS, Signal.QUEUE, Signal.REQUEST),
    Effect.FAILING: (*_SUBSYSTEMS, Signal.REQUEST),
    Effect.MORE_CALLS: (Signal.TRANSIT, Signal.CALL),
    Effect.REJECTING: (Signal.OWN,),
    Effect.HANGING: (Signal.UNFINISHED,),
    Effect.LOGGING: (Signal.LOG,),
}
"""The signals on which each effect is tested. Silence has tests of its own."""

_STEPS_S: Final = {
    # Over hours, the rate of successful requests varies too much to corroborate these.
    Effect.REJECTING: (STEP_S, 60),
    # In the newest seconds, every request in flight is unfinished.
    Effect.HANGING: (60,),
}

HIT: Final = int(OCCURRENCE.level(1))
"""The level of a failure, a rejection or another event that either occurs or does not."""


def effects_at(step_s: int) -> list[Effect]:
    return [each for each in SIGNALS if step_s in _STEPS_S.get(each, (step_s,))]


def tracks_of(series: Series, effect: Effect) -> tuple[Track, ...]:
    """Return the tests that include a series: its own, and any joint one of all users of its callee."""
    if series.signal not in SIGNALS.get(effect, ()):
        return ()
    if effect is Effect.FAILING and series.signal is Signal.TRANSIT:
        # A callee that is down records no span, so only its address identifies it.
        series = Series(
            *series[:3], Signal.CALL, series.address, series.address, series.relay
        )
    own = Track(series._replace(address=""), effect)
    is_slow_request = (effect, series.signal) == (Effect.SLOW, Signal.REQUEST)
    if is_slow_request or effect not in (Effect.SLOW, Effect.FAILING, Effect.REJECTING):
        return (own,)
    pool = Series(
        series.environment, "", "", series.signal, series.server, series.server
    )
    return own, Track(pool, effect, is_pooled=True)


def scale_of(signal: Signal, effect: Effect, step_s: int = STEP_S) -> Scale:
    if effect is Effect.MORE_CALLS:
        return CALLS
    if effect is not Effect.SLOW:
        return OCCURRENCE
    scale = WAIT if signal is Signal.QUEUE else TIME
    return (
        scale
        if step_s == STEP_S
        else scale._replace(ratio=thresholds.LASTING_SLOWDOWN_RATIO)
    )


def min_rise(track: Track, step_s: int) -> float:
    """Return the rise in the share of abnormal observations that is worth reporting."""
    if track.effect is Effect.HANGING:
        return thresholds.MIN_SHARE
    if track.effect is Effect.REJECTING:
        return thresholds.MIN_REJECTED_SHARE
    if track.effect in (Effect.FAILING, Effect.LOGGING):
        is_lasting = step_s > STEP_S
        return (
            thresholds.MIN_LASTING_FAILURE_SHARE if is_lasting else thresholds.MIN_SHARE
        )
    if track.is_pooled:
        return thresholds.CERTAIN_SHARE
    return thresholds.MIN_LASTING_SLOW_SHARES.get(step_s, thresholds.MIN_SHARE)


def levels_of(summary: Summary, effect: Effect) -> Array:
    """Return each histogram row's bucket when testing for `effect`, or -1 if the row does not count."""
    cells = summary.cells
    if effect in OUTCOMES:
        flag = Flag.FAILED if effect is Effect.FAILING else Flag.REJECTED
        return has_flag(cells, flag) * np.int16(HIT)
    if effect in (Effect.HANGING, Effect.LOGGING):
        return np.full(len(cells), HIT, np.int16)
    # A failure may end a step early or late, which says nothing about its speed.
    is_own = summary.has_signal(Signal.OWN)[cells["series"]]
    is_valid = ~np.where(
        is_own, has_flag(cells, Flag.REQUEST_FAILED), has_flag(cells, Flag.FAILED)
    )
    if effect is Effect.MORE_CALLS:
        return np.where(is_valid, cells["calls_level"].astype(np.int16), -1)
    is_valid &= (cells["is_timed"] > 0) | (cells["level"] == MAX_LEVEL)
    return np.where(is_valid, cells["level"].astype(np.int16), -1)


class Observer:
    """The histogram rows that each test of one effect, such as slowness, examines."""

    def __init__(self, summary: Summary, effect: Effect) -> None:
        self._summary, self._effect = summary, effect
        self.members: dict[Track, list[int]] = {}
        self._requests: dict[tuple[str, str], list[int]] = {}
        for code, series in enumerate(summary.series):
            for track in tracks_of(series, effect):
                self.members.setdefault(track, []).append(code)
            if series.signal is Signal.REQUEST:
                self._requests.setdefault(series[:2], []).append(code)
        self._by_series: tuple[Array, Array] | None = None

    @cached_property
    def _levels(self) -> Array:
        return levels_of(self._summary, self._effect)

    def active(self, since_s: float) -> Iterator[Track]:
        """Yield the tests that have had a possibly abnormal observation since a time."""
        recent = self._summary.since(since_s)
        is_high = levels_of(recent, self._effect) >= TIME.level(TIME.margin)
        codes = set(np.unique(recent.cells["series"][is_high]).tolist())
        for track, members in self.members.items():
            is_copy = track.is_pooled and len(members) == 1
            if not (is_copy or codes.isdisjoint(members)):
                yield track

    def of(self, track: Track) -> Array:
        """Return the histogram rows that one test examines, in time order.

        Events outside of requests, such as log records, are mixed with the requests of their
        service, which count as normal observations.
        """
        at = self._indexes(self.members.get(track, []))
        at = at[self._levels[at] >= 0]
        cells = self._summary.cells.take(at)
        cells["level"] = self._levels[at]
        if self._effect in (Effect.HANGING, Effect.LOGGING):
            work = self._work(track)
            work["level"] = 0
            cells = concatenate([cells, work])
        return cells.take(np.argsort(cells["start_s"], kind="stable"))

    def _work(self, track: Track) -> Array:
        """Return a service's requests, against which its logged errors or hangs are counted."""
        at = self._indexes(self._requests.get(track.series[:2], []))
        cells = self._summary.cells.take(at)
        if self._effect is Effect.HANGING:
            return cells.compress(~has_flag(cells, Flag.IS_ORPHAN))
        # Records are complete, however few spans are kept, so a step with any work counts
        # at least once per second. The number of polls says nothing about that of jobs.
        cells = by_start(cells)
        is_served = ~has_flag(cells, Flag.IS_ORPHAN | Flag.IS_BACKGROUND)
        _, firsts, steps = np.unique(
            cells["start_s"] // STEP_S, return_index=True, return_inverse=True
        )
        idle = cells.take(firsts)
        requests = np.bincount(steps, cells["weight"] * is_served).round()
        idle["count"] = idle["weight"] = np.maximum(STEP_S - requests, 0)
        idle["series"] = self.members.get(track, [0])[0]
        return concatenate([cells[is_served], idle[idle["count"] > 0]])

    def _indexes(self, codes: list[int]) -> Array:
        if self._by_series is None:
            series = self._summary.cells["series"]
            narrow = np.uint16 if len(self._summary.series) <= 2**16 else np.int32
            counts = np.bincount(series, minlength=len(self._summary.series))
            order = np.argsort(series.astype(narrow), kind="stable")
            self._by_series = order, np.append(0, counts.cumsum())
        order, bounds = self._by_series
        return np.concatenate(
            [order[:0], *(order[bounds[c] : bounds[c + 1]] for c in codes)]
        )
