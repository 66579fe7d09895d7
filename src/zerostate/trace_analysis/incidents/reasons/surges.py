"""The route or the value, such as a tenant, whose added requests occupy a service."""

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.impact.load import new_demand
from zerostate.trace_analysis.incidents.impact.losses import MAX_SPARED
from zerostate.trace_analysis.incidents.reasons.attributes import candidates, is_result
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    of_service,
    pattern_of,
)
from zerostate.trace_analysis.incidents.shared.decisions import Unmet, rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact
from zerostate.trace_analysis.incidents.shared.thresholds import CERTAIN_SHARE


@rule
def expensive_route(context: ReasonContext) -> Reasons:
    """Yield the route that was called far more often, and took most of a service's time."""
    timeline, service = context.timeline, context.service
    demand = context.suspect.demand or new_demand(
        timeline, service, *context.ranges.during_s
    )
    if isinstance(demand, Unmet):
        return demand
    own, share, usual_share = demand
    operation = timeline.series[own["series"][0]].operation
    served = of_service(timeline.origins[own["origin"][0]])
    yield Reason(
        "route",
        fact("route", operation=operation, service=service),
        fact(
            "route_time",
            count=len(own),
            share=share,
            usual=usual_share,
            is_sampled=own["weight"].max() > 1,
        ),
        EvidenceQuery("traces", f"{{ {served} && name =~ {pattern_of(operation)} }}"),
    )
    return None


@rule
def expensive_client(context: ReasonContext) -> Reasons:
    """Yield a new attribute value, such as a tenant, whose requests took most of a service's time."""
    if context.is_failure and context.suspect.server != context.service:
        return unmet("requests that wait for a broken dependency are its victims")
    requests, found = context.longest.requests, []
    total = len(context.timeline.served({context.service}, *context.ranges.during_s))
    for each in candidates(context, context.longest):
        is_new = not each.has_value[requests.is_earlier].any()
        is_of_client = (each.key.scope, each.operator, len(each.values)) == (
            "span",
            "=",
            1,
        )
        if (
            is_new
            and is_of_client
            and not (each.is_of_process or is_result(context, each.key))
        ):
            count, others = (
                each.has_value.sum(),
                each.has_step[requests.is_earlier].sum(),
            )
            share = requests.weights[each.has_value].sum()
            # A rare value of a victim is also missing from a small sample.
            if (
                count / total <= CERTAIN_SHARE <= share
                and others * count >= MAX_SPARED * total
            ):
                proof = fact("client_time", count=count, share=share, others=others)
                found.append((share, each, proof))
    if not found:
        return unmet(
            "no new attribute value marks long requests that occupy the service",
            compared=len(context.longest.rows),
        )
    _, best, proof = max(found, key=lambda each: (each[0], each[1].has_identifying_key))
    query = EvidenceQuery("traces", f"{{ {' && '.join(best.conditions())} }}")
    yield Reason(
        "surge",
        fact("client", condition=best.fact, service=context.service),
        proof,
        query,
    )
    return None
