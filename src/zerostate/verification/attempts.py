"""Filter that reduces a retried task's trace to its final attempt.

Each attempt has its own guild, and possibly another executor. The spans of earlier
attempts do not contradict the outcome, even if one of them also signed a receipt.
"""

from dataclasses import replace
from itertools import filterfalse

from zerostate.errors import PeerLostError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.evidence import Evidence
from zerostate.verification.span_selection import (
    is_finished,
    is_unsuccessful,
    result_spans,
    without_subtrees,
)
from zerostate.verification.traces import Trace, TraceSpan

_EXECUTION_PREFIX = spans.EXECUTION_TASK.name.partition(".")[0] + "."


def without_bystanders(trace: Trace) -> Trace:
    """Return the trace without the spans returned by peers other than its last executor.

    A peer that declined the task, or was replaced, can still return execution spans and
    evidence. The executor is taken from ``task.result``, which only the requester can
    report, and not from a receipt, which any peer can sign.
    """
    results = result_spans(trace)
    executor = _peer_of(results[-1]) if results else None

    def is_bystander(span: TraceSpan) -> bool:
        return span.resource.get(attr.REPORTED_BY) not in (None, executor)

    pruned = without_subtrees(
        trace,
        lambda span: is_bystander(span) and span.name.startswith(_EXECUTION_PREFIX),
    )
    return Trace(trace.trace_id, tuple(filterfalse(is_bystander, pruned.spans)))


def last_attempt(trace: Trace, evidence: Evidence) -> tuple[Trace, Evidence]:
    """Return the trace and its evidence without earlier attempts.

    Only what the trace shows to be superseded is dropped: unsuccessful ``task.result``
    spans before the last, the execution spans and receipts of their executors, and the
    creation and execution spans of earlier guilds. The same applies to executions that
    the requester never awaited. Any other span or receipt that names an unknown executor
    or guild is retained, and so compared.
    """
    results = result_spans(trace)
    superseded = [span for span in results[:-1] if is_unsuccessful(span)]
    executors = {_peer_of(span) for span in superseded}
    executors -= {_peer_of(span) for span in results[-1:]}
    # Until the task ends, an executor's spans may arrive before the requester's.
    has_ended = any(
        s.name == spans.TASK_RUN.name and is_finished(s) for s in trace.spans
    )
    if results and _is_lost(results[-1]) and not has_ended:
        superseded.append(results[-1])
        executors.add(_peer_of(results[-1]))
    elif results and attr.PEER_ID in results[-1].attributes:
        executors |= _unawaited_executors(trace, results, evidence)
    receipts = tuple(
        proven
        for proven in evidence.receipts
        if proven.receipt.executor not in executors
    )
    evidence = replace(evidence, receipts=receipts)
    guilds = _earlier_guilds(trace, evidence, has_ended=has_ended)
    superseded_ids = {span.span_id for span in superseded}

    def is_superseded(span: TraceSpan) -> bool:
        if span.name == spans.EXECUTION_TASK.name and _guild_of(span) in guilds:
            return True
        peer_id = str(span.resource.get(attr.PEER_ID))
        return span.name.startswith(_EXECUTION_PREFIX) and peer_id in executors

    remaining = (
        span
        for span in without_subtrees(trace, is_superseded).spans
        if span.span_id not in superseded_ids
        and not (span.name == spans.GUILD_CREATE.name and _guild_of(span) in guilds)
    )
    return Trace(trace.trace_id, tuple(remaining)), evidence


def _unawaited_executors(
    trace: Trace, results: list[TraceSpan], evidence: Evidence
) -> set[str]:
    """Return the peers that executed the task, but had no part in its outcome.

    A backup has no ``task.result`` if it loses, or the requester is killed, while it is
    being assigned. Its executor still exports its spans to a shared stack. A peer that
    signed or reports a receipt that was accepted or paid is never among these.
    """
    used = set(filter(None, map(_receipt_of, results)))
    for state in evidence.states:
        used.update(payment.receipt_sha256 for payment in state.update.payments)
    involved = {_peer_of(span) for span in results}
    involved.update(
        proven.receipt.executor for proven in evidence.receipts if proven.sha256 in used
    )
    executors = set()
    for span in trace.spans:
        peer_id = span.resource.get(attr.PEER_ID)
        if span.name.startswith(_EXECUTION_PREFIX) and isinstance(peer_id, str):
            executors.add(peer_id)
            if _receipt_of(span) in used:
                involved.add(peer_id)
    return executors - involved


def _earlier_guilds(trace: Trace, evidence: Evidence, *, has_ended: bool) -> set[str]:
    """Return the created guilds, except the receipt's or else the last one that had the task."""
    created, executed = (
        [_guild_of(span) for span in trace.spans if span.name == spec.name]
        for spec in (spans.GUILD_CREATE, spans.EXECUTION_TASK)
    )
    signed: set[str] = {proven.receipt.guild_id for proven in evidence.receipts}
    final = signed or set((executed or created)[-1:])
    # The tasks of a job share their guilds, whichever task created them.
    is_shared = any(attr.JOB_ID in span.attributes for span in trace.spans)
    # A task that polled without tracing names the guild that it formed.
    polled = [_guild_of(s) for s in trace.spans if s.name == spans.TASK_RUN.name]
    is_unknown = has_ended and not is_shared and final.isdisjoint(created + polled)
    return set() if is_unknown else set(created) - final


def _is_lost(span: TraceSpan) -> bool:
    return span.attributes.get(attr.ERROR_TYPE) == PeerLostError.code


def _peer_of(span: TraceSpan) -> str:
    return str(span.attributes.get(attr.PEER_ID))


def _receipt_of(span: TraceSpan) -> str | None:
    sha256 = span.attributes.get(attr.RECEIPT_SHA256)
    return sha256 if isinstance(sha256, str) else None


def _guild_of(span: TraceSpan) -> str:
    return str(span.attributes.get(attr.GUILD_ID))
