"""The instances, hosts or zones in which requests suffer, while they are healthy elsewhere."""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.scales import TIME
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline, field_of
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.search.context import SearchContext
from zerostate.trace_analysis.incidents.search.origins import confined
from zerostate.trace_analysis.incidents.search.releases import release
from zerostate.trace_analysis.incidents.search.suspect import (
    PLACES,
    Mechanism,
    SuspectedCause,
    ranges_of,
    saturations,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import listed
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    LASTING_SLOWDOWN_RATIO,
    MIN_BASELINE,
    MOST_SHARE,
)
from zerostate.trace_analysis.reading.columns.spans import Array


class _Side(NamedTuple):
    """The calling (``origin``) or called (``callee``) side of slow or failed requests.

    `proof` is the evidence, if any, that only some of its hosts or zones are affected.
    """

    loss: Loss
    name: str
    service: str
    proof: Confinement | None


class _Place(NamedTuple):
    mechanism: Mechanism
    values: tuple[str, ...]
    losses: list[Loss]


@rule
def affected_place(
    context: SearchContext, loss: Loss, side: str
) -> SuspectedCause | None:
    """Blame instances, hosts or zones of a service if only the requests there are affected.

    `side` selects the calling service (``origin``) or the called one (``callee``).
    """
    timeline, core = context.timeline, loss.core
    found = _place_of(timeline, core, side)
    is_own_delay = side == "origin" and core.effect is Effect.SLOW
    if not found and is_own_delay and (slowest := _slowest(context, core)):
        found = _place_of(timeline, slowest, side)
    return found and found._replace(symptom=core.main)


def _slowest(context: SearchContext, loss: Loss) -> Loss | None:
    """Return a service's requests that slowed down far more than its least affected third.

    If the load of a whole fleet rises, every instance has abnormal requests, so the past
    cannot single one out. The result is None unless these requests have most of the loss.
    """
    timeline, parts, ratios = context.timeline, [], []
    first_s, last_s = np.sort(loss.rows["request_start_s"])[[0, -1]]
    for code, series in enumerate(timeline.series):
        if (series.service, series.signal) == (loss.series.service, Signal.OWN):
            rows, usual = (
                timeline.during(code, first_s, last_s),
                context.before(code, loss),
            )
            rows = rows[~(rows["is_background"] | rows["request_failed"])]
            if len(rows) and (usual_s := median(usual["request_time_s"])):
                parts.append(Symptom(code, series, Effect.SLOW, rows, usual))
                ratios.append(rows["request_time_s"] / usual_s)
    if not parts:
        return None
    limit = LASTING_SLOWDOWN_RATIO * max(1, np.quantile(np.concatenate(ratios), 1 / 3))
    slowest = Loss(parts).where([each >= limit for each in ratios])
    if not slowest.symptoms:
        return None
    rows, delays_s = loss.distinct
    covered_s = delays_s[np.isin(rows["request"], slowest.rows["request"])].sum()
    return slowest if covered_s >= MOST_SHARE * delays_s.sum() else None


def _place_of(timeline: Timeline, loss: Loss, side: str) -> SuspectedCause | None:
    """Blame the fewest instances, hosts or zones of the caller or callee that account for a fault."""
    service = loss.series.service if side == "origin" else loss.series.server
    found = [
        SuspectedCause(loss.main, service, mechanism, proof.values, proof)
        for mechanism in PLACES
        if (proof := confined(timeline, loss, side, mechanism.value))
    ]
    return min(found, key=lambda each: len(each.values), default=None)


@rule
def shared_places(context: SearchContext) -> Iterator[tuple[Loss, SuspectedCause]]:
    """Blame hosts or a zone if several services are slow or failing there at the same time."""
    timeline = context.timeline
    remainder = [
        each
        for each in context.losses
        if each.effect is not Effect.SILENT and each.series.signal is not Signal.QUEUE
    ]
    sides = {
        mechanism: {loss: list(_sides(timeline, loss, mechanism)) for loss in remainder}
        for mechanism in (Mechanism.HOST, Mechanism.ZONE)
        # If everything runs in one place, naming it hides which service is at fault.
        if len({getattr(each, mechanism) for each in timeline.origins} - {""}) > 1
        and timeline.is_continuous
    }
    for leader in list(remainder):
        if leader not in remainder:
            continue
        others = [each for each in remainder if each.coincides(leader)]
        found = (
            _place(context, mechanism, side, [s for e in others for s in own[e]])
            for mechanism, own in sides.items()
            for side in own[leader]
        )
        places = list(filter(None, found))
        if not places or release(context, leader):
            continue
        best = max(places, key=lambda each: (len(each.losses), -len(each.values)))
        name = listed(best.values)
        for loss in best.losses:
            # A release is at fault if its predecessor was healthy there meanwhile.
            was_spared = _was_spared(timeline, loss, best, leader.start_s)
            if not (was_spared and release(context, loss)):
                remainder.remove(loss)
                yield loss, SuspectedCause(loss.main, name, best.mechanism, best.values)


def _was_spared(timeline: Timeline, loss: Loss, place: _Place, since_s: float) -> bool:
    requests, _ = loss.spared(timeline)
    origins = requests["origin"][requests["start_s"] >= since_s]
    is_there = np.isin(field_of(timeline, place.mechanism, origins), place.values)
    return bool(is_there.sum() > MIN_BASELINE)


def _sides(timeline: Timeline, loss: Loss, field: str) -> Iterator[_Side]:
    for name in ("callee", "origin"):
        # The callee of a call without a response is -1.
        if (code := int(loss.rows[name].max())) >= 0:
            proof = confined(timeline, loss.core, name, field)
            yield _Side(loss, name, timeline.origins[code].service, proof)


def _place(
    context: SearchContext, field: Mechanism, leader: _Side, sides: Sequence[_Side]
) -> _Place | None:
    """Return the hosts or zones that `leader` shares with other affected services, or None.

    Two services must be affected only there, or the host's metrics must show saturation.
    """
    timeline, meters = context.timeline, context.meters

    def values_of(side: _Side) -> Array:
        return field_of(timeline, field, side.loss.core.rows[side.name])

    names, counts = np.unique(values_of(leader), return_counts=True)
    values = {str(names[counts.argmax()])} - {""}
    for proof in filter(None, (each.proof for each in (leader, *sides))):
        if not values.isdisjoint(proof.values):
            values.update(proof.values)
    residents: dict[Loss, _Side] = {}
    for side in sides:
        if np.isin(values_of(side), list(values)).mean() >= MOST_SHARE:
            residents.setdefault(side.loss, side)
    if leader.loss not in residents:
        return None
    own = list(residents.values())
    if leader.loss.is_delay and len({each.service for each in own}) == 1:
        own += _neighbours(timeline, field, sorted(values), leader)
    is_proven = len({each.service for each in own if each.proof}) > 1
    if not is_proven and field is Mechanism.HOST and len({e.service for e in own}) > 1:
        origins = np.concatenate([each.loss.rows[each.name] for each in own])
        found = saturations(timeline, meters, origins, ranges_of(leader.loss.symptoms))
        is_proven = any(each.meter.is_of_host for each in found)
    return _Place(field, tuple(sorted(values)), list(residents)) if is_proven else None


def _neighbours(
    timeline: Timeline, field: str, values: Sequence[str], leader: _Side
) -> Iterator[_Side]:
    """Yield the slowdowns of other services on a host or in a zone that were too slight to detect."""
    ranges = ranges_of(leader.loss.symptoms)
    is_there = np.isin([getattr(each, field) for each in timeline.origins], values)
    for code, series in enumerate(timeline.series):
        if series.signal is not Signal.OWN or series.service == leader.service:
            continue
        now, usual = (timeline.during(code, *each) for each in ranges)
        # One host may always have been slower than the others.
        usual = usual[is_there[usual["origin"]]]
        slow = now[now["time_s"] >= TIME.limit(median(usual["time_s"]))]
        hits, served = (is_there[each["origin"]].sum() for each in (slow, now))
        enough = max(MIN_BASELINE, CERTAIN_SHARE * served, MOST_SHARE * len(slow))
        if len(usual) >= MIN_BASELINE and hits >= enough:
            symptom = Symptom(code, series, Effect.SLOW, slow, usual)
            yield from _sides(timeline, Loss([symptom]), field)
