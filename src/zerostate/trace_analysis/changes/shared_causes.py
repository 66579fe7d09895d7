"""The causes that several resources have in common: a host, a zone, name resolution or a cache."""

from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from typing import Final

import numpy as np

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.blame import (
    Blame,
    Mechanism,
    commonest,
    confined,
    fails_with,
    field_of,
    periods_of,
    saturations,
)
from zerostate.trace_analysis.changes.charges import Signal
from zerostate.trace_analysis.changes.contrast import Confinement
from zerostate.trace_analysis.changes.impact import Loss
from zerostate.trace_analysis.changes.saturation import Meters, host_of
from zerostate.trace_analysis.changes.scales import CALLS, TIME
from zerostate.trace_analysis.changes.spans import Array
from zerostate.trace_analysis.changes.statistics import evidence, is_increase, median
from zerostate.trace_analysis.changes.symptoms import Symptom
from zerostate.trace_analysis.changes.thresholds import (
    AFTERMATH_S,
    BASELINE_S,
    CERTAIN_SHARE,
    MIN_BASELINE,
    MIN_EVIDENCE,
)
from zerostate.trace_analysis.changes.timeline import Timeline
from zerostate.trace_analysis.changes.tracks import Effect

NAME_RESOLUTION: Final = "name resolution"

_MIN_PLACE_SHARE: Final = 0.8
_MIN_RESIDENT_SHARE: Final = 0.7
"""Among the few slow requests of a rare operation, the usual stalls weigh more."""

_MIN_LOOKUP_SHARE: Final = 0.9
"""An operation reads through a cache if this share of its requests calls it."""

_MIN_MISS_RISE: Final = 0.3

_MINOR_RATIO: Final = 5
"""The symptom of an operation that is so much rarer starts and ends at an uncertain time."""


def with_shared_causes(
    timeline: Timeline, blames: Sequence[Blame], meters: Meters
) -> list[Blame]:
    """Replace the blames of the symptoms that a shared cause explains."""
    result = list(blames)
    for rule in _RULES:
        shared = {id(each.symptom): each for each in rule(timeline, result, meters)}
        result = [shared.get(id(each.symptom), each) for each in result]
    return result


def _overlap(one: Symptom, other: Symptom) -> bool:
    """Return whether two symptoms start or end together, or one is a small part of the other."""
    first, second = sorted((one, other), key=lambda each: each.start_s)
    return second.start_s <= first.end_s and (
        second.start_s - first.start_s <= AFTERMATH_S
        or abs(second.end_s - first.end_s) <= AFTERMATH_S
        or (
            second.end_s <= first.end_s
            and len(second.rows) * _MINOR_RATIO <= len(first.rows)
        )
    )


def _name_resolution(
    timeline: Timeline, blames: Sequence[Blame], _meters: Meters
) -> Iterator[Blame]:
    """Calls to several hosts fail because their names cannot be resolved."""
    found = [
        each.symptom
        for each in blames
        if fails_with(timeline, each.symptom, conventions.NAME_RESOLUTION_ERRORS)
    ]
    for symptom in found:
        hosts = {host_of(e.series.server) for e in found if _overlap(e, symptom)}
        if len(hosts) > 1:
            yield Blame(symptom, NAME_RESOLUTION, Mechanism.NAME_RESOLUTION)


def _places(
    timeline: Timeline, blames: Sequence[Blame], meters: Meters
) -> Iterator[Blame]:
    """Several services suffer on one host, or else in one zone, and not elsewhere."""
    candidates = [
        each.symptom
        for each in blames
        if each.mechanism not in (Mechanism.DEPLOYMENT, Mechanism.NAME_RESOLUTION)
        and each.symptom.effect is not Effect.SILENT
        and each.symptom.series.signal is not Signal.QUEUE
    ]
    by_place: defaultdict[tuple[Mechanism, str], list[tuple[Symptom, str]]]
    by_place = defaultdict(list)
    for mechanism in (Mechanism.HOST, Mechanism.ZONE):
        for symptom in candidates:
            for side in ("callee", "origin"):
                values = field_of(timeline, mechanism.value, symptom.rows[side])
                value, share = commonest(values)
                if value and share >= _MIN_PLACE_SHARE:
                    by_place[mechanism, value].append((symptom, side))
                    break
    # The place that explains the most comes first, and a host before its zone.
    explained: set[int] = set()
    for (mechanism, value), own in sorted(by_place.items(), key=lambda e: -len(e[1])):
        left = [each for each in own if id(each[0]) not in explained]
        verdicts: dict[tuple[int, ...], bool] = {}
        for symptom, _ in left:
            peers = [each for each in left if _overlap(each[0], symptom)]
            if (key := tuple(map(id, peers))) not in verdicts:
                peers += _neighbours(timeline, mechanism, value, peers)
                verdicts[key] = _is_shared_place(timeline, meters, mechanism, peers)
            if verdicts[key]:
                explained.add(id(symptom))
                yield Blame(symptom, value, mechanism, value)


def _neighbours(
    timeline: Timeline,
    mechanism: Mechanism,
    value: str,
    symptoms: Sequence[tuple[Symptom, str]],
) -> list[tuple[Symptom, str]]:
    """Return the slowdowns of other services in a place that were too slight for an alarm."""
    slow = [each for each, _ in symptoms if each.effect is Effect.SLOW]
    services = {_service_of(timeline, *each) for each in symptoms}
    if not slow or len(services) > 1:
        return []
    during_s, before_s = periods_of(slow)
    found = []
    for code, series in enumerate(timeline.series):
        is_neighbour = (
            series.signal is Signal.OWN
            and series.environment == slow[0].series.environment
            and series.service not in services
        )
        if not is_neighbour:
            continue
        usual, now = (timeline.during(code, *each) for each in (before_s, during_s))
        # One host may always have been slower than the others.
        usual = usual[field_of(timeline, mechanism.value, usual["origin"]) == value]
        is_slow = now["time_s"] >= TIME.limit(median(usual["time_s"]))
        is_there = field_of(timeline, mechanism.value, now["origin"]) == value
        if (
            min(len(usual), len(now[is_slow & is_there])) >= MIN_BASELINE
            and is_slow[is_there].mean() >= CERTAIN_SHARE
            and is_there[is_slow].mean() >= _MIN_PLACE_SHARE
        ):
            symptom = Symptom(code, series, Effect.SLOW, now[is_slow], usual)
            found.append((symptom, "origin"))
    return found


def _service_of(timeline: Timeline, symptom: Symptom, side: str) -> str:
    # The callee of a call without a response is -1.
    return timeline.origins[int(symptom.rows[side].max())].service


def _residents(
    timeline: Timeline, blames: Sequence[Blame], _meters: Meters
) -> Iterator[Blame]:
    """A small slowdown lies mostly on a host or in a zone while that is slow."""
    by_place = defaultdict(list)
    for each in blames:
        if each.value == each.server and each.symptom.effect is Effect.SLOW:
            by_place[each.mechanism, each.value].append(each.symptom)
    for (mechanism, value), proven in by_place.items():
        total = sum(len(each.rows) for each in proven)
        first_s = min(each.start_s for each in proven)
        for blame in (each for each in blames if each.value != each.server):
            symptom = blame.symptom
            # A release is at fault if its predecessor was fast there meanwhile.
            earlier = timeline.during(symptom.code, first_s, symptom.start_s)["origin"]
            spared = (field_of(timeline, str(mechanism), earlier) == value).sum()
            if blame.mechanism is Mechanism.DEPLOYMENT and spared > MIN_BASELINE:
                continue
            rows, is_during = symptom.rows, np.zeros(len(symptom.rows), bool)
            starts_s = rows["start_s"]
            for other in proven:
                is_during |= (starts_s >= other.start_s) & (starts_s <= other.end_s)
            is_there = field_of(timeline, str(mechanism), rows["origin"]) == value
            if (
                (symptom.series.signal, symptom.effect) == (Signal.OWN, Effect.SLOW)
                and len(rows) * _MINOR_RATIO <= total
                and np.mean(is_there & is_during) >= _MIN_RESIDENT_SHARE
            ):
                yield Blame(symptom, value, mechanism, value)


def _is_shared_place(
    timeline: Timeline,
    meters: Meters,
    mechanism: Mechanism,
    symptoms: Sequence[tuple[Symptom, str]],
) -> bool:
    """Return whether a place is proven by the same services elsewhere, or by its metrics."""
    services = [_service_of(timeline, *each) for each in symptoms]
    if len(set(services)) == 1:
        return False
    proven = set()
    for (symptom, side), service in zip(symptoms, services, strict=True):
        proof = confined(timeline, Loss([symptom]), side, mechanism.value)
        if proof and not proof.is_against_past:
            proven.add(service)
        if len(proven) > 1:
            return True
    # If everything runs on one host, naming it hides which service is at fault.
    hosts = {each.host for each in timeline.origins} - {""}
    origins = np.concatenate([each.rows[side] for each, side in symptoms])
    periods = periods_of([each for each, _ in symptoms])
    return (mechanism is Mechanism.HOST and len(hosts) > 1) and any(
        each.meter.is_of_host
        for each in saturations(timeline, meters, origins, periods)
    )


def _cache_misses(
    timeline: Timeline, blames: Sequence[Blame], _meters: Meters
) -> Iterator[Blame]:
    """Requests that read a cache now query a database as well, which they seldom did."""
    calls = [
        each.symptom
        for each in blames
        if each.mechanism is not Mechanism.DEPLOYMENT
        and each.symptom.series.signal in (Signal.CALL, Signal.CONNECTION)
    ]
    found = [
        (each, *missed) for each in calls if (missed := _missed_cache(timeline, each))
    ]
    # The other users of the database suffer too. A symptom's own proof comes last, and wins.
    for symptom, cache, _ in found:
        for each in calls:
            if each.series.server == symptom.series.server and _overlap(each, symptom):
                yield Blame(each, cache, Mechanism.CACHE_MISSES)
    for symptom, cache, proof in found:
        yield Blame(symptom, cache, Mechanism.CACHE_MISSES, proof=proof)


def _missed_cache(
    timeline: Timeline, symptom: Symptom
) -> tuple[str, Confinement] | None:
    def is_cache(server: str) -> bool:
        return server.partition(":")[0] in conventions.KEY_VALUE_SYSTEMS

    series, start_s = symptom.series, symptom.start_s
    # The database may take a while to slow down.
    before_s = start_s - AFTERMATH_S - BASELINE_S, start_s - AFTERMATH_S
    periods_s = (start_s, symptom.last_s), before_s

    def users(code: int) -> Array:
        return np.array([len(timeline.during(code, *each)) for each in periods_s])

    # A miss costs the same queries as before. Many more are the work of new code.
    calls, usual_calls = (
        median(timeline.during(symptom.code, *each)["calls"]) for each in periods_s
    )
    if usual_calls and is_increase(calls, usual_calls, CALLS):
        return None
    for code, cache in enumerate(timeline.series):
        if (
            cache[:3] != series[:3]
            or not is_cache(cache.server)
            or is_cache(series.server)
        ):
            continue
        lookups, queries = users(code), users(symptom.code)
        requests = users(timeline.own(code))
        if not lookups.all() or (lookups < _MIN_LOOKUP_SHARE * requests).any():
            continue
        queries = np.minimum(queries, lookups)
        share, usual = queries / lookups
        counts = [
            int(each) for each in (queries[0], lookups[0], queries[1], lookups[1])
        ]
        score = float(evidence(*counts))
        if share >= max(2 * usual, usual + _MIN_MISS_RISE) and score >= MIN_EVIDENCE:
            hits, size, other_hits, others = counts
            proof = Confinement(hits, size, other_hits, others, score, is_new=False)
            return cache.server, proof
    return None


_RULES: Final[
    Sequence[Callable[[Timeline, Sequence[Blame], Meters], Iterator[Blame]]]
] = (_name_resolution, _cache_misses, _places, _residents)
