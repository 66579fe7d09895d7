"""The counts of a reason in the two sets that a comparison shows.

A reason is found among the requests with one symptom and those beside them, which are only
parts of these sets.
"""

from collections.abc import Sequence
from typing import NamedTuple

from zerostate.errors import QueryDeadlineError
from zerostate.stack.selection.incident_queries import ID_MARGIN_S, in_traces
from zerostate.stack.store import Reader
from zerostate.stack.store.capabilities.analysis import SpanRange
from zerostate.stack.traceql.parser import condition_of
from zerostate.trace_analysis.incidents.detector.records import Reason
from zerostate.trace_analysis.incidents.shared.facts import Fact
from zerostate.units import NS_PER_S


class Members(NamedTuple):
    """The trace id of each examined span of a set, and the range in which those started."""

    trace_ids: Sequence[bytes]
    times: tuple[int, int]
    is_sample: bool


async def recounted(reader: Reader, reason: Reason, sets: Sequence[Members]) -> Reason:
    """Return a reason with the counts of the selection and the baseline, if it has a condition.

    Raises:
        QueryDeadlineError: A query timed out.
    """
    proof = reason.proof
    if not (sets and isinstance(proof, Fact) and "condition" in proof.values):
        return reason
    selection, baseline = sets
    condition = str(proof.values["condition"])
    counts = proof.revised(
        proof.kind,
        hits=await _hits(reader, condition, selection),
        size=len(selection.trace_ids),
        other_hits=await _hits(reader, condition, baseline),
        others=len(baseline.trace_ids),
        is_sampled=selection.is_sample,
        are_others_sampled=baseline.is_sample,
    )
    return reason._replace(proof=counts)


async def _hits(reader: Reader, condition: str, members: Members) -> int:
    """Count the spans whose trace has any span that meets `condition`."""
    trace_ids, (start_ns, end_ns), _ = members
    own = in_traces([int.from_bytes(each[-8:]) for each in trace_ids])
    margin_ns = ID_MARGIN_S * NS_PER_S
    spans = SpanRange(
        condition_of(f"{condition} && {own}"),
        max(0, start_ns - margin_ns),
        end_ns + margin_ns,
    )
    found = await reader.analysis.sampled_traces(spans, len(trace_ids))
    if not found.is_complete:
        raise QueryDeadlineError("query timed out; narrow the time range")
    matching = set(found.trace_ids)
    return sum(each in matching for each in trace_ids)
