"""The error with which a peer of the task network records the reason for a fault."""

from collections.abc import Iterator

from zerostate.trace_analysis import conventions
from zerostate.trace_analysis.changes.detector.records import Query, Reason
from zerostate.trace_analysis.changes.network.descriptions import failure_behind
from zerostate.trace_analysis.changes.reasons.case import Case, literal
from zerostate.trace_analysis.changes.sentences import shorten


def recorded_fault(case: Case) -> Iterator[Reason]:
    if failure := failure_behind(case.timeline, case.symptoms):
        key = conventions.NETWORK_KEYS["code"]
        yield Reason(
            "peer",
            f"The requester recorded: {shorten(failure.message)}",
            f"{failure.hits:,} of {failure.size:,} failures",
            Query("traces", f"{{ span.{key} = {literal(failure.code)} }}"),
            is_stated=True,
        )
