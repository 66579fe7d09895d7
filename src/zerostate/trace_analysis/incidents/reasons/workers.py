"""The job that occupied the workers, so that other messages waited."""

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.grouping.backlogs import occupation
from zerostate.trace_analysis.incidents.impact.losses import Loss
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    literal,
    of_service,
)
from zerostate.trace_analysis.incidents.search.suspect import Mechanism
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import fact


@rule
def occupying_job(context: ReasonContext) -> Reasons:
    if not context.backlog or context.suspect.mechanism is Mechanism.STOPPED:
        return unmet("no messages waited for running workers")
    timeline, backlog = context.timeline, Loss(context.backlog)
    found = occupation(timeline, backlog)
    if not found or timeline.series[found.code].service != context.suspect.server:
        return unmet("no job of the blamed service has newly taken most of its time")
    operation = timeline.series[found.code].operation
    service = of_service(timeline.origins[timeline.of(found.code)["origin"][0]])
    yield Reason(
        "job",
        fact("job", operation=operation, time_s=backlog.rows["time_s"].max()),
        fact(
            "job_time",
            count=found.jobs,
            share=found.share,
            usual=found.usual_share,
            is_sampled=found.is_sampled,
        ),
        EvidenceQuery("traces", f"{{ {service} && work:name = {literal(operation)} }}"),
    )
    return None
