"""Workers that stay disconnected after their broker has recovered."""

from collections.abc import Sequence

import numpy as np

from zerostate.trace_analysis.incidents.grouping.backlogs import workers_of
from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.impact.symptoms import Symptom
from zerostate.trace_analysis.incidents.measure.charges import Series, Signal
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import (
    AFTERMATH_S,
    IMMEDIATE_S,
    MIN_AFFECTED,
    QUIET_S,
)


def with_disconnected_workers(
    timeline: Timeline, faults: Sequence[Fault]
) -> list[Fault]:
    """Make the failed polls of workers that missed the end of an outage a part of their backlog.

    They would otherwise prolong the outage, which would then explain the backlog.
    """
    result = list(faults)
    for backlog in faults:
        waits = [e for e in backlog.symptoms if e.series.signal is Signal.QUEUE]
        if not (waits and backlog.loss.is_delay):
            continue
        failures = [e for g in result for e in g.symptoms if e.effect is Effect.FAILING]
        if not (polls := set(map(id, _stale_polls(timeline, Loss(waits), failures)))):
            continue
        remaining = []
        for fault in result:
            own = [e for e in fault.suspects if id(e.symptom) in polls]
            rest = [e for e in fault.suspects if id(e.symptom) not in polls]
            if own:
                backlog.explained.append(Fault(timeline, own, fault.periods))
            if rest:
                remaining.append(Fault(timeline, rest, fault.periods) if own else fault)
        result = remaining
    return result


@rule
def _stale_polls(
    timeline: Timeline, backlog: Loss, failures: Sequence[Symptom]
) -> list[Symptom]:
    """Return the failed calls of a backlog's workers to a broker that accepts messages meanwhile."""
    workers, rows = workers_of(timeline, backlog), backlog.rows
    # A scheduled message may have been sent before the outage.
    sent_s = rows["start_s"][(rows["time_s"] > QUIET_S) & ~rows["is_scheduled"]]
    return [
        each
        for each in failures
        if each.is_background
        and each.series.service in workers
        and np.count_nonzero(sent_s > each.start_s + IMMEDIATE_S) >= MIN_AFFECTED
        and backlog.start_s <= each.end_s + AFTERMATH_S
        and _is_polled(timeline, each.series)
    ]


def _is_polled(timeline: Timeline, call: Series) -> bool:
    """Return whether a service makes blocking reads from the server of a call, which are charged no time."""
    return any(
        (rows["is_background"] & (rows["time_s"] == 0)).any()
        for code, each in enumerate(timeline.series)
        if (each.signal, each.service, each.server)
        == (Signal.CALL, call.service, call.server)
        for rows in [timeline.of(code)]
    )
