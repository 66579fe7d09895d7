"""The long call behind which the other calls to a dependency waited, such as a migration."""

from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.grouping.waiting import rows_of
from zerostate.trace_analysis.incidents.measure.charges import Signal
from zerostate.trace_analysis.incidents.measure.tracks import Effect
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    of_service,
)
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    CERTAIN_SHARE,
    MIN_AFFECTED,
    ONSET_S,
)

_RELEASE_S: Final = 0.5
"""The waiting calls end within this time of the one that held them up."""


@rule
def blocking_call(context: ReasonContext) -> Reasons:
    series, timeline = context.main.series, context.timeline
    if (series.signal, context.main.effect) != (Signal.CALL, Effect.SLOW):
        return unmet("the fault is no slowdown of calls to a dependency")
    start_s = context.ranges.during_s[0]
    waiting = np.concatenate(
        [each.rows for each in context.distinct if each.series.signal is Signal.CALL]
    )
    ends_s = waiting["start_s"] + waiting["time_s"]
    min_count = max(MIN_AFFECTED, CERTAIN_SHARE * len(waiting))
    calls = rows_of(
        timeline,
        series,
        start_s - ONSET_S,
        start_s,
        server=series.server,
        signal=Signal.CALL,
    )
    # A statement that others wait for is not one that is routinely made.
    earlier = rows_of(
        timeline,
        series,
        context.ranges.before_s[0],
        start_s - ONSET_S,
        server=series.server,
    )
    usual = {
        timeline.labels[code].text for code in np.unique(earlier["label"]).tolist()
    }
    calls, sorted_s = calls[calls["calls"] == 1], np.sort(ends_s)
    firsts, lasts = (
        np.searchsorted(sorted_s, calls["start_s"] + calls["time_s"] + offset_s)
        for offset_s in (-_RELEASE_S, _RELEASE_S)
    )
    for call in calls[lasts - firsts >= min_count]:
        text = timeline.labels[call["label"]].text
        if not earlier.size or text in usual:
            continue
        is_released = np.abs(ends_s - call["start_s"] - call["time_s"]) <= _RELEASE_S
        is_other = np.array([each.text != text for each in timeline.labels])
        count = int((is_released & is_other[waiting["label"]]).sum())
        if count >= min_count:
            origin, time_s = timeline.origins[call["origin"]], float(call["time_s"])
            proof = fact(
                "released_calls",
                time_s=time_s,
                hits=count,
                size=len(waiting),
                is_sampled=waiting["weight"].max() > 1,
            )
            yield Reason(
                "blocker",
                fact("blocker", step=text, service=origin.service),
                proof,
                EvidenceQuery(
                    "traces",
                    f"{{ {of_service(origin)} && duration >= {int(time_s * 990)}ms }}",
                ),
            )
            return None
    return unmet(
        "most slow calls did not end with an unusual earlier one",
        slow=len(waiting),
        earlier=len(calls),
    )
