"""The error with which a peer of the task network records the reason for a fault."""

from collections.abc import Iterator

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.incidents.detector.records import Query, Reason
from zerostate.trace_analysis.incidents.impact.network_descriptions import (
    failure_behind,
)
from zerostate.trace_analysis.incidents.reasons.case import Case, literal
from zerostate.trace_analysis.incidents.shared.decisions import rule
from zerostate.trace_analysis.incidents.shared.facts import fact


@rule
def recorded_fault(case: Case) -> Iterator[Reason]:
    if failure := failure_behind(case.timeline, case.suspect.server, case.symptoms):
        key = conventions.NETWORK_KEYS["code"]
        yield Reason(
            "peer",
            fact("peer", message=failure.message),
            fact("of_failures", hits=failure.hits, size=failure.size),
            Query("traces", f"{{ span.{key} = {literal(failure.code)} }}"),
            is_stated=True,
        )
