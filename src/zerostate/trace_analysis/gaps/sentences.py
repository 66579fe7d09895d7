"""The description of each gap: what was not received, and what is lost by that."""

from typing import Final

from zerostate.trace_analysis.gaps.kinds import GapKind
from zerostate.trace_analysis.gaps.observation import Observations

_MAX_NAMED_OPERATIONS: Final = 3
"""Keeps a sentence readable."""

_SENTENCES: Final = {
    GapKind.SERVER_SPANS: "{service} sends calls but no server spans, so any requests that it serves are not counted.",
    GapKind.STATUSES: "{service} sends no HTTP status codes, so an error response counts as a success unless its span is marked as failed.",
    GapKind.ROUTES: "{service} sends no HTTP routes, so its endpoints may be merged or split.",
    GapKind.EXCEPTIONS: "{service} sends failures of {operations} without an exception or a message, so Errors cannot say what went wrong, or whether the caller had left.",
    GapKind.STACK_TRACES: "{service} sends errors without stack traces, so Errors has no source lines for it.",
    GapKind.ADDRESSES: "{service} sends database spans without the address of the server, so a failure to connect may be attributed to the service itself.",
    GapKind.PARENTS: "{service} sends spans whose parents do not arrive, so its traces are incomplete.",
    GapKind.QUERIES: "{service} sends no database spans, so Queries is empty for it.",
    GapKind.STATEMENTS: "{service} sends database spans without their statements, so Queries cannot tell them apart.",
    GapKind.CALLS: "{service} sends no spans of outgoing HTTP or RPC calls, so the time of any such call counts as its own.",
    GapKind.LOGS: "{service} sends no log records, so Logs is empty for it, and incidents cannot cite its messages.",
    GapKind.VERSION: "{service} sends no version, so errors and incidents cannot be attributed to a deployment.",
    GapKind.INSTANCES: "{service} sends no instance id, so incidents cannot name a faulty replica or a restart.",
}
_DROPPED: Final = "{service} sends requests of {operations} with neither a response nor an exception, so an unrecorded panic would count as a caller that left."


def describe_gap(kind: GapKind, service: str, seen: Observations) -> str:
    is_dropped = kind is GapKind.EXCEPTIONS and not seen.unexplained
    sentence = _DROPPED if is_dropped else _SENTENCES[kind]
    operations = sorted(seen.unexplained or seen.dropped)
    named = ", ".join(operations[:_MAX_NAMED_OPERATIONS])
    if others := len(operations[_MAX_NAMED_OPERATIONS:]):
        named += f" and {others} more"
    return sentence.format(service=service, operations=named)
