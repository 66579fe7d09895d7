"""The grouping of slow and failed requests into faults, by their times and their causes."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from zerostate.trace_analysis.incidents.grouping.backlogs import (
    join_backlogs,
    with_blamed_workers,
)
from zerostate.trace_analysis.incidents.grouping.consequences import attach_consequences
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.grouping.harmless import hold_rule_of
from zerostate.trace_analysis.incidents.grouping.periods import (
    cut_into_periods,
)
from zerostate.trace_analysis.incidents.grouping.reconnection import (
    with_disconnected_workers,
)
from zerostate.trace_analysis.incidents.impact.losses import (
    Loss,
    losses_of,
)
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.search.cover import search
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    MIN_HARM_S,
    MINOR_RATIO,
    ONSET_S,
    STALL_S,
)


def faults_of(
    timeline: Timeline, symptoms: Sequence[Symptom], meters: Meters
) -> list[Fault]:
    """Group an environment's affected requests by fault, with consequences nested under root causes."""
    ordered = sorted(symptoms, key=lambda each: (each.start_s, each.code, each.effect))
    periods = {
        loss: number
        for number, period in enumerate(cut_into_periods(timeline, ordered))
        for loss in losses_of(timeline, period)
    }
    suspects = search(timeline, list(periods), meters)
    faults = join_backlogs(timeline, _by_cause(timeline, suspects, periods))
    faults = with_disconnected_workers(timeline, faults)
    faults = [
        with_blamed_workers(timeline, e) for e in attach_consequences(timeline, faults)
    ]
    for fault in faults:
        fault.hold_rule = hold_rule_of(timeline, fault.all_symptoms)
    return sorted(faults, key=lambda fault: (fault.start_s, fault.server))


def _fault_of(
    timeline: Timeline, loss: Loss, suspect: SuspectedCause, period: int
) -> Fault:
    symptoms = loss.symptoms
    if _is_fluctuation(loss, suspect):
        symptoms = [replace(each, is_minor=True) for each in symptoms]
    return Fault(timeline, [_of_symptom(suspect, each) for each in symptoms], {period})


@rule
def _is_fluctuation(loss: Loss, suspect: SuspectedCause) -> bool:
    """Return whether everything in a service was moderately slower, as on any busy host."""
    usual_s = median(loss.main.baseline["request_time_s"])
    is_general = suspect.mechanism in (Mechanism.STALLED_CALLER, Mechanism.SATURATION)
    return is_general and loss.delay_s < min(
        STALL_S, max(MIN_HARM_S, MINOR_RATIO * usual_s)
    )


def _of_symptom(suspect: SuspectedCause, symptom: Symptom) -> SuspectedCause:
    """Return a copy of a suspected cause for the requests of another route.

    Evidence of cache misses is dropped, because it was counted for one operation only.
    """
    is_other = (
        suspect.mechanism is Mechanism.CACHE_MISSES and suspect.symptom is not symptom
    )
    return suspect._replace(symptom=symptom, proof=None if is_other else suspect.proof)


def _by_cause(
    timeline: Timeline,
    suspects: Mapping[Loss, SuspectedCause],
    periods: Mapping[Loss, int],
) -> list[Fault]:
    """Merge the sets of slow or failed requests that have the same cause and began together.

    A set that fits several faults joins the most severe one.
    """
    by_server = defaultdict[str, list[Fault]](list)
    singles = [
        _fault_of(timeline, loss, suspect, periods[loss])
        for loss, suspect in suspects.items()
    ]
    for new in sorted(
        singles, key=lambda each: (each.loss.is_minor, -each.loss.impact)
    ):
        faults = by_server[new.server]
        for at, fault in enumerate(faults):
            if _begin_together(timeline, fault, new):
                faults[at] = Fault.join([fault, new])
                break
        else:
            faults.append(new)
    return [fault for faults in by_server.values() for fault in faults]


@rule
def _begin_together(timeline: Timeline, fault: Fault, new: Fault) -> bool:
    """Return whether two sets of requests that blame one subsystem began to suffer together.

    What follows later is an episode of its own, which `lifecycle.recurrence` may join to this one.
    """
    is_alike = (
        fault.is_silence is new.is_silence and fault.loss.is_minor is new.loss.is_minor
    )
    if not is_alike and fault.periods.isdisjoint(new.periods):
        return False
    one, other = fault.loss.core, new.loss.core
    if fault.way == new.way:
        return one.begins_with(timeline, other)
    return abs(one.start_s - other.start_s) <= ONSET_S
