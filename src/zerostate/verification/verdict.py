"""The overall verdict on a trace, from its claims and its signed evidence."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise
from typing import Final, Literal

from zerostate.evidence.channel import ChannelStateEvidence
from zerostate.ids import TaskId
from zerostate.verification.claims import Claims
from zerostate.verification.evidence import Evidence, VerifiedReceipt
from zerostate.verification.reruns import Rerun
from zerostate.verification.rows import Row, VerifiedEvidence, distinct, rows_of
from zerostate.verification.settlement import Settlement, contradictions

Verdict = Literal[
    "verified", "unpaid", "no evidence", "differs", "conflicting", "forged"
]
"""The result of verifying a trace.

- verified: a receipt proves the task, a co-signed state pays its price (or the price is
  zero), and no span contradicts them. Only `TraceVerdict.rerun` bears on whether the
  result is correct.
- unpaid: as above, but proof of payment is missing or covers only part of the price.
- no evidence: the trace has no receipt.
- differs: a claimed, signed or paid value does not match another source, or a
  re-execution does not match the receipt.
- conflicting: two validly signed receipts or states are mutually inconsistent.
- forged: a receipt or state is malformed or has an invalid signature.
"""

MAX_REASONS: Final = 50

_VERDICT_TEXT: Final[Mapping[Verdict, str]] = {
    "verified": "verified: signed as claimed, and paid as signed",
    "differs": "inconsistent with its evidence",
    "no evidence": "unverified: it has no signed evidence",
    "unpaid": "signed as claimed, but has no proof of payment",
    "forged": "forged: its evidence is invalid",
    "conflicting": "conflicting: its signed evidence is contradictory",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class TraceVerdict:
    trace_id: str
    verdict: Verdict
    reasons: tuple[str, ...]
    """Why the trace is not verified; empty if it is."""

    rows: tuple[Row, ...]
    receipt: VerifiedReceipt | None
    """The task's verified receipt, if any."""

    payment: ChannelStateEvidence | None
    """The verified channel state that pays for the task, if any."""

    settlement: Settlement | None
    """Settlement data from the linked traces and, if it was queried, from the chain."""

    evidence: Evidence
    """All evidence in the trace, including items that failed verification."""

    rerun: Rerun = "none"

    task_verdicts: tuple[tuple[str, int], ...] = ()
    """The number of tasks with each verdict, or not charged; empty for a single task."""

    task_reruns: tuple[tuple[Rerun, int], ...] = ()
    """The number of those tasks with each outcome of a spot check."""

    tasks_paid: int | None = None
    """The total that signed states pay for those tasks."""

    @property
    def text(self) -> str:
        if self.verdict == "verified" and self.payment is None:
            return "The trace is verified: signed as claimed, with nothing to pay."
        if self.verdict == "unpaid" and (counts := dict(self.task_verdicts)):
            unpaid, total = counts["unpaid"], sum(counts.values())
            verb = "has" if unpaid == 1 else "have"
            return f"{unpaid:,} of {total:,} tasks {verb} no proof of payment."
        return f"The trace is {_VERDICT_TEXT[self.verdict]}."

    @property
    def tasks_text(self) -> str:
        counts = ", ".join(f"{count} {name}" for name, count in self.task_verdicts)
        return f"Tasks: {counts}. Signed payments: {self.tasks_paid or 0:,}."


def judge(
    trace_id: str,
    claims: Claims,
    evidence: Evidence,
    settlement: Settlement | None = None,
    rerun: Rerun = "none",
) -> TraceVerdict:
    receipt = _receipt_of(trace_id, evidence)
    task_id = _task_of(receipt, claims, evidence)
    payment = _payment_of(task_id, receipt, evidence)
    proven = VerifiedEvidence(
        receipt=receipt,
        payment=payment,
        settlement=settlement,
        interim_nonces=_interim_nonces(task_id, receipt, evidence),
    )
    rows = tuple(rows_of(trace_id, claims, proven))
    differs = [
        *(row.difference() for row in rows if row.verdict == "differs"),
        *_unrelated_evidence(task_id, receipt, evidence),
        *_span_mismatches(task_id, evidence),
        *_unsigned_payments(claims, evidence),
        *_receipt_mismatches(receipt, evidence),
        *(contradictions(settlement, payment) if settlement else ()),
    ]
    if rerun in {"contradicted", "disputed"}:
        differs.append("the result of a re-execution differs from the receipt")
    missing = [] if receipt else ["the trace contains no signed receipt"]
    verdict, reasons = _most_severe(
        {
            "forged": evidence.forged,
            "conflicting": tuple(_conflicts(task_id, evidence)),
            "differs": differs,
            "no evidence": missing,
            "unpaid": tuple(_unpaid_amounts(receipt, payment, evidence)),
        }
    )
    return TraceVerdict(
        trace_id=trace_id,
        verdict=verdict,
        reasons=reasons,
        rows=rows,
        receipt=receipt,
        payment=payment,
        settlement=settlement,
        evidence=evidence,
        rerun=rerun,
    )


def _most_severe(
    reasons_by_verdict: Mapping[Verdict, Sequence[str]],
) -> tuple[Verdict, tuple[str, ...]]:
    """Return the first verdict that has a reason, with the reasons of all verdicts."""
    reasons = tuple(reason for group in reasons_by_verdict.values() for reason in group)
    for verdict, verdict_reasons in reasons_by_verdict.items():
        if verdict_reasons:
            return verdict, reasons[:MAX_REASONS]
    return "verified", ()


def _receipt_of(trace_id: str, evidence: Evidence) -> VerifiedReceipt | None:
    """Return the receipt for `trace_id`, falling back to the first receipt."""
    named = [
        proven for proven in evidence.receipts if proven.receipt.trace_id == trace_id
    ]
    return next(iter([*named, *evidence.receipts]), None)


def _task_of(
    receipt: VerifiedReceipt | None, claims: Claims, evidence: Evidence
) -> TaskId | None:
    paid = [state.update.task_id for state in evidence.states if state.update.task_id]
    signed = [receipt.receipt.task_id] if receipt else []
    claimed = map(TaskId, claims.of("task_id"))
    return next(iter([*signed, *claimed, *paid]), None)


def _payment_of(
    task_id: TaskId | None, receipt: VerifiedReceipt | None, evidence: Evidence
) -> ChannelStateEvidence | None:
    """Return the latest state that pays for the task, preferring those that name the receipt."""
    states = _states_of(task_id, evidence)
    if receipt is not None:
        states = [state for state in states if not _is_interim(state, receipt)]
        named = [
            state for state in states if state.update.receipt_sha256 == receipt.sha256
        ]
        states = named or states
    return max(states, key=lambda state: state.update.nonce, default=None)


def _is_interim(state: ChannelStateEvidence, receipt: VerifiedReceipt) -> bool:
    """Return whether `state` is an interim payment, which names the manifest hash."""
    return state.update.receipt_sha256 == receipt.receipt.manifest_sha256


def _interim_nonces(
    task_id: TaskId | None, receipt: VerifiedReceipt | None, evidence: Evidence
) -> frozenset[str]:
    return frozenset(
        str(state.update.nonce)
        for state in _states_of(task_id, evidence)
        if receipt is not None and _is_interim(state, receipt)
    )


def _states_of(
    task_id: TaskId | None, evidence: Evidence
) -> list[ChannelStateEvidence]:
    """Return the states that pay for the task, each narrowed to the task's share."""
    if task_id is None:
        return []
    return [
        state.for_task(task_id)
        for state in evidence.states
        if _pays_for(task_id, state)
    ]


def _pays_for(task_id: TaskId | None, state: ChannelStateEvidence) -> bool:
    return task_id is not None and state.update.payment_of(task_id) is not None


def _unrelated_evidence(
    task_id: TaskId | None, receipt: VerifiedReceipt | None, evidence: Evidence
) -> Iterator[str]:
    """Yield a message for each receipt or state that belongs to another task."""
    for proven in evidence.receipts:
        if proven is not receipt and proven.receipt.task_id != task_id:
            yield f"a receipt of another task, {proven.receipt.task_id}, is in the trace"
    for state in evidence.states:
        update = state.update
        if update.payments and not _pays_for(task_id, state):
            others = f" and {len(update.others)} more" if update.others else ""
            yield (
                f"nonce {update.nonce} on {state.channel_id} pays for another task, "
                f"{update.task_id}{others}"
            )


def _span_mismatches(task_id: TaskId | None, evidence: Evidence) -> Iterator[str]:
    """Yield a message for each span that contradicts the state it carries.

    If a state pays for several tasks, only the share of the trace's task is compared.
    """
    for holder in evidence.holders:
        state = holder.state if task_id is None else holder.state.for_task(task_id)
        span, update = holder.span, state.update
        for source, name, attributes, proven in (
            (span, "channel.id", span.attributes, state.channel_id),
            (span, "task.id", span.attributes, update.task_id),
            (span, "payment.amount", span.attributes, update.amount),
            (span, "payment.nonce", span.attributes, update.nonce),
            (span, "payment.nonce", holder.event.attributes, update.nonce),
        ):
            claimed = attributes.get(name)
            if claimed is not None and str(claimed) != str(proven):
                yield (
                    f"{name}: {source.name} ({source.span_id}) claims {claimed}; the "
                    f"attached state has {proven}"
                )


def _unsigned_payments(claims: Claims, evidence: Evidence) -> Iterator[str]:
    """Yield a message for each claimed payment without a signed state, if any state exists."""
    proven = {str(state.update.nonce) for state in evidence.states}
    for claim in claims.payments:
        if proven and claim.nonce is not None and claim.nonce not in proven:
            yield (
                f"payment.nonce: {claim.span.name} ({claim.span.span_id}) claims "
                f"{claim.nonce}, but no signed state has that nonce"
            )


def _receipt_mismatches(
    receipt: VerifiedReceipt | None, evidence: Evidence
) -> Iterator[str]:
    """Yield a message for each state that pays for another receipt or exceeds the price."""
    if receipt is None:
        return
    for state in _states_of(receipt.receipt.task_id, evidence):
        update = state.update
        if update.receipt_sha256 != receipt.sha256 and not _is_interim(state, receipt):
            yield (
                f"nonce {update.nonce} on {state.channel_id} pays for another receipt, "
                f"{update.receipt_sha256}"
            )
        elif update.amount > receipt.receipt.price:
            yield (
                f"nonce {update.nonce} on {state.channel_id} pays {update.amount}; the "
                f"receipt's price is {receipt.receipt.price}"
            )


def _conflicts(task_id: TaskId | None, evidence: Evidence) -> Iterator[str]:
    own = [proven for proven in evidence.receipts if proven.receipt.task_id == task_id]
    if len(own) > 1:
        yield f"{len(own)} different receipts for one task, each validly signed"
    channels: dict[str, list[ChannelStateEvidence]] = {}
    for state in evidence.states:
        channels.setdefault(state.channel_id, []).append(state)
    for channel_id, states in channels.items():
        states.sort(key=lambda state: state.update.nonce)
        for before, after in pairwise(states):
            yield from _conflict(channel_id, before, after)
    paying = distinct(state.channel_id for state in _states_of(task_id, evidence))
    if len(paying) > 1:
        yield f"the task is paid on {len(paying)} channels: {', '.join(paying)}"


def _conflict(
    channel_id: str, before: ChannelStateEvidence, after: ChannelStateEvidence
) -> Iterator[str]:
    """Yield the inconsistencies between two successive states of a channel."""
    older, newer = before.update, after.update
    if older.nonce == newer.nonce:
        # An identical state that was signed again is not a conflict.
        if older != newer:
            yield f"two states with nonce {older.nonce} on {channel_id}, both co-signed"
    elif newer.net < older.net:
        yield (
            f"nonce {newer.nonce} on {channel_id} has a lower net amount than nonce "
            f"{older.nonce}"
        )
    elif newer.nonce == older.nonce + 1:
        # For a running task, each state holds the cumulative amount paid.
        already_paid = {payment.task_id: payment.amount for payment in older.payments}
        paid = newer.total - sum(
            already_paid.get(payment.task_id, 0) for payment in newer.payments
        )
        if newer.net - older.net != paid:
            yield (
                f"nonce {newer.nonce} on {channel_id} declares payments of {paid} but "
                f"transfers {newer.net - older.net}"
            )


def _unpaid_amounts(
    receipt: VerifiedReceipt | None,
    payment: ChannelStateEvidence | None,
    evidence: Evidence,
) -> Iterator[str]:
    if receipt is None or receipt.receipt.price == 0 or payment is not None:
        return
    price = receipt.receipt.price
    so_far = [state.update for state in _states_of(receipt.receipt.task_id, evidence)]
    paid = max((update.amount for update in so_far), default=0)
    yield f"the price is {price}, but the signed payments add up to {paid}"
