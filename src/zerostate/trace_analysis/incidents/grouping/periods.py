"""The division of a service's slow or failed requests into periods with one error or size of delay.

On a noisy host some latency is always abnormal, so detection cannot date a fault. These periods
do, and each is diagnosed by itself.

A period ends when requests to the same operations are healthy again; a time without
requests does not end it. It also ends where the harm abruptly grows or shrinks
fourfold. If queries take 240 ms instead of 80 ms for an hour, and 3 s for two minutes
of it, those minutes are a period of their own.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from typing import NamedTuple

import numpy as np

from zerostate.trace_analysis.incidents.grouping.harm import Harm
from zerostate.trace_analysis.incidents.impact.losses import (
    MAX_SPARED,
    Loss,
    is_similar,
    timeouts,
)
from zerostate.trace_analysis.incidents.impact.network_faults import (
    faulty_parts,
    is_of_network,
    is_ordinary,
)
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom, consumers
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.scales import WAIT
from zerostate.trace_analysis.incidents.measure.statistics import evidence
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, Effect
from zerostate.trace_analysis.incidents.shared.decisions import note, rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    HARM_RATIO,
    MIN_AFFECTED,
    MINOR_RATIO,
    ONSET_S,
    QUIET_S,
    STEP_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array


def cut_into_periods(
    timeline: Timeline, symptoms: Sequence[Symptom]
) -> Iterator[list[Symptom]]:
    """Split affected requests into stretches of time with a similar delay or error, and yield each."""
    delays, failures = list[Symptom](), list[Symptom]()
    backlogs = _Backlogs(timeline, symptoms)
    for each in symptoms:
        if is_of_network(timeline, each) and each.effect not in DELAYS:
            # The checks of a peer show directly when each of its faults ended.
            yield from ([part] for part in faulty_parts(timeline, each))
        elif each.effect is Effect.SILENT:
            yield [each]
        elif each.series.signal is Signal.QUEUE and not is_of_network(timeline, each):
            yield from ([part] for part in backlogs.split(each))
        else:
            (delays if each.effect in DELAYS else failures).append(each)
    for delayed in _periods(timeline, delays):
        if not (period := [e for e in delayed if not is_ordinary(timeline, e)]):
            continue
        if not (period[0].is_minor or is_of_network(timeline, period[0])):
            failures += list(timeouts(timeline, Loss(period), failures))
        if not _is_unnoticed(period[0]):
            yield period
    yield from _periods(timeline, failures)


class _Backlogs:
    """The late messages of all queues, with the workers that consume them."""

    def __init__(self, timeline: Timeline, symptoms: Sequence[Symptom]) -> None:
        self._timeline = timeline
        self._waits = [
            (each, frozenset(consumers(timeline, each)))
            for each in symptoms
            if each.series.signal is Signal.QUEUE and not is_of_network(timeline, each)
        ]
        self._cuts_s: dict[frozenset[str], list[float]] = {}

    def split(self, symptom: Symptom) -> list[Symptom]:
        """Split the late messages of a queue wherever its workers had caught up."""
        numbers = np.searchsorted(self._caught_up_s(symptom), symptom.rows["start_s"])
        return [
            replace(symptom, rows=symptom.rows[numbers == each])
            for each in np.unique(numbers)
        ]

    def _caught_up_s(self, symptom: Symptom) -> list[float]:
        # A rarely used queue cannot show these times, so all queues of its workers decide.
        workers = frozenset(consumers(self._timeline, symptom))
        if not workers:
            return _drained_s(self._timeline, Loss([symptom]))
        # One worker may serve hundreds of queues.
        if workers not in self._cuts_s:
            alike = [each for each, own in self._waits if workers & own]
            self._cuts_s[workers] = _drained_s(self._timeline, Loss(alike))
        return self._cuts_s[workers]


@rule
def _drained_s(timeline: Timeline, waits: Loss) -> list[float]:
    """Return the times at which a backlog had been worked off, before another arose.

    No message waited for a while after them, and a new one was consumed promptly.
    """
    late = waits.rows
    prompt_s = np.concatenate(
        [
            rows["start_s"][rows["time_s"] < WAIT.limit(each.usual_s)]
            for each in {e.code: e for e in waits.symptoms}.values()
            for rows in [timeline.during(each.code, waits.start_s, waits.end_s)]
        ]
    )
    # A fault that spares most messages has such pauses by chance.
    if len(prompt_s) > len(late):
        return []
    ends_s = np.maximum.accumulate(late["start_s"] + late["time_s"])
    found, first = [], 0
    for at in np.flatnonzero(late["start_s"][1:] > ends_s[:-1] + QUIET_S) + 1:
        is_between = (prompt_s > ends_s[at - 1]) & (prompt_s < late["start_s"][at])
        if is_between.any() and min(at - first, len(late) - at) >= MIN_AFFECTED:
            found.append(float(ends_s[at - 1]))
            first = int(at)
    return found


@rule
def _is_unnoticed(symptom: Symptom) -> bool:
    """Return whether a delay is mild and affects only background work, for which no user waits."""
    return symptom.is_minor and symptom.is_background


def _periods(
    timeline: Timeline, symptoms: Sequence[Symptom]
) -> Iterator[list[Symptom]]:
    by_service = defaultdict(list)
    for each in symptoms:
        by_service[each.series.service, each.is_background].append(each)
    for own in by_service.values():
        harm = Harm.of(timeline, own)
        for run in _runs(harm, harm.requests["is_abnormal"]):
            for first, requests in _layered(_levels(harm[run])).items():
                part = Loss(own).where(
                    [np.isin(e.rows["request"], requests) for e in own]
                )
                note("period", loss=part, is_minor=first.is_minor)
                yield [replace(each, is_minor=first.is_minor) for each in part.symptoms]


def _runs(harm: Harm, is_hit: Array) -> list[slice]:
    """Split the requests marked by `is_hit` at healthy pauses, and return a slice for each burst."""
    found, pending = [], [np.flatnonzero(is_hit)]
    while pending:
        hits = pending.pop()
        if pause_s := _clearest_pause_s(harm, hits):
            before = np.searchsorted(harm.requests["start_s"][hits], pause_s[1])
            pending += hits[before:], hits[:before]
        else:
            found.append(slice(int(hits[0]), int(hits[-1]) + 1))
    return found


@rule
def _clearest_pause_s(harm: Harm, hits: Array) -> tuple[float, float] | None:
    """Return the start and end of the clearest pause between affected requests (`hits`), or None.

    Only healthy requests of the same operations prove a pause, and time alone does not.
    """
    requests = harm.requests
    busy_until_s = np.maximum.accumulate(requests["end_s"][hits])
    gaps_s = requests["start_s"][hits[1:]] - busy_until_s[:-1]
    # A fault may follow another more closely if it comes with a new version.
    _, firsts = np.unique(requests["version"][hits], return_index=True)
    is_release = np.isin(np.arange(1, len(hits)), firsts)
    is_long = gaps_s > np.where(is_release, STEP_S, QUIET_S)
    if not is_long.any():
        return None
    chances = _chances(requests, hits)
    expected = np.cumsum(chances)
    spared = (expected[hits[1:] - 1] - expected[hits[:-1]]) * is_long
    at = int(spared.argmax())
    # The pause itself has lowered the chances, and the longest of many gaps is long anyway.
    missing = -len(hits) * math.log1p(-spared[at] / len(hits))
    if missing < MAX_SPARED + math.log(len(hits)):
        return None
    return busy_until_s[at], requests["start_s"][hits[at + 1]]


def _chances(requests: Array, hits: Array) -> Array:
    """Return each request's probability of being affected, given the affected indexes `hits`.

    It is the affected share of its operation's requests, between the first and the last hit.
    """
    operations = requests["operation"]
    size = int(operations.max()) + 1
    served = np.bincount(operations[hits[0] : hits[-1] + 1], minlength=size)
    shares = np.bincount(operations[hits], minlength=size) / np.maximum(served, 1)
    return np.asarray(shares[operations])


class _Edge(NamedTuple):
    """A candidate boundary between severely affected requests (`peak`) and milder ones (`valley`).

    `hits` are the indexes of the worst requests in the peak.
    """

    evidence: float
    at: int
    peak: slice
    valley: slice
    hits: Array


def _levels(harm: Harm) -> list[Harm]:
    """Split a sequence of requests wherever the error changes or the delay abruptly rises or falls."""
    for _, at, peak, valley, hits in sorted(
        _edges(harm), key=lambda e: e[:2], reverse=True
    ):
        chances = _chances(harm.requests, hits)
        if _is_step(harm[peak], harm[valley], chances[peak], chances[valley]):
            return [*_levels(harm[:at]), *_levels(harm[at:])]
    return [harm]


def _worst_requests(harm: Harm) -> Iterator[Array]:
    """Yield masks of the requests with each frequent error, or with delays above each power of two."""
    requests = harm.requests
    if harm.error:
        frequent = np.flatnonzero(np.bincount(harm.abnormal["error"]) >= MIN_AFFECTED)
        yield from (requests["error"] == code for code in frequent)
        return
    delays_s = requests["delay_s"] * requests["is_harmed"]
    octaves = np.unique(np.floor(np.log2(delays_s[delays_s > 0])))
    yield from (delays_s >= 2**octave for octave in octaves)


def _edges(harm: Harm) -> Iterator[_Edge]:
    """Yield both ends of every burst of severely affected requests, as candidate boundaries."""
    for is_hit in _worst_requests(harm):
        for peak, valley in _neighbours(_peaks(harm, is_hit), len(harm)):
            yield _edge(is_hit, peak, valley)


def _peaks(harm: Harm, is_hit: Array) -> list[slice]:
    """Return the bursts of the requests that `is_hit` marks, except very small ones."""
    bursts = (_densest(harm, is_hit, each) for each in _runs(harm, is_hit))
    return [each for each in bursts if is_hit[each].sum() >= MIN_AFFECTED]


def _neighbours(peaks: Sequence[slice], count: int) -> list[tuple[slice, slice]]:
    """Pair each burst with the requests before it and with those after it, if there are any.

    These extend to the adjacent burst, or to the end of all `count` requests.
    """
    padded = [slice(0, 0), *peaks, slice(count, count)]
    valleys = [slice(one.stop, other.start) for one, other in pairwise(padded)]
    return [
        (peak, valley)
        for peak, sides in zip(peaks, pairwise(valleys), strict=True)
        for valley in sides
        if valley.start < valley.stop
    ]


def _edge(is_hit: Array, peak: slice, valley: slice) -> _Edge:
    hits = peak.start + np.flatnonzero(is_hit[peak])
    strength = evidence(
        hits=len(hits),
        count=peak.stop - peak.start,
        usual=is_hit[valley].sum(),
        base=valley.stop - valley.start,
    )
    at = peak.start if valley.start < peak.start else peak.stop
    return _Edge(float(strength), at, peak, valley, hits)


def _densest(harm: Harm, is_hit: Array, run: slice) -> slice:
    """Trim the ends of a slice where affected requests are less than half as frequent as on average."""
    chances = _chances(harm.requests[run], np.flatnonzero(is_hit[run]))
    sums = np.append(0, np.cumsum(is_hit[run] - chances / 2))
    end = int((sums - np.minimum.accumulate(sums)).argmax())
    first = int(sums[:end].argmin())
    # A request that already suffers as much as the later ones is the onset, however lonely.
    is_onset = harm.requests["delay_s"][run] >= harm[run].level_s / 2
    is_onset[first:] = True
    first = int((is_onset & is_hit[run]).argmax())
    return slice(run.start + first, run.start + end)


@rule
def _is_step(
    peak: Harm, valley: Harm, peak_chances: Array, valley_chances: Array
) -> bool:
    """Return whether severe harm (`peak`) and adjacent milder harm (`valley`) are separate periods.

    They are if the difference is large and abrupt, and the milder part is not just an onset or a
    recovery.
    """
    if not len(valley.abnormal) or not _is_worse(peak, valley):
        return False
    if _is_onset_or_recovery(peak, valley):
        return False
    lead_s = peak.requests["start_s"][0] - valley.abnormal["start_s"][0]
    # A long mild stretch would dilute the first seconds of the fault that ends it.
    distances_s = peak.requests["start_s"][0] - valley.requests["start_s"]
    if lead_s > 0 and not _is_worse(
        peak, valley[distances_s <= max(QUIET_S, peak.length_s)]
    ):
        return False
    if valley_chances.sum() < MAX_SPARED:
        # With few comparable requests, split only if at most half of them were slow.
        delays_s = valley.requests["delay_s"][valley_chances > 0]
        hits = np.count_nonzero(delays_s >= peak.level_s / 2)
        is_spared = hits <= valley_chances.sum() / 2
        return bool(is_spared and peak.level_s > MINOR_RATIO * valley.level_s)
    # Over equally many requests on both sides, a steady rise reaches a ratio of at most 3.
    peak, valley = peak[peak_chances > 0], valley[valley_chances > 0]
    count = min(len(peak), len(valley))
    if lead_s > 0:
        peak, valley = peak[:count], valley[-count:]
    else:
        peak, valley = peak[-count:], valley[:count]
    return peak.per_request >= HARM_RATIO * valley.per_request


@rule
def _is_onset_or_recovery(peak: Harm, valley: Harm) -> bool:
    """Return whether mild harm (`valley`) is only the start or the end of severe harm (`peak`).

    A fault takes a moment to build up, and the requests that it held up need time to drain.
    """
    first_s, last_s = valley.abnormal["start_s"][[0, -1]]
    lead_s = peak.requests["start_s"][0] - first_s
    lag_s = last_s - peak.abnormal["end_s"].max()
    is_draining = valley.requests["is_harmed"].sum() >= MIN_AFFECTED
    max_lag_s = recovery_s(peak.level_s) if is_draining else ONSET_S
    return bool(lead_s <= ONSET_S and lag_s <= max_lag_s)


def recovery_s(delay_s: float) -> float:
    """Return how long a service may stay slow after its requests have waited for a time."""
    return max(AFTERMATH_S, delay_s)


def _is_worse(one: Harm, other: Harm) -> bool:
    """Return whether `one` has a clearly longer delay than `other`, or a different error."""
    if one.error:
        return one.error != other.error
    if (
        one.is_minor
        or one.level_s < other.level_s
        or is_similar(one.level_s, other.level_s)
    ):
        return False
    if one.length_s < QUIET_S:
        # A fault has brief peaks of its own.
        return other.is_minor and one.harmed_share >= HARM_RATIO * other.harmed_share
    return other.is_minor or one.level_s >= HARM_RATIO * other.level_s


def _layered(stretches: Sequence[Harm]) -> dict[Harm, Array]:
    """Assign the abnormal requests of consecutive stretches to periods of harm, which may overlap.

    If a 5 s stall interrupts a lasting delay of 200 ms, the requests that still lose 200 ms stay in
    the first period. The result maps each period's first stretch to the keys of its requests.
    """
    parts: dict[Harm, list[Array]] = {}
    lasting: list[Harm] = []
    for stretch in stretches:
        while lasting and _is_worse(lasting[-1], stretch):
            lasting.pop()
        requests = stretch.abnormal
        if (
            lasting
            and stretch.is_minor is not lasting[-1].is_minor
            and not _is_worse(stretch, lasting[-1])
        ):
            lasting.clear()
        if lasting:
            is_unchanged = np.ones(len(requests), bool)
            if _is_worse(stretch, lasting[-1]):
                is_unchanged = requests["delay_s"] < 2 * lasting[-1].level_s
            parts[lasting[-1]].append(requests[is_unchanged])
            requests = requests[~is_unchanged]
        if len(requests):
            parts[stretch] = [requests]
            lasting.append(stretch)
    return {first: np.concatenate(own)["request"] for first, own in parts.items()}
