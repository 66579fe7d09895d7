"""The context in which the rules decide whether a detected anomaly is harmless."""

import math
from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import Change
from zerostate.trace_analysis.incidents.detector.silences import RECENT_STEPS
from zerostate.trace_analysis.incidents.detector.traffic import (
    Traffic,
    is_production,
    totals,
)
from zerostate.trace_analysis.incidents.holds.activity import LONG_S, Activity, Interval
from zerostate.trace_analysis.incidents.holds.surroundings import Surroundings, cells_of
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.summaries import (
    CELL,
    Flag,
    has_flag,
    last_starts_s,
)
from zerostate.trace_analysis.incidents.measure.tracks import Effect, Observer
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_STEPS,
    DAY_S,
    MIN_AFFECTED,
    MIN_GAP_RATIO,
    RESOLUTIONS_S,
)
from zerostate.trace_analysis.reading.columns.arrays import concatenate
from zerostate.trace_analysis.reading.columns.spans import Array

PAST_STEP_S: Final = 600
"""The resolution at which earlier days are read."""

PAST_S: Final = 8 * DAY_S
"""No hold depends on telemetry from longer before its change."""

LULL_S: Final = 180
"""Any service may lack users for this long, provided that it serves its health checks."""

_STRAY_SHARE: Final = 0.05
"""Up to this share of the usual requests does not end a pause."""


class Signs(NamedTuple):
    """Whether metrics, logs or hanging requests continued shortly after requests stopped."""

    of_environment: bool = False
    of_service: bool = False


@dataclass(frozen=True, kw_only=True)
class HoldContext:
    """A detected anomaly with its history, as far as they are known at `now_s`.

    Its properties read stored histograms, and so block.

    Attributes:
        earlier: The changes of its track that have recovered, oldest first.
        outages: Those among them that were incidents.
        observer: Returns the cells of a resolution in a range, for an effect.
        traffic: Returns the traffic of a resolution in a range.
        versions: Returns the first and last request of each version of a service in a range.
    """

    change: Change
    now_s: float
    observer: Callable[[int, float, float, Effect], Observer]
    traffic: Callable[[int, float, float], Traffic]
    versions: Callable[[str, str, float, float], Mapping[str, tuple[float, float]]]
    earlier: Sequence[Change] = ()
    outages: Sequence[Change] = ()
    signs: Signs = Signs()  # noqa: RUF009  # immutable

    @cached_property
    def surroundings(self) -> Surroundings:
        """The other traffic around the start of missing requests."""
        return Surroundings(self.change, self.traffic)

    @cached_property
    def is_relapse(self) -> bool:
        """Whether the same anomaly was an incident only shortly before."""
        oldest_s = self.change.start_s - BASELINE_STEPS * self.change.step_s
        return any(each.progress.end_s > oldest_s for each in self.outages)

    @cached_property
    def baseline(self) -> Array:
        return np.frombuffer(self.change.baseline, CELL)

    @cached_property
    def step_s(self) -> int:
        """The shortest step, of a minute or more, that covers the change in a limited number of steps."""
        length_s = self.now_s - self.change.start_s
        return next(
            each
            for each in RESOLUTIONS_S[1:]
            if each >= self.change.step_s
            and (length_s <= 2 * BASELINE_STEPS * each or each == RESOLUTIONS_S[-1])
        )

    @cached_property
    def abnormal(self) -> Array:
        """The abnormal observations since the change began. Not meaningful for missing requests."""
        change = self.change
        cells = self.observations(change.start_s, self.now_s)
        lowest = min([change.level, *(level for _, level in change.limits)])
        is_during = cells["start_s"] + cells["length_s"] >= change.start_s
        is_during &= cells["start_s"] <= self.now_s
        return np.asarray(cells[is_during & (cells["level"] >= lowest)])

    def observations(self, first_s: float, end_s: float) -> Array:
        """Return the histogram rows of the quantity that changed, for the steps in a time range."""
        track, step_s = self.change.track, self.step_s
        # Aligned, so that concurrent changes share what has been read.
        block_s = 10 * step_s
        aligned_s = first_s // block_s * block_s, (end_s // block_s + 1) * block_s
        cells = self.observer(step_s, *aligned_s, track.effect).of(track)
        steps = cells["start_s"] // step_s
        return np.asarray(
            cells[(steps >= first_s // step_s) & (steps <= end_s // step_s)]
        )

    @cached_property
    def activity(self) -> Activity:
        """The earlier times at which the service or operation had clearly more requests than now."""
        change = self.change
        cells = self._busy(self.requests(change.start_s - PAST_S, change.start_s))
        starts_s = np.append(cells["start_s"], change.start_s)
        ends_s = np.append(last_starts_s(cells), change.start_s)
        # Any shorter gap is usual at its rate, or between the runs of a periodic job.
        ratio = 1 if change.track.series.operation else MIN_GAP_RATIO
        min_pause_s = max(PAST_STEP_S, change.wait_s / ratio)
        earlier = [Interval(each.start_s, each.progress.end_s) for each in self.earlier]
        brief = [each for each in earlier if each.length_s < min_pause_s]
        ends_s = np.minimum(ends_s, change.start_s)
        return Activity.of(starts_s, ends_s, min_pause_s, brief)

    def _busy(self, cells: Array) -> Array:
        """Drop the time steps whose request rate is closer to the present, reduced rate than to normal."""
        change = self.change
        _, steps = np.unique(cells["start_s"] // PAST_STEP_S, return_inverse=True)
        weights = np.bincount(steps, cells["weight"])[steps]
        usual = PAST_STEP_S / change.usual_gap_s
        # A surge may precede an outage, and must not turn all earlier days into pauses.
        if (is_old := cells["start_s"] < change.start_s - LONG_S).any():
            usual = min(usual, weights[is_old].max())
        share = max(_STRAY_SHARE, math.sqrt(1 - change.share))
        return np.asarray(cells[weights >= share * usual])

    @property
    def is_in_production(self) -> bool:
        return is_production(self.change.track.series.environment)

    @cached_property
    def is_worker(self) -> bool:
        """Whether the service or operation ran only jobs and background work before it stopped."""
        change = self.change
        cells = self.surroundings.traffic.requests(change.track)
        ages_s = change.start_s - cells["start_s"]
        last = cells[(ages_s >= 0) & (ages_s < RECENT_STEPS * change.step_s)]
        return bool(has_flag(last, Flag.IS_JOB | Flag.IS_ORPHAN).all())

    @cached_property
    def serves_probes(self) -> bool:
        """Whether at least half of the usual health checks still succeed after other requests stopped."""
        change, around = self.change, self.surroundings
        if not around.probes:
            return False
        first_s = (change.start_s // change.step_s + 1) * change.step_s
        end_s = min(self.now_s, change.start_s + max(LULL_S, change.wait_s))
        traffic = self.traffic(change.step_s, first_s, end_s)
        cells = cells_of(traffic, around.probes, of_successes=True)
        [served] = totals(cells, np.array([first_s, end_s]))
        expected = around.rates(around.probes)[0] * (end_s - first_s)
        return bool(served >= max(1, expected // 2))

    @property
    def has_awaited_users(self) -> bool:
        """Whether it serves only health checks now, as it did before its first other request."""
        end_s = self.activity.period.start_s - PAST_STEP_S
        probes = self.surroundings.probes
        return self.serves_probes and bool(
            len(self.requests(end_s - PAST_STEP_S, end_s, probes))
        )

    @property
    def has_other_jobs(self) -> bool:
        """Whether it is a worker that ran occasional jobs before it first became busy.

        If those stop too, their own tracks show it.
        """
        end_s = self.activity.period.start_s - PAST_STEP_S
        return self.is_worker and len(self.requests(end_s - LONG_S, end_s)) > 0

    @property
    def is_alive(self) -> bool:
        """Whether the health checks, metrics or logs of the service continue."""
        return self.signs.of_service or self.serves_probes

    @cached_property
    def has_lost_probes(self) -> bool:
        """Whether health checks stop now, although they went on through its earlier pauses."""
        change, around = self.change, self.surroundings
        usual, _, now = around.rates(around.probes)
        if now or usual * change.wait_s / 2 < MIN_AFFECTED:
            return False
        probes = self.requests(
            change.start_s - PAST_S / 2, change.start_s, around.probes
        )
        return bool(np.diff(probes["start_s"]).max(initial=0) < 2 * PAST_STEP_S)

    def requests(
        self, first_s: float, end_s: float, series: Container[Series] | None = None
    ) -> Array:
        """Return the request counts in a time range, in steps of `PAST_STEP_S`.

        They are those of `series`, by default of the service or operation that has changed.
        """
        days = range(int(first_s // DAY_S), int(end_s // DAY_S) + 1)
        parts = (self.traffic(PAST_STEP_S, n * DAY_S, (n + 1) * DAY_S) for n in days)
        cells = concatenate(
            [
                e.requests(self.change.track) if series is None else cells_of(e, series)
                for e in parts
            ]
        )
        starts_s = cells["start_s"]
        return np.asarray(cells[(starts_s >= first_s) & (starts_s < end_s)])
