"""The amounts that peers have paid and earned in a time range, from the payers' spans."""

import asyncio
from collections import Counter
from dataclasses import dataclass, field
from typing import Final

import pyarrow as pa
import pyarrow.compute as pc

from zerostate.errors import QueryDeadlineError
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.stack.store.capabilities.analysis import Analysis, Fields, SpanRange
from zerostate.stack.store.context.result_memory import TooManySpansError
from zerostate.stack.traceql.parser import condition_of
from zerostate.stack.traceql.syntax import Attribute, Field, Intrinsic, Scope
from zerostate.units import NS_PER_S

MAX_PAYMENTS: Final = 300_000
"""Maximum number of payments that are totalled; with their payees, about 75 MB."""

MAX_EXACT: Final = 2**53
"""Amount from which the stores' numbers, which are doubles, may be rounded."""

FLOW_LEAD_NS: Final = 3_600 * NS_PER_S
"""How long before its transaction a payment may start; it may wait for a deposit."""

_COUNTERSIGNED: Final = condition_of(
    f'name = "{spans.PAYMENT_TRANSACTION.name}" && status != error'
    f" && !(span.{attr.CANCELLED} = true) && span.{attr.PAYMENT_AMOUNT} > 0"
    f" && span.{attr.PAYMENT_AMOUNT} <= {2**63 - 1}"
)
_FLOWS: Final = condition_of(f'name = "{spans.PAYMENT_FLOW.name}"')

_TASK: Final = Attribute(Scope.SPAN, attr.TASK_ID)
_PAYER: Final = Attribute(Scope.RESOURCE, attr.PEER_ID)
_TRANSACTION_IDS: Final = {
    "task": _TASK,
    "payer": _PAYER,
    "channel": Attribute(Scope.SPAN, attr.CHANNEL_ID),
}
_TRANSACTION_NUMBERS: Final[Fields] = {
    "amount": Attribute(Scope.SPAN, attr.PAYMENT_AMOUNT),
    "weight": Field(Intrinsic.WEIGHT),
}
_FLOW_IDS: Final = {
    "task": _TASK,
    "payer": _PAYER,
    "payee": Attribute(Scope.SPAN, attr.PEER_ID),
}


@dataclass(slots=True)
class PaymentTotals:
    """Countersigned amounts by peer id.

    Attributes:
        is_estimated: Whether an amount is extrapolated from sampled spans, or rounded.
        is_partial: Whether payments, or their payees, are missing.
    """

    paid: Counter[str] = field(default_factory=Counter)
    earned: Counter[str] = field(default_factory=Counter)
    is_estimated: bool = False
    is_partial: bool = False


async def payment_totals(
    analysis: Analysis, first_ns: int, last_ns: int
) -> PaymentTotals:
    """Total the payments that started in an inclusive range. Each task counts once."""
    try:
        payments = await analysis.distinct(
            SpanRange(_COUNTERSIGNED, first_ns, last_ns),
            _TRANSACTION_IDS,
            _TRANSACTION_NUMBERS,
            MAX_PAYMENTS + 1,
        )
        if not len(payments):
            return PaymentTotals()
        flows = SpanRange(_FLOWS, max(0, first_ns - FLOW_LEAD_NS), last_ns)
        payees = await analysis.distinct(flows, _FLOW_IDS, {}, MAX_PAYMENTS)
    except (QueryDeadlineError, TooManySpansError):
        return PaymentTotals(is_partial=True)
    totals = await asyncio.to_thread(_total, payments[:MAX_PAYMENTS], payees)
    totals.is_partial |= len(payments) > MAX_PAYMENTS
    return totals


def _total(payments: pa.Table, payees: pa.Table) -> PaymentTotals:
    # A retry or a restart records a payment again, and interim amounts are cumulative.
    keys = ["payer", "channel"]
    tasks = payments.group_by([*keys, "task"]).aggregate(
        [("amount", "max"), ("weight", "min")]
    )
    # A channel has one payee, so any of its tasks names it.
    named = tasks.join(payees, ["task", "payer"]).group_by(keys)
    payee_of = {
        (row["payer"], row["channel"]): row["payee_min"]
        for row in named.aggregate([("payee", "min")]).to_pylist()
    }
    amounts = pc.multiply(tasks["amount_max"], tasks["weight_min"])
    channels = tasks.append_column("amount", amounts).group_by(keys)
    totals = PaymentTotals()
    for row in channels.aggregate(
        [("amount", "sum"), ("weight_min", "max")]
    ).to_pylist():
        payer, payee = row["payer"], payee_of[row["payer"], row["channel"]]
        amount = round(row["amount_sum"])
        if payer:
            totals.paid[payer] += amount
        if payee:
            totals.earned[payee] += amount
        totals.is_partial |= not (payer and payee)
        totals.is_estimated |= row["weight_min_max"] != 1 or amount >= MAX_EXACT
    return totals
