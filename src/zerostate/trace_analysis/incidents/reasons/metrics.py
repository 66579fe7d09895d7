"""The resources that were saturated where the affected requests were served."""

import math
from typing import Final

import numpy as np

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.measure.saturation import (
    STALLING,
    Saturation,
    host_of,
)
from zerostate.trace_analysis.incidents.measure.selectors import attribute_filter
from zerostate.trace_analysis.incidents.measure.statistics import median
from zerostate.trace_analysis.incidents.measure.tracks import FAILURES, Effect
from zerostate.trace_analysis.incidents.reasons.context import ReasonContext, Reasons
from zerostate.trace_analysis.incidents.search.suspect import Mechanism, saturations
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    STALL_S,
)
from zerostate.trace_analysis.reading.columns.spans import Array
from zerostate.trace_analysis.reading.origin import Origin
from zerostate.trace_analysis.reading.tables.metric_conventions import Unit

_MAX_STEPS: Final = 1_000
"""The steps of a chart, with a margin to the limit of its route."""


@rule
def saturated_resources(context: ReasonContext) -> Reasons:
    server, timeline = context.suspect.server, context.timeline
    instance = ""
    if server in timeline.services:
        is_own = np.array([*(e.service == server for e in timeline.origins), False])
        origins = context.served_by[is_own[context.served_by]]
        found = saturations(timeline, context.meters, origins, context.ranges)
        instance = _only_instance(context, origins)
    elif context.suspect.mechanism is Mechanism.ZONE:
        return unmet("a zone has no metrics")
    else:
        # The callers of a slow dependency saturate too, so only its own host counts.
        host = Origin.of("", {})._replace(host=host_of(server))
        found = context.meters.saturations({host: 1}, (), context.ranges)
    if not found:
        return unmet(
            "no metric of the blamed processes or host shows a new saturation",
            resource_metrics=context.meters.curve_count,
        )
    # A lack of CPU time makes requests slow, and fails them only through timeouts.
    has_delay = any(
        each.effect is Effect.HANGING
        or (each.effect in FAILURES and median(each.rows["request_time_s"]) >= STALL_S)
        or each.effect in (Effect.SLOW, Effect.MORE_CALLS)
        for each in context.symptoms
    )
    resources = {each.meter.resource for each in found}
    if not has_delay and resources <= set(STALLING):
        return unmet("a lack of CPU time does not explain quick failures")
    for each in found:
        resource = each.meter.resource
        # Collections and a blocked event loop also use up the CPU, and the host's with it.
        is_implied = resource in STALLING and not resources.isdisjoint(
            STALLING[: STALLING.index(resource)]
        )
        if (has_delay or resource not in STALLING) and not is_implied:
            owner = fact("owner", name=server, instance=instance)
            if each.meter.is_of_host:
                owner = fact("place", kind="host", names=(each.curve.owner.host,))
            claim = fact(f"saturated_{resource}", owner=owner)
            yield Reason(resource, claim, _proof(each), _query(context, each))
    return None


def _only_instance(context: ReasonContext, origins: Array) -> str:
    """Return the name of the only affected instance of a service that has several.

    The result is '' otherwise, or if a version, instance or host is already blamed.
    """
    served = context.timeline.served({context.suspect.server}, *context.ranges.during_s)
    own, serving = (
        {context.timeline.origins[code].instance for code in np.unique(each).tolist()}
        for each in (origins, served["origin"])
    )
    if context.suspect.value or len(own) != 1 or "" in own or serving <= own:
        return ""
    return str(min(own))


def _proof(saturation: Saturation) -> Fact:
    meter, curve, before, during = saturation
    if meter.unit is Unit.INCREASE:
        return fact("increase", metric=curve.name, count=during)
    unit = f"in_{meter.unit.name.lower()}"
    usual = None if before is None else fact(unit, value=before)
    return fact("level", label=meter.label, value=fact(unit, value=during), usual=usual)


def _query(context: ReasonContext, saturation: Saturation) -> EvidenceQuery:
    meter, curve, _, _ = saturation
    service, kind, attributes, group_by = curve.source
    statistic = "sum"
    if kind == "counter":
        statistic = "increase" if meter.unit is Unit.INCREASE else "rate"
    elif meter.is_part and not group_by:
        statistic = "avg"
    # With two steps per export, one of them has the value of that export alone.
    interval_s = median(np.diff(curve.times_s)) if len(curve.times_s) > 1 else 0
    start_s, end_s = context.ranges.during_s
    shortest_s = math.ceil((end_s - start_s + BASELINE_S) / _MAX_STEPS)
    parameters = (
        ("attributes", attribute_filter(attributes)),
        ("groupBy", group_by),
        ("step", f"{max(shortest_s, round(interval_s) // 2)}s"),
    )
    return EvidenceQuery(
        "metrics", curve.name, service, parameters=parameters, statistic=statistic
    )
