"""Per-field comparison of a task's claimed, signed and paid values, for display."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, Literal

from zerostate.verification.rows import Row
from zerostate.verification.verdict import TraceVerdict, Verdict

Judgement = Literal["confirmed", "contradicts", "unchecked"]
"""Whether a value is backed by signed evidence, contradicted by another source, or unverifiable."""

_JUDGEMENT_BY_VERDICT: Final[Mapping[Verdict, Judgement]] = {
    "verified": "confirmed",
    "unpaid": "unchecked",
    "no evidence": "unchecked",
    "differs": "contradicts",
    "conflicting": "contradicts",
    "forged": "contradicts",
}

_NOT_IN_RECEIPTS: Final = {
    "input_bytes": "the executor runs an older version that signs only the input hash",
    "output_bytes": "the executor runs an older version that signs only the output hash",
}
"""Reasons why a claim can be unsigned although the task has a receipt."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FieldComparison:
    """One field of a task and its value in each source; None if a source omits it."""

    name: str
    claimed: tuple[str, ...]
    """The distinct values in the spans."""

    signed: str | None
    """The value in the receipt."""

    paid: str | None
    """The value in the channel state that pays for the task."""

    settled: str | None
    """The on-chain value, if the chain was queried."""

    judgement: Judgement
    why: str
    """Explanation of the judgement; empty if confirmed."""


def judgement_of(result: TraceVerdict) -> Judgement:
    return _JUDGEMENT_BY_VERDICT[result.verdict]


def compare_fields(result: TraceVerdict) -> Iterator[FieldComparison]:
    """Yield a field comparison for each row of the verdict.

    Values from a forged receipt or payment are included so that the tampered field is
    visible, but they never confirm a claim.
    """
    forged = _ForgedValues(result)
    for row in result.rows:
        signed, paid = forged.signed(row), forged.paid(row)
        judgement, why = _judge_row(row, result, signed, paid)
        yield FieldComparison(
            name=row.name,
            claimed=row.claimed,
            signed=row.signed or signed,
            paid=row.paid or paid,
            settled=row.settled,
            judgement=judgement,
            why=why,
        )


class _ForgedValues:
    """Unverified values from a forged receipt or payment."""

    def __init__(self, result: TraceVerdict) -> None:
        self._receipt = None if result.receipt else result.evidence.forged_receipt
        self._paid: dict[str, object] = {}
        update = result.evidence.forged_update
        if result.payment is None and update is not None:
            self._paid = {
                "task_id": update.task_id,
                "receipt_sha256": update.receipt_sha256,
                "price": update.amount,
                "nonce": update.nonce,
            }

    def signed(self, row: Row) -> str | None:
        return _text(getattr(self._receipt, row.name, None))

    def paid(self, row: Row) -> str | None:
        return _text(self._paid.get(row.name))


def _judge_row(
    row: Row, result: TraceVerdict, signed: str | None, paid: str | None
) -> tuple[Judgement, str]:
    if row.verdict == "differs":
        return "contradicts", row.difference()
    proven = {*row.claimed, *filter(None, (row.signed, row.paid))}
    for value, source in ((signed, "receipt"), (paid, "payment")):
        if value is not None and proven - {value}:
            others = ", ".join(sorted(proven - {value}))
            return (
                "contradicts",
                f"the {source} has {value} but no valid signature; other sources have {others}",
            )
    if row.verdict == "not signed":
        return "unchecked", _why_unsigned(row, result, paid)
    return "confirmed", ""


def _why_unsigned(row: Row, result: TraceVerdict, paid: str | None) -> str:
    if result.receipt is None and result.evidence.forged_receipt:
        return "the receipt has an invalid signature"
    if paid is not None:
        return "the payment has an invalid signature"
    if result.receipt is None:
        return "the trace contains no signed receipt"
    return _NOT_IN_RECEIPTS.get(row.name, "reported only by spans")


def _text(value: object) -> str | None:
    return None if value is None or value == "" else str(value)
