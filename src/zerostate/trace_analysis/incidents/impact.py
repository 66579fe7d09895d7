"""Impact: the seconds and the requests that a service lost, added up over all its routes.

A small application has dozens of routes and few requests for each, so a single route can
show neither when a fault began nor what it depends on.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Final, NamedTuple

import numpy as np

from zerostate.trace_analysis.error_groups.fingerprint import message_key
from zerostate.trace_analysis.incidents.decisions import rule
from zerostate.trace_analysis.incidents.measure.charges import Series
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.spans import Array, by_start
from zerostate.trace_analysis.incidents.measure.statistics import (
    median,
    quantile,
    rate_evidence,
)
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.symptoms import Symptom, label_of
from zerostate.trace_analysis.incidents.thresholds import (
    AFTERMATH_S,
    CERTAIN_SHARE,
    EXPLAINED_REQUESTS,
    MIN_AFFECTED,
    MIN_BASELINE,
    MIN_PERIOD_EVIDENCE,
    MIN_RISK_RATIO,
    MINOR_RATIO,
    ONSET_S,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.incidents.tracks import DELAYS, FAILURES, Effect

MAX_SPARED: Final = 4
"""If a fault should have affected this many requests, chance spares all once in 50 times."""

_RARER_RATIO: Final = 5
"""A loss of so many times fewer requests starts and ends at an uncertain time."""

_MIN_BUSY_RATIO: Final = 0.8
"""A route that has no request in flight for much of the time starves nothing."""


@dataclass(frozen=True, eq=False)
class Loss:
    """The impact of some symptoms. A row that several of them report counts once."""

    symptoms: Sequence[Symptom]

    @cached_property
    def _distinct(self) -> tuple[Array, Array]:
        rows = np.concatenate([each.rows for each in self.symptoms])
        delays_s = np.concatenate([each.delays_s for each in self.symptoms])
        keys = rows["span"] + rows["series"].astype(np.uint64)
        firsts = np.unique(keys, return_index=True)[1]
        return rows[firsts], delays_s[firsts]

    @cached_property
    def rows(self) -> Array:
        return by_start(self._distinct[0])

    @cached_property
    def lost_s(self) -> float:
        rows, delays_s = self._distinct
        return float((delays_s * rows["weight"]).sum())

    @property
    def impact(self) -> float:
        """The sum of `Symptom.impact`, for symptoms of one effect."""
        return self.lost_s + (0 if self.is_delay else float(self.rows["weight"].sum()))

    @cached_property
    def delay_s(self) -> float:
        """The delay above which half of the time is lost, unless only a stray or two reach it."""
        rows, delays_s = self._distinct
        delays_s = np.minimum(delays_s, np.sort(delays_s)[-MIN_AFFECTED:][0])
        return quantile(delays_s, delays_s * rows["weight"])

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
        """The part that an explanation must cover, which is all but the minor delays."""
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

    @property
    def alarm_s(self) -> float:
        alarms_s = (each.change.alarm_s for each in self.symptoms if each.change)
        return min(alarms_s, default=self.start_s)

    def where(self, masks: Sequence[Array]) -> "Loss":
        """Keep the rows that a mask for each symptom selects."""
        return Loss(
            [
                each if mask.all() else replace(each, rows=each.rows[mask])
                for each, mask in zip(self.symptoms, masks, strict=True)
                if mask.any()
            ]
        )

    def is_minor(self, other: "Loss") -> bool:
        """Return whether requests were only delayed, and by far less than in another loss."""
        is_shorter = self.delay_s * MINOR_RATIO <= other.delay_s
        return self.is_delay and is_shorter and self.lost_s < other.lost_s

    def begins_after(self, timeline: Timeline, time_s: float) -> bool:
        """Return whether healthy requests show that the fault had not begun at a time.

        A rare route first suffers whenever it happens to be called.
        """
        if self.start_s <= time_s:
            return False
        requests, chances = self.spared(timeline)
        return bool(chances[requests["start_s"] >= time_s].sum() >= MAX_SPARED)

    def spared(self, timeline: Timeline) -> tuple[Array, Array]:
        """Return the earlier requests, each with the chance that the fault would have hit it."""
        first_s, last_s = np.sort(self.rows["request_start_s"])[[0, -1]].tolist()
        services = {each.series.service for each in self.symptoms}
        requests = timeline.served(services, -np.inf, last_s)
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
        """Return whether two losses start or end together, or one is a small part of the other."""
        first, second = sorted((self, other), key=lambda each: each.start_s)
        is_rare = len(second.rows) * _RARER_RATIO <= len(first.rows)
        return second.start_s <= first.end_s and (
            second.start_s - first.start_s <= AFTERMATH_S
            or abs(second.end_s - first.end_s) <= AFTERMATH_S
            or (second.end_s <= first.end_s and is_rare)
        )

    def begins_with(self, timeline: Timeline, other: "Loss") -> bool:
        first, second = sorted((self, other), key=lambda each: each.start_s)
        if second.start_s - first.start_s <= ONSET_S:
            return True
        is_during = second.start_s <= first.end_s + QUIET_S
        return is_during and not second.begins_after(timeline, first.start_s)


def losses_of(timeline: Timeline, symptoms: Sequence[Symptom]) -> list[Loss]:
    """Add up the symptoms of one service, subsystem and fault. Return the sums by start."""
    pools = defaultdict(list)
    for each in symptoms:
        series = each.series._replace(operation="", subsystem="")
        pools[series, each.effect].append(Loss([each]))
    found = [loss for pool in pools.values() for loss in _faults(timeline, pool)]
    return sorted(
        (_without_stragglers(from_onset(e)) for e in found),
        key=lambda each: each.start_s,
    )


def _faults(timeline: Timeline, parts: Sequence[Loss]) -> Iterator[Loss]:
    """Join the largest part with those that belong to it, and repeat on the remainder."""
    remainder = sorted(parts, key=lambda each: -each.main.impact)
    while remainder:
        loss, *remainder = remainder
        while joined := _belonging(timeline, loss, remainder):
            loss = Loss([*loss.symptoms, *(remainder[at].main for at in joined)])
            remainder = [each for at, each in enumerate(remainder) if at not in joined]
        yield loss


def _belonging(timeline: Timeline, loss: Loss, parts: Sequence[Loss]) -> list[int]:
    """Return the indexes of the parts that show the same fault as a loss."""
    return [at for at, part in enumerate(parts) if _belongs(timeline, loss, part)]


@rule
def _belongs(timeline: Timeline, loss: Loss, part: Loss) -> bool:
    first, second = sorted((loss, part), key=lambda each: each.start_s)
    error = loss.error(timeline)
    if error and (other := part.error(timeline)):
        closed_s = (e.change.closed_s for e in first.symptoms if e.change)
        return other == error and second.start_s <= max([first.end_s, *closed_s])
    # A change that was reported earlier, or that goes on, needs its own explanation.
    is_inside = (
        part.alarm_s >= loss.core.start_s - ONSET_S
        and part.end_s <= loss.end_s + QUIET_S
    )
    if is_inside and part.is_minor(loss):
        return True
    return part.core.begins_with(timeline, loss.core)


def stages_of(timeline: Timeline, loss: Loss, losses: Sequence[Loss]) -> list[Loss]:
    """Split a slowdown where one fault may have followed another.

    That is where the service's other losses end, or else at a pause that all routes together
    prove. A rare route has too few requests for that, so its change spans both faults.
    """
    starts_s = loss.core.rows["start_s"][MIN_BASELINE - 1 : 1 - MIN_BASELINE]
    if not loss.is_delay or len(starts_s) <= 1:
        return [loss]

    def split(at_s: float) -> list[Loss]:
        masks = [each.rows["start_s"] <= at_s for each in loss.symptoms]
        return [loss.where(masks), loss.where([~each for each in masks])]

    ends_s = [
        each.core.end_s
        for each in losses
        if each is not loss
        and each.series.service == loss.series.service
        and abs(each.start_s - loss.start_s) <= ONSET_S
    ]
    if (
        len(ends_s) > 1
        and starts_s[0]
        < (end_s := median(np.array(ends_s)))
        < starts_s[-1] - AFTERMATH_S
    ):
        return split(end_s)
    paused_s = float(starts_s[np.diff(starts_s).argmax()])
    if np.diff(starts_s).max() >= STEP_S and split(paused_s)[1].begins_after(
        timeline, paused_s
    ):
        return split(paused_s)
    return [loss]


def from_onset(loss: Loss) -> Loss:
    """Drop the minor delays that precede both the alarm and the bulk of the impact."""
    onset_s = min(loss.core.start_s, loss.alarm_s)
    return loss.where([each.rows["start_s"] >= onset_s for each in loss.symptoms])


def _without_stragglers(loss: Loss) -> Loss:
    """Drop a delay or two long after all others, for which a rare route's change was still open."""
    starts_s = loss.rows["start_s"]
    for last in range(
        max(MIN_BASELINE, len(starts_s) - MIN_AFFECTED), len(starts_s) - 1
    ):
        usual_gap_s = (starts_s[last] - starts_s[0]) / last
        gap_s = starts_s[last + 1] - starts_s[last]
        if loss.is_delay and gap_s > max(AFTERMATH_S, MINOR_RATIO * usual_gap_s):
            return loss.where(
                [e.rows["start_s"] <= starts_s[last] for e in loss.symptoms]
            )
    return loss


@rule
def rare_routes(timeline: Timeline, loss: Loss, main: Symptom) -> Iterator[Symptom]:
    """Yield the routes that suffer like the main one, but are too rare for an alarm."""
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
            yield Symptom(code, series, main.effect, rows[is_slow], baseline)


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


class Demand(NamedTuple):
    """The requests of one route, with their share of the service's time, now and before."""

    rows: Array
    share: float
    usual_share: float


@rule
def new_demand(
    timeline: Timeline, service: str, start_s: float, end_s: float
) -> Demand | None:
    """Return the route that was called far more often, and took most of a service's time.

    A route that only became slower may be a victim itself.
    """
    rows = timeline.served({service}, -np.inf, end_s)
    rows = rows[~(rows["is_open_ended"] | rows["is_orphan"] | np.isnan(rows["time_s"]))]
    is_during = rows["start_s"] + rows["request_time_s"] >= start_s
    during, before = rows[is_during], rows[~is_during]
    if min(len(during), len(before)) < MIN_BASELINE:
        return None
    busy_s, usual_s = (
        np.bincount(
            e["series"], e["request_time_s"] * e["weight"], len(timeline.series)
        )
        for e in (during, before)
    )
    code = int(busy_s.argmax())
    own = during[during["series"] == code]
    if len(own) < MIN_AFFECTED or not (busy_s.any() and usual_s.any()):
        return None
    # Against the other requests, so that a burst of all traffic singles out no route.
    counts = len(own), int(np.count_nonzero(before["series"] == code))
    totals = len(during), len(before)
    is_more_frequent = (
        counts[0] * totals[1] >= MIN_RISK_RATIO * counts[1] * totals[0]
        and rate_evidence(counts, totals) >= MIN_PERIOD_EVIDENCE
    )
    share, usual_share = (float(e[code] / e.sum()) for e in (busy_s, usual_s))
    # Requests that fail before they are routed only seem to be those of another route.
    is_more_frequent &= "/" in timeline.series[code].operation or bool(
        own["request_failed"].mean() < CERTAIN_SHARE
    )
    is_occupying = (
        share >= CERTAIN_SHARE
        and busy_s[code] >= _MIN_BUSY_RATIO * (end_s - start_s)
        and own["start_s"][0] <= start_s + ONSET_S
    )
    return (
        Demand(own, share, usual_share) if is_more_frequent and is_occupying else None
    )
