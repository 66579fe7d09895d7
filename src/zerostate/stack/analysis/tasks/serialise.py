"""JSON serialisation of tasks for ``/api/zs/tasks``."""

from collections.abc import Iterable
from dataclasses import asdict

from zerostate.stack.analysis.tasks.convert import read_trace
from zerostate.stack.analysis.tasks.summary import summary_of
from zerostate.stack.analysis.tasks.timeline import timeline_of
from zerostate.stack.store import Trace
from zerostate.verification.field_comparison import compare_fields
from zerostate.verification.related_traces import StoredTaskTraces, verify_task_traces
from zerostate.verification.settlement import Settlement
from zerostate.verification.verdict import TraceVerdict


def task_summary(trace: Trace, now_ns: int) -> dict[str, object]:
    """Return a task list entry, without checking the settlement."""
    converted = read_trace(trace)
    return summary_of(
        converted, verify_task_traces(StoredTaskTraces(converted)), now_ns
    )


def channel_of(trace: Trace) -> str | None:
    """Return the task's payment channel id, preferring the verified id to the claimed one."""
    verdict = verify_task_traces(StoredTaskTraces(read_trace(trace)))
    if verdict.payment:
        return verdict.payment.channel_id
    claimed = (row.claimed for row in verdict.rows if row.name == "channel_id")
    return next((value for values in claimed for value in values), None)


def task_details(
    trace: Trace, settlements: Iterable[Trace], now_ns: int
) -> dict[str, object]:
    """Return the summary, timeline and verification result of a task."""
    converted = read_trace(trace)
    verdict = verify_task_traces(
        StoredTaskTraces(converted, tuple(map(read_trace, settlements)))
    )
    return {
        **summary_of(converted, verdict, now_ns),
        "verdict": verdict.verdict,
        "reasons": verdict.reasons,
        "figures": [asdict(figure) for figure in compare_fields(verdict)],
        **timeline_of(converted),
        "receipt": _receipt(verdict),
        "payment": _payment(verdict),
        "settlement": _settlement(verdict.settlement),
    }


def _receipt(verdict: TraceVerdict) -> dict[str, object] | None:
    if verdict.receipt is None:
        return None
    receipt = verdict.receipt.receipt
    # Numbers are sent as strings because JavaScript loses precision above 2^53.
    return {
        **{key: str(value) for key, value in asdict(receipt).items()},
        "sha256": verdict.receipt.sha256,
    }


def _payment(verdict: TraceVerdict) -> dict[str, object] | None:
    if verdict.payment is None:
        return None
    terms, update = verdict.payment.terms, verdict.payment.update
    return {
        "channelId": verdict.payment.channel_id,
        "nonce": str(update.nonce),
        "amount": str(update.amount),
        "paidInChannel": str(update.net),
        "deposit": str(terms.deposit),
        "payer": terms.payer,
        "payee": terms.payee,
        "chainId": str(terms.chain_id),
    }


def _settlement(settlement: Settlement | None) -> dict[str, object] | None:
    if settlement is None or not settlement.trace_ids:
        return None
    return {
        "traceIds": settlement.trace_ids,
        "transactions": settlement.tx_hashes,
        "blocks": settlement.block_numbers,
        "nonces": settlement.nonces,
    }
