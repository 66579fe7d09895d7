"""The tasks that illustrate an incident of the task network."""

from dataclasses import replace

from zerostate.trace_analysis.incidents.grouping.affected import Fault
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.impact import network_faults
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure import network_tasks
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.thresholds import BASELINE_S, ONSET_S


def illustrating_symptom(timeline: Timeline, fault: Fault) -> Symptom:
    """Return the symptom from which examples are taken, preferring tasks to a peer's health checks.

    Checks detect most faults, because a faulty executor soon gets no more tasks. The few
    tasks that it lost need not amount to a symptom.
    """
    party, main, symptoms, start_s, end_s = fault
    is_probe = main.series.operation in (*network_tasks.CHECKS, *network_tasks.HINTS)
    if not (is_probe and network_faults.is_of_network(timeline, main)):
        return main
    of_tasks = {"operation": network_tasks.TASK, "server": party}
    calls = rows_of(timeline, main.series, start_s - BASELINE_S, end_s, **of_tasks)
    is_earlier = calls["start_s"] + calls["request_time_s"] < start_s - ONSET_S
    lost = calls[calls["failed"] & ~is_earlier]
    if len(lost):
        return replace(main, rows=lost, baseline=calls[~calls["failed"] & is_earlier])
    harmed = (
        each
        for each in symptoms
        if each.series.operation == network_tasks.TASK
        and each.effect is not Effect.SILENT
    )
    return next(harmed, main)
