"""A retry storm: callers that repeat their failed calls multiply the load on a subsystem."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    any_of,
    of_service,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import MIN_BASELINE

_MIN_RATIO: Final = 2


@rule
def retry_storm(context: ReasonContext) -> Reasons:
    # Retries of calls that are refused at once put no load on their callee.
    if not any(each.effect is Effect.SLOW for each in context.symptoms):
        return unmet("nothing became slow")
    timeline = context.timeline
    now, before = (
        rows_of(
            timeline,
            context.main.series,
            *each,
            server=context.suspect.server,
            signal=Signal.TRANSIT,
        )
        for each in context.ranges
    )
    retried = now[now["has_failed_span"] & (now["calls"] > 1)]
    if min(len(retried), len(before)) < MIN_BASELINE:
        return unmet(
            "too few requests repeated a call, or preceded the fault",
            retried=len(retried),
            before=len(before),
        )
    calls, usual = (np.average(e["calls"], weights=e["weight"]) for e in (now, before))
    # The added calls must be those of the requests that had failed ones.
    added = ((retried["calls"] - usual) * retried["weight"]).sum() / now["weight"].sum()
    if min(calls, usual + added) < _MIN_RATIO * usual:
        return unmet(
            "retries have not multiplied the calls",
            calls=calls,
            usual=usual,
            added=added,
        )
    origins = [timeline.origins[code] for code in np.unique(retried["origin"]).tolist()]
    callers = tuple(sorted({each.service for each in origins}))
    yield Reason(
        "retries",
        fact("retries", callers=callers, server=context.suspect.server),
        fact("calls_per_request", calls=calls, usual=usual),
        EvidenceQuery(
            "traces",
            f"{{ {any_of(map(of_service, origins))} && kind = client && status = error }}",
        ),
    )
    return None
