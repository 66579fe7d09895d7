"""What the answers about tasks say."""

from collections.abc import Iterable
from dataclasses import asdict

from zerostate.stack.analysis.tasks.convert import read_trace
from zerostate.stack.analysis.tasks.summary import summary_of
from zerostate.stack.analysis.tasks.timeline import course_of
from zerostate.stack.store import Trace
from zerostate.verification.figures import figures_of
from zerostate.verification.related_traces import StoredStory, judge_story
from zerostate.verification.settlement import Settlement
from zerostate.verification.verdict import TraceVerdict


def told_in_short(trace: Trace, now_ns: int) -> dict[str, object]:
    """Return one task of a list. Its settlement is not looked at."""
    read = read_trace(trace)
    return summary_of(read, judge_story(StoredStory(read)), now_ns)


def channel_of(trace: Trace) -> str | None:
    """Return the channel that pays for a task: the proven one, else the claimed one."""
    found = judge_story(StoredStory(read_trace(trace)))
    if found.payment:
        return found.payment.channel_id
    claimed = (row.claimed for row in found.rows if row.name == "channel_id")
    return next((one for values in claimed for one in values), None)


def told(trace: Trace, settlements: Iterable[Trace], now_ns: int) -> dict[str, object]:
    """Return all about one task."""
    read = read_trace(trace)
    found = judge_story(StoredStory(read, tuple(map(read_trace, settlements))))
    return {
        **summary_of(read, found, now_ns),
        "verdict": found.verdict,
        "reasons": found.reasons,
        "figures": [asdict(one) for one in figures_of(found)],
        **course_of(read),
        "receipt": _receipt(found),
        "payment": _payment(found),
        "settlement": _settlement(found.settlement),
    }


def _receipt(found: TraceVerdict) -> dict[str, object] | None:
    if found.receipt is None:
        return None
    receipt = found.receipt.receipt
    # Numbers as text: browsers lose the last digits of those above 2^53.
    return {
        **{key: str(value) for key, value in asdict(receipt).items()},
        "sha256": found.receipt.sha256,
    }


def _payment(found: TraceVerdict) -> dict[str, object] | None:
    if found.payment is None:
        return None
    terms, update = found.payment.terms, found.payment.update
    return {
        "channelId": found.payment.channel_id,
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
