"""The requester's re-executions of a task, as recorded in ``task.rerun`` spans.

A receipt proves only what the executor claims, not that its result is correct.
"""

from collections.abc import Mapping
from typing import Final, Literal

from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.span_selection import without_subtrees
from zerostate.verification.traces import Trace, TraceSpan

Rerun = Literal[
    "confirmed", "contradicted", "disputed", "replaced", "undecided", "none"
]
"""Whether a re-execution matched the receipt, differed, was inconclusive or did not happen.

``replaced`` means that an earlier result differed, and that the task was reassigned.
``disputed`` means that executors' results differed without a majority.
"""

RERUN_TEXT: Final[Mapping[Rerun, str]] = {
    "contradicted": "A re-execution produced a different result.",
    "disputed": "Another executor returned a different result, and no third one decided."
    " Neither was paid.",
    "replaced": "An earlier result failed a spot check and was not paid. The task was"
    " reassigned to another executor.",
    "confirmed": "A re-execution produced the same result.",
    "undecided": "The re-execution was inconclusive.",
    "none": "The result was not re-executed, so its correctness is unchecked.",
}
"""Description of each outcome, in order of precedence."""


def split_reruns(trace: Trace) -> tuple[Trace, Rerun]:
    """Return the trace without its re-executions, and their overall outcome.

    Only the requester's spans count, so an executor can neither vouch for itself nor
    hide its spans from verification.
    """
    requesters = [
        span.resource.get(attr.PEER_ID)
        for span in trace.spans
        if span.name in {spans.TASK_RUN.name, spans.TASK_RESULT.name}
    ]

    def is_rerun(span: TraceSpan) -> bool:
        return (
            span.name == spans.TASK_RERUN.name
            and span.resource.get(attr.PEER_ID) in requesters
        )

    results = (span for span in trace.spans if span.name == spans.TASK_RESULT.name)
    last_attempt_ns = max((span.start_ns for span in results), default=0)

    def outcome_of(span: TraceSpan) -> object:
        outcome = span.attributes.get(attr.RERUN_VERDICT, "undecided")
        is_replaced = outcome == "contradicted" and span.start_ns < last_attempt_ns
        return "replaced" if is_replaced else outcome

    outcomes = [outcome_of(span) for span in filter(is_rerun, trace.spans)]
    rerun: Rerun = next((name for name in RERUN_TEXT if name in outcomes), "none")
    return without_subtrees(trace, is_rerun), rerun
