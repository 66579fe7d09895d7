"""Filter that reduces a retried task's trace to its final attempt.

When an executor is lost, another executor runs the task in a new guild. The spans of
the first attempt do not contradict the result, even if that attempt also signed a
receipt.
"""

from dataclasses import replace

from zerostate.errors import PeerLostError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.evidence import Evidence
from zerostate.verification.traces import Trace, TraceSpan

_EXECUTION_PREFIX = spans.EXECUTION_TASK.name.partition(".")[0] + "."


def last_attempt(trace: Trace, evidence: Evidence) -> tuple[Trace, Evidence]:
    """Return the trace and its evidence without earlier attempts.

    Drops the ``task.result`` spans that report a lost executor, and that executor's
    execution spans and receipt. If a receipt names one of the created guilds, the
    creation spans of guilds without a receipt are dropped too.
    """
    abandoned = _abandoned_executors(trace)
    receipts = tuple(
        proven
        for proven in evidence.receipts
        if proven.receipt.executor not in abandoned
    )
    guilds = {proven.receipt.guild_id for proven in receipts}
    created = {_guild_of(span) for span in trace.spans if _creates_guild(span)}
    unused_guilds = created - guilds if created & guilds else set()
    remaining = (
        span
        for span in trace.spans
        if not _is_abandoned(abandoned, span)
        and not (_creates_guild(span) and _guild_of(span) in unused_guilds)
    )
    return Trace(trace.trace_id, tuple(remaining)), replace(evidence, receipts=receipts)


def _abandoned_executors(trace: Trace) -> frozenset[object]:
    """Return the lost executors, or an empty set if every executor was lost."""
    results = [span for span in trace.spans if span.name == spans.TASK_RESULT.name]
    lost_by_executor = {
        span.attributes.get(attr.PEER_ID): _is_lost(span) for span in results
    }
    if all(lost_by_executor.values()):
        return frozenset()
    return frozenset(
        executor for executor, is_lost in lost_by_executor.items() if is_lost
    )


def _is_lost(span: TraceSpan) -> bool:
    return span.attributes.get(attr.ERROR_TYPE) == PeerLostError.code


def _is_abandoned(abandoned: frozenset[object], span: TraceSpan) -> bool:
    if span.name == spans.TASK_RESULT.name:
        return _is_lost(span)
    peer_id = span.resource.get(attr.PEER_ID)
    return span.name.startswith(_EXECUTION_PREFIX) and peer_id in abandoned


def _creates_guild(span: TraceSpan) -> bool:
    return span.name == spans.GUILD_CREATE.name


def _guild_of(span: TraceSpan) -> object:
    return span.attributes.get(attr.GUILD_ID)
