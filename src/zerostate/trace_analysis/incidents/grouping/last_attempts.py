"""The failures that name a fault of retried jobs."""

from dataclasses import replace

import numpy as np

from zerostate.trace_analysis.incidents.grouping.fault import Fault
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.measure.timeline import Timeline
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_AFFECTED
from zerostate.trace_analysis.reading.columns.spans import Array


@rule
def last_attempts(timeline: Timeline, fault: Fault, repeated: Array) -> Fault | None:
    """Return a fault without its `repeated` attempts, if jobs finally fail with another error."""
    if not len(repeated) or fault.main.symptom.effect is not Effect.FAILING:
        return None
    suspects = [
        each._replace(symptom=replace(each.symptom, rows=rows))
        for each in fault.suspects
        for own in [each.symptom.rows]
        if len(rows := own[~np.isin(own["request"], repeated)])
    ]
    if not suspects:
        return None
    final = replace(fault, suspects=suspects)
    main = final.main.symptom
    if main.effect is not Effect.FAILING or len(main.rows) < MIN_AFFECTED:
        return None
    errors = {Loss([e.main.symptom]).error(timeline) for e in (fault, final)}
    return final if len(errors) > 1 else None
