"""A problem that a detector found in one trace."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from zerostate.trace_analysis.labels.readable_names import MAX_CHARS, readable_name
from zerostate.trace_analysis.reading.statements.folding import fold_repetitions
from zerostate.trace_analysis.timing.span_tree import SpanTree

MAX_SUBJECT_CHARS: Final = 300


class FindingKind(StrEnum):
    N_PLUS_ONE_QUERY = "n_plus_one_query"
    N_PLUS_ONE_CALL = "n_plus_one_call"
    REPEATED_CALL = "repeated_call"
    SEQUENTIAL_CALLS = "sequential_calls"
    SLOW_QUERY = "slow_query"
    RETRY_STORM = "retry_storm"
    INCOMPLETE_TRACE = "incomplete_trace"
    CONNECTION_WAIT = "connection_wait"
    REPEATED_TOOL_CALL = "repeated_tool_call"
    RETRIED_MODEL_CALL = "retried_model_call"


_TITLES: Final = {
    FindingKind.N_PLUS_ONE_QUERY: "N+1 query",
    FindingKind.N_PLUS_ONE_CALL: "N+1 calls",
    FindingKind.REPEATED_CALL: "Repeated call",
    FindingKind.SEQUENTIAL_CALLS: "Sequential calls",
    FindingKind.SLOW_QUERY: "Slow query",
    FindingKind.RETRY_STORM: "Retry storm",
    FindingKind.INCOMPLETE_TRACE: "Incomplete trace",
    FindingKind.CONNECTION_WAIT: "Connection wait",
    FindingKind.REPEATED_TOOL_CALL: "Repeated tool call",
    FindingKind.RETRIED_MODEL_CALL: "Retried model call",
}


@dataclass(frozen=True, slots=True)
class Finding:
    """A problem in a trace.

    Attributes:
        operation: That of the request in `service`.
        subject: The statement or request without its arguments. With `kind`, `service`
            and `operation`, it identifies the problem across traces.
        evidence: A sentence that states what was observed.
        spans: The indexes of the spans involved.
        critical_ns: The critical path time that the problem adds. A fix saves at most this.
    """

    kind: FindingKind
    service: str
    operation: str
    subject: str
    evidence: str
    spans: tuple[int, ...]
    critical_ns: int

    @property
    def title(self) -> str:
        return _TITLES[self.kind]


def finding_of(  # noqa: PLR0917  # the fields of a finding
    kind: FindingKind,
    tree: SpanTree,
    indexes: Sequence[int],
    evidence: str,
    critical_ns: int,
    subject: str = "",
) -> Finding:
    entry = tree.spans[tree.entries[indexes[0]]]
    subject = subject or _template(tree, indexes[0])
    if len(subject) > MAX_SUBJECT_CHARS:
        # The end of a statement has its table and conditions.
        half = MAX_SUBJECT_CHARS // 2
        subject = f"{subject[:half]}…{subject[1 - half :]}"
    return Finding(
        kind,
        entry.service,
        tree.requests.of(indexes[0]).operation,
        subject,
        evidence,
        tuple(indexes),
        critical_ns,
    )


def _template(tree: SpanTree, index: int) -> str:
    """Return the template of a call, with its columns folded if it is too long."""
    call = tree.calls[index]
    if call.statement is None:
        return call.template
    text = fold_repetitions(call.template)
    if len(text) <= MAX_SUBJECT_CHARS:
        return text
    # The tables would be beyond the part of a very long text that is made readable.
    return readable_name(text if len(text) <= MAX_CHARS else call.fingerprint)
