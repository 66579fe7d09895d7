"""The rules that find the reasons for a fault, in the order in which those are reported."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, cast

from zerostate.trace_analysis.incidents.detector.records import EvidenceQuery, Reason
from zerostate.trace_analysis.incidents.impact.network_descriptions import (
    failure_behind,
)
from zerostate.trace_analysis.incidents.impact.network_faults import is_of_network
from zerostate.trace_analysis.incidents.measure.confinement import Confinement
from zerostate.trace_analysis.incidents.measure.saturation import EXPORT_INTERVAL_S
from zerostate.trace_analysis.incidents.reasons.attributes import shared_value
from zerostate.trace_analysis.incidents.reasons.blamed import blamed_value
from zerostate.trace_analysis.incidents.reasons.blockers import blocking_call
from zerostate.trace_analysis.incidents.reasons.context import (
    ReasonContext,
    Reasons,
    literal,
)
from zerostate.trace_analysis.incidents.reasons.dependencies import (
    named_dependency,
    status_message,
)
from zerostate.trace_analysis.incidents.reasons.exceptions import root_exception
from zerostate.trace_analysis.incidents.reasons.lines import slower_line
from zerostate.trace_analysis.incidents.reasons.logs import new_message
from zerostate.trace_analysis.incidents.reasons.metrics import saturated_resources
from zerostate.trace_analysis.incidents.reasons.paths import unfinished_path
from zerostate.trace_analysis.incidents.reasons.redeliveries import (
    dead_letters,
    poison_message,
)
from zerostate.trace_analysis.incidents.reasons.retries import retry_storm
from zerostate.trace_analysis.incidents.reasons.surges import (
    expensive_client,
    expensive_route,
)
from zerostate.trace_analysis.incidents.reasons.tables import slow_table
from zerostate.trace_analysis.incidents.reasons.workers import occupying_job
from zerostate.trace_analysis.incidents.shared.decisions import rule, unmet
from zerostate.trace_analysis.incidents.shared.facts import Fact, fact
from zerostate.trace_analysis.incidents.shared.thresholds import (
    BASELINE_S,
    MOST_SHARE,
    ONSET_S,
)
from zerostate.trace_analysis.reading.tables import conventions

MAX_REASONS: Final = 6

SOURCES: Final[Sequence[Callable[[ReasonContext], Iterator[Reason]]]] = (
    poison_message,
    occupying_job,
    blamed_value,
    shared_value,
    expensive_route,
    expensive_client,
    unfinished_path,
    blocking_call,
    slow_table,
    retry_storm,
    saturated_resources,
    slower_line,
    root_exception,
    new_message,
    dead_letters,
)
"""A trigger comes before the state that it leads to, and that before its messages."""


def reasons_of(context: ReasonContext) -> list[Reason]:
    found: dict[str, Reason] = {}
    # The attributes of the network's spans describe tasks, which are not at fault.
    is_network = is_of_network(context.timeline, context.main)
    for source in (_recorded_fault,) if is_network else SOURCES:
        for reason in source(context):
            found.setdefault(reason.kind, _with_range(context, reason))
    if error := found.get("exception") or found.get("log") or status_message(context):
        found |= {each.kind: each for each in named_dependency(context, error)}
    # What the deliveries of a message or the requests of a client share only identifies them.
    if "message" in found or "surge" in found:
        found.pop("attribute", None)
    # That a crashing service refuses its callers says nothing about why it crashes.
    if "restarts" in found and context.main.series.service != context.suspect.server:
        found.pop("exception", None)
    if "attribute" in found and _is_weaker(found["attribute"], found):
        found["attribute"] = found.pop("attribute")
    return list(found.values())[:MAX_REASONS]


def _is_weaker(attribute: Reason, found: Mapping[str, Reason]) -> bool:
    """Return whether a shared value separates the requests less clearly than their table or lock.

    Those explain at least `MOST_SHARE` of the delay, and are found with fewer requests.
    """
    if not isinstance(proof := attribute.proof, Fact):
        return False
    hits, size, other_hits, others = (
        cast("int", proof.values[name]) for name in Confinement._fields[:4]
    )
    is_clear = hits / size - other_hits / others >= MOST_SHARE
    return not is_clear and not found.keys().isdisjoint(("table", "blocker"))


def _with_range(context: ReasonContext, reason: Reason) -> Reason:
    """Set the time range of a reason's query to that of the fault, with wider margins for metrics."""
    start_s, end_s = context.ranges.during_s
    range_s = start_s - ONSET_S, end_s + 1
    if reason.query.signal == "metrics":
        range_s = start_s - BASELINE_S, end_s + EXPORT_INTERVAL_S
    return reason._replace(query=reason.query._replace(period_s=range_s))


@rule
def _recorded_fault(context: ReasonContext) -> Reasons:
    """Yield the error that a peer of the task network recorded as the reason for a fault."""
    failure = failure_behind(context.timeline, context.suspect.server, context.symptoms)
    if not failure:
        return unmet("no peer recorded an error")
    key = conventions.NETWORK_KEYS["code"]
    yield Reason(
        "peer",
        fact("peer", message=failure.message),
        fact(
            "of_failed_attempts",
            hits=failure.hits,
            size=failure.size,
            are_checks=failure.are_checks,
        ),
        EvidenceQuery("traces", f"{{ span.{key} = {literal(failure.code)} }}"),
        is_stated=True,
    )
    return None
