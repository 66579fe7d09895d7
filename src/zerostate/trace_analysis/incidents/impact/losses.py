"""The time and the requests that a fault cost a service, added up over all its routes.

A small application has dozens of routes and few requests for each, so a single route can
show neither when a fault began nor what it depends on.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.impact.symptoms import (
    Symptom,
    failure_costs_s,
    label_of,
)
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.statistics import (
    median,
    quantile,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES, Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    CERTAIN_SHARE,
    EXPLAINED_REQUESTS,
    MIN_AFFECTED,
    MIN_BASELINE,
    MINOR_RATIO,
    ONSET_S,
    QUIET_S,
    STALL_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array, by_start

MAX_SPARED: Final = 4
"""If a fault should have affected this many requests, chance spares all once in 50 times."""

_SIMILAR_RATIO: Final = 2
_RARER_RATIO: Final = 5
"""A loss of so many times fewer requests starts and ends at an uncertain time."""


@dataclass(frozen=True, eq=False)
class Loss:
    """The slow or failed requests of several routes, combined, with the time that they lost.

    An observation that occurs in several of the `symptoms` counts once.
    """

    symptoms: Sequence[Symptom]

    @cached_property
    def distinct(self) -> tuple[Array, Array]:
        """The abnormal observations without duplicates, and the delay of each in seconds."""
        rows = np.concatenate([each.rows for each in self.symptoms])
        delays_s = np.concatenate([each.delays_s for each in self.symptoms])
        keys = rows["span"] + rows["series"].astype(np.uint64)
        firsts = np.unique(keys, return_index=True)[1]
        return rows[firsts], delays_s[firsts]

    @cached_property
    def rows(self) -> Array:
        return by_start(self.distinct[0])

    @cached_property
    def lost_s(self) -> float:
        rows, delays_s = self.distinct
        return float((delays_s * rows["weight"]).sum())

    @property
    def impact(self) -> float:
        """The total harm in seconds: the added time, plus a fixed cost for each failure."""
        if self.is_delay:
            return self.lost_s
        return self.lost_s + float(failure_costs_s(self.rows) @ self.rows["weight"])

    @cached_property
    def delay_s(self) -> float:
        rows, delays_s = self.distinct
        return typical_delay_s(delays_s, rows["weight"])

    @property
    def is_minor(self) -> bool:
        return all(each.is_minor for each in self.symptoms)

    @property
    def is_delay(self) -> bool:
        return all(each.effect in DELAYS for each in self.symptoms)

    def error(self, timeline: Timeline) -> str:
        """Return the template of the commonest error, unless that is only a status code."""
        if self.effect is not Effect.FAILING:
            return ""
        return message_key(label_of(timeline.labels, self.main.rows).error)

    @cached_property
    def core(self) -> "Loss":
        """The same requests, without those whose delay is far below the typical one."""
        least_s = self.delay_s / MINOR_RATIO if self.is_delay else 0
        return self.where([each.delays_s >= least_s for each in self.symptoms])

    @cached_property
    def main(self) -> Symptom:
        return max(self.symptoms, key=lambda each: each.impact)

    @property
    def series(self) -> Series:
        return self.main.series

    @property
    def effect(self) -> Effect:
        return self.main.effect

    @cached_property
    def start_s(self) -> float:
        return min(each.start_s for each in self.symptoms)

    @cached_property
    def end_s(self) -> float:
        return max(each.end_s for each in self.symptoms)

    def where(self, masks: Sequence[Array]) -> "Loss":
        """Keep only the selected requests. `masks` has one mask for each of `symptoms`."""
        return Loss(
            [
                each if mask.all() else replace(each, rows=each.rows[mask])
                for each, mask in zip(self.symptoms, masks, strict=True)
                if mask.any()
            ]
        )

    def is_far_milder(self, other: "Loss") -> bool:
        """Return whether these requests were only delayed, and by far less than those of `other`."""
        is_shorter = self.delay_s * MINOR_RATIO <= other.delay_s
        return self.is_delay and is_shorter and self.lost_s < other.lost_s

    def may_cause(self, other: "Loss") -> bool:
        """Return whether these delays or failures are severe enough to have caused those of `other`.

        A delay can cause failures only if it is long enough for a backlog or a timeout.
        """
        if self.is_minor:
            return other.is_minor
        if other.is_delay or not self.is_delay:
            return True
        return self.delay_s >= STALL_S or is_similar(self.delay_s, other.delay_s)

    def begins_after(self, timeline: Timeline, time_s: float) -> bool:
        """Return whether healthy requests show that the fault had not begun at a time.

        A rare route first suffers whenever it happens to be called.
        """
        if self.start_s <= time_s:
            return False
        requests, chances = self.spared(timeline)
        return bool(chances[requests["start_s"] >= time_s].sum() >= MAX_SPARED)

    def spared(self, timeline: Timeline) -> tuple[Array, Array]:
        """Return the requests before the fault, each with its chance of being affected had it begun."""
        first_s, last_s = np.sort(self.rows["request_start_s"])[[0, -1]].tolist()
        services = {each.series.service for each in self.symptoms}
        requests = timeline.served(services, -np.inf, last_s)
        if not self.rows["is_job"].any():
            # Work at start-up says nothing about the requests that follow.
            is_other = requests["is_job"] | requests["is_background"]
            requests = requests[
                ~is_other
                | np.isin(
                    requests["series"], [timeline.own(e.code) for e in self.symptoms]
                )
            ]
        earlier, during = np.split(
            requests, [np.searchsorted(requests["start_s"], first_s)]
        )
        is_hit = np.isin(during["request"], self.rows["request"])
        hits = np.bincount(during["series"], is_hit, len(timeline.series))
        counts = np.bincount(during["series"], minlength=len(timeline.series))
        chances = hits / (counts + 1)
        # Requests that fail before they are routed lose the name of their route.
        if len(during) >= MIN_BASELINE and is_hit.mean() >= CERTAIN_SHARE:
            chances[counts == 0] = is_hit.mean()
        return earlier, chances[earlier["series"]]

    def coincides(self, other: "Loss") -> bool:
        """Return whether two sets of affected requests start or end together.

        They also coincide if a far smaller set lies within the time of the other.
        """
        first, second = sorted((self, other), key=lambda each: each.start_s)
        is_rare = len(second.rows) * _RARER_RATIO <= len(first.rows)
        return second.start_s <= first.end_s and (
            second.start_s - first.start_s <= AFTERMATH_S
            or abs(second.end_s - first.end_s) <= AFTERMATH_S
            or (second.end_s <= first.end_s and is_rare)
        )

    def begins_with(self, timeline: Timeline, other: "Loss") -> bool:
        """Return whether two sets of affected requests start together, as far as the traffic shows."""
        first, second = sorted((self, other), key=lambda each: each.start_s)
        if second.start_s - first.start_s <= ONSET_S:
            return True
        is_during = second.start_s <= first.end_s + QUIET_S
        return is_during and not second.begins_after(timeline, first.start_s)


def typical_delay_s(delays_s: Array, weights: Array) -> float:
    """Return the median delay, weighted by lost time. The two longest are capped as outliers."""
    delays_s = np.minimum(
        delays_s, np.sort(delays_s)[-MIN_AFFECTED:].min(initial=np.inf)
    )
    return quantile(delays_s, delays_s * weights)


def by_subsystem(symptoms: Sequence[Symptom]) -> list[list[Symptom]]:
    """Group slow or failed requests that differ only in route or database name, largest harm first."""
    pools = defaultdict(list)
    for each in sorted(symptoms, key=lambda each: -each.impact):
        series = each.series._replace(operation="", subsystem="")
        pools[series, each.effect, each.is_background].append(each)
    return list(pools.values())


def losses_of(timeline: Timeline, period: Sequence[Symptom]) -> Iterator[Loss]:
    """Combine concurrent slow or failed requests by the service or dependency where they occur.

    Routes stay apart if they have different errors, or are affected from different times on.
    """
    for symptoms in by_subsystem(period):
        remainder = [Loss([each]) for each in symptoms]
        while remainder:
            loss = remainder.pop(0)
            while joined := [e for e in remainder if _belongs(timeline, loss, e)]:
                loss = Loss([*loss.symptoms, *(each.main for each in joined)])
                remainder = [each for each in remainder if each not in joined]
            yield loss


@rule
def _belongs(timeline: Timeline, loss: Loss, part: Loss) -> bool:
    """Return whether a route's requests (`part`) share the error or the start of those in `loss`."""
    error = loss.error(timeline)
    if error and (other := part.error(timeline)):
        return other == error
    return part.is_far_milder(loss) or part.core.begins_with(timeline, loss.core)


@rule
def rare_routes(timeline: Timeline, loss: Loss, main: Symptom) -> Iterator[Symptom]:
    """Yield the slow requests of routes that suffer like `main`, but are too rare to be detected."""
    known = {each.code for each in loss.symptoms}
    for code, series in enumerate(timeline.series):
        is_alike = series._replace(operation=main.series.operation) == main.series
        if code in known or not (is_alike and main.effect in DELAYS):
            continue
        baseline = timeline.during(code, -np.inf, loss.start_s - ONSET_S)
        rows = timeline.during(code, loss.start_s, loss.end_s)
        usual_s = median(baseline["time_s"])
        is_slow = rows["time_s"] >= max(TIME.limit(usual_s), usual_s + main.added_s / 2)
        if len(baseline) and len(rows) and is_slow.mean() >= CERTAIN_SHARE:
            yield Symptom(
                code,
                series,
                main.effect,
                rows[is_slow],
                baseline,
                is_minor=main.is_minor,
            )


def timeouts(
    timeline: Timeline, delays: Loss, known: Sequence[Symptom]
) -> Iterator[Symptom]:
    """Yield failures that look like timeouts caused by a slowdown, even if too few to be detected."""
    reported = np.concatenate([timeline.rows[:0], *(e.rows for e in known)])["request"]
    for code, series in enumerate(timeline.series):
        if (series.service, series.server) != (
            delays.series.service,
            delays.series.server,
        ):
            continue
        rows = timeline.of(code)
        failed = rows[
            rows["failed"] & (rows["step_s"] >= max(STALL_S, delays.delay_s / 2))
        ]
        ends_s = np.maximum.accumulate(failed["start_s"] + failed["step_s"])
        runs = np.cumsum(failed["start_s"] > np.append(0, ends_s)[:-1] + QUIET_S)
        is_near = (failed["start_s"] <= delays.end_s) & (
            ends_s >= delays.start_s - QUIET_S
        )
        is_during = np.isin(runs, runs[is_near])
        new = failed[is_during & ~np.isin(failed["request"], reported)]
        if len(new) > np.count_nonzero(~is_during & (ends_s < delays.start_s)):
            baseline = rows[(rows["start_s"] < new["start_s"][0]) & ~rows["failed"]]
            yield Symptom(code, series, Effect.FAILING, new, baseline)


def per_request(
    timeline: Timeline, main: Symptom, symptoms: Sequence[Symptom], *, is_failure: bool
) -> float:
    """Return the failures or the lost time per request of a service, in their last minute or 60 requests."""
    service, effects = main.series.service, FAILURES if is_failure else DELAYS
    own = [e for e in symptoms if e.series.service == service and e.effect in effects]
    if not own:
        return 0
    loss = Loss(own)
    starts_s = loss.rows["request_start_s"]
    served = timeline.served({service}, starts_s.min(), starts_s.max())
    if not len(served):
        return 0
    first_s = min(
        starts_s.max() - AFTERMATH_S, served["start_s"][-EXPLAINED_REQUESTS:][0]
    )
    served = served[served["start_s"] >= first_s]
    loss = loss.where([each.rows["request_start_s"] >= first_s for each in own])
    is_affected = np.isin(served["request"], loss.rows["request"])
    impact = served["weight"][is_affected].sum() if is_failure else loss.lost_s
    return float(impact / served["weight"].sum())


def is_similar(one: float, other: float) -> bool:
    return max(one, other) <= _SIMILAR_RATIO * min(one, other)
