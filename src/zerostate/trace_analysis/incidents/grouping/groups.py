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
from zerostate.trace_analysis.incidents.impact.network_faults import (
    continues_fault,
    is_of_network,
)
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.saturation import Meters
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import DELAYS, FAILURES
from zerostate.trace_analysis.incidents.search.cover import search
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, SuspectedCause
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    MIN_HARM_S,
    MINOR_RATIO,
    ONSET_S,
    QUIET_S,
    RECURRENCE_S,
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
    """Merge the sets of slow or failed requests that have the same cause and show the same fault."""
    faults = [
        _fault_of(timeline, loss, suspect, periods[loss])
        for loss, suspect in suspects.items()
    ]
    # A set may fit a fault only once that has been joined by a smaller one.
    while len(joined := _joined(timeline, faults)) < len(faults):
        faults = joined
    return joined


def _joined(timeline: Timeline, parts: Sequence[Fault]) -> list[Fault]:
    """Join each part to the most severe fault that it fits, if any."""
    by_server = defaultdict[str, list[Fault]](list)
    for new in sorted(parts, key=lambda each: (each.loss.is_minor, -each.loss.impact)):
        faults = by_server[new.server]
        for at, fault in enumerate(faults):
            if _is_same_fault(timeline, fault, new):
                faults[at] = Fault.join([fault, new])
                break
        else:
            faults.append(new)
    return [fault for faults in by_server.values() for fault in faults]


@rule
def _is_same_fault(timeline: Timeline, fault: Fault, new: Fault) -> bool:
    """Return whether two sets of requests that blame the same service or dependency are one fault."""
    first, second = sorted((fault, new), key=lambda each: each.start_s)
    is_one_period = not fault.periods.isdisjoint(new.periods)
    is_alike = (
        fault.is_silence is new.is_silence and fault.loss.is_minor is new.loss.is_minor
    )
    if first.loss.is_delay is not second.loss.is_delay and second.is_beside(first):
        is_alike = False
    is_near = is_one_period or (is_alike and second.start_s <= first.end_s + QUIET_S)
    if not is_near or _outlasts_failures(fault, new) or _outlasts_failures(new, fault):
        return False
    if is_of_network(timeline, new.loss.main):
        return continues_fault(
            timeline, fault.server, first.symptoms, second.symptoms[0]
        )
    is_together = fault.loss.core.begins_with(timeline, new.loss.core)
    lag_s = second.start_s - first.start_s
    # A release neither causes what preceded it, nor absorbs the later faults of its service.
    if second.has(Mechanism.DEPLOYMENT):
        return first.has(Mechanism.DEPLOYMENT) or lag_s <= ONSET_S
    if is_together or first.has(Mechanism.DEPLOYMENT):
        return is_together or lag_s <= AFTERMATH_S
    if second.loss.is_delay:
        # After failures, a short slowdown is their recovery, and must not give the title.
        return (
            (is_one_period or new.is_within(fault))
            if first.loss.is_delay
            else not second.is_within(first)
        )
    # A busy host slows a service at any time, and so also before an unrelated failure.
    is_escalation = (
        first.loss.may_cause(second.loss)
        and first.main.mechanism is not Mechanism.STALLED_CALLER
    )
    # One outage refuses some callers, and lets others time out.
    shares_error = not _errors(timeline, fault).isdisjoint(_errors(timeline, new))
    return is_escalation if first.loss.effect in DELAYS else shares_error


def _errors(timeline: Timeline, fault: Fault) -> set[str]:
    """Return the fault's commonest error, even if it has no message, and that of each route."""
    of_routes = {Loss([each]).error(timeline) for each in fault.symptoms}
    return of_routes - {""} | {fault.loss.error(timeline)}


def _outlasts_failures(slowdown: Fault, other: Fault) -> bool:
    """Return whether a slowdown goes on for too long after failures to be their recovery."""
    failures = Loss([each for each in other.symptoms if each.effect in FAILURES])
    if not (slowdown.loss.is_delay and failures.symptoms):
        return False
    # Timeouts are the longest waits of a slowdown, and belong to it however early they end.
    are_timeouts = slowdown.loss.may_cause(failures)
    return not are_timeouts and slowdown.end_s > failures.end_s + RECURRENCE_S
