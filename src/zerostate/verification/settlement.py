"""Comparison of a channel's settlement traces with its on-chain state."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from zerostate.evidence.channel import ChannelStateEvidence
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.verification.traces import Trace, TraceSpan

SETTLED: Final = "settled"

UNKNOWN: Final = "unknown"
"""The status of a channel that does not exist in the contract."""

_CHAIN_PREFIX: Final = spans.PAYMENT_CHAIN.name.partition("{")[0]
_SETTLING: Final = tuple(_CHAIN_PREFIX + name for name in ("close", "settle"))
"""Span names of the transactions that end a channel."""

_MAX_DIGITS: Final = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class OnChainState:
    """A channel's on-chain state at the latest block."""

    status: str
    """``open``, ``closing``, ``settled`` or ``unknown``."""

    payer: str
    payee: str
    deposit: int

    nonce: int
    """Nonce of the latest state submitted to the contract."""

    net: int
    """Cumulative amount paid by that state."""

    has_transaction: bool | None
    """Whether the claimed transaction was mined and succeeded; None if none is claimed."""

    block_number: int | None
    """The block that contains the claimed transaction."""

    settling_tx: str | None
    """Hash of the settling transaction; None if the bounded search did not find it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Settlement:
    """The settlement of the channel on which a task was paid."""

    trace_ids: tuple[str, ...] = ()
    """Ids of the settlement traces; payer and payee may each record one."""

    tx_hashes: tuple[str, ...] = ()
    """The distinct transaction hashes claimed by spans."""

    block_numbers: tuple[str, ...] = ()
    nonces: tuple[str, ...] = ()
    other_channels: tuple[str, ...] = ()
    """Other channels whose settlement traces link to the task's trace."""

    answer: OnChainState | None = None
    """The on-chain state; None if the chain was not queried."""

    @property
    def is_settled(self) -> bool:
        return self.answer is not None and self.answer.status == SETTLED


def settlement_of(channel_id: str | None, traces: Sequence[Trace]) -> Settlement:
    """Collect the claims that settlement traces make about a channel.

    Args:
        channel_id: The id from the signed state, or else from the spans; None matches any.
        traces: The linked traces whose root span is ``payment.channel.settle``.
    """
    channel_spans: list[TraceSpan] = []
    trace_ids, others = [], []
    for trace in traces:
        for root in trace.spans:
            if root.name != spans.PAYMENT_CHANNEL_SETTLE.name:
                continue
            root_channel_id = root.attributes.get(attr.CHANNEL_ID)
            if channel_id in {None, root_channel_id}:
                trace_ids.append(trace.trace_id)
                channel_spans += [root, *_settling_spans(trace)]
            else:
                others.append(str(root_channel_id))
    return Settlement(
        trace_ids=tuple(dict.fromkeys(trace_ids)),
        tx_hashes=_claimed(channel_spans, attr.PAYMENT_TX_HASH),
        block_numbers=_claimed(channel_spans, attr.PAYMENT_BLOCK_NUMBER),
        nonces=_claimed(channel_spans, attr.PAYMENT_NONCE),
        other_channels=tuple(dict.fromkeys(others)),
    )


def is_at_least(claimed: str, least: int) -> bool:
    """Return whether `claimed` is a decimal integer that is at least `least`."""
    # int() rejects strings with thousands of digits; valid values have at most 20.
    is_number = claimed.isdecimal() and len(claimed) <= _MAX_DIGITS
    return is_number and int(claimed) >= least


def contradictions(
    settlement: Settlement, payment: ChannelStateEvidence | None
) -> Iterator[str]:
    """Yield a message for each inconsistency between the settlement and the payment."""
    for other in settlement.other_channels:
        yield f"a settlement of another channel, {other}, is linked with the trace"
    for name, values in (
        ("settlement transactions", settlement.tx_hashes),
        ("settlement blocks", settlement.block_numbers),
        ("settled nonces", settlement.nonces),
    ):
        if len(values) > 1:
            yield f"different {name} are claimed: {', '.join(values)}"
    if payment is None:
        return
    for nonce in settlement.nonces:
        if not is_at_least(nonce, payment.update.nonce):
            yield (
                f"spans claim that the channel was settled at nonce {nonce}, but the "
                f"payment has nonce {payment.update.nonce}"
            )
    if settlement.answer is not None:
        yield from _chain_mismatches(settlement, settlement.answer, payment)


def _chain_mismatches(
    settlement: Settlement, on_chain: OnChainState, payment: ChannelStateEvidence
) -> Iterator[str]:
    terms, update = payment.terms, payment.update
    if on_chain.status == UNKNOWN:
        yield f"channel {payment.channel_id} does not exist on chain; no deposit is locked"
        return
    if (on_chain.payer, on_chain.payee) != (terms.payer_address, terms.payee_address):
        yield f"on-chain payer {on_chain.payer} and payee {on_chain.payee} do not match the terms"
    if on_chain.deposit < terms.deposit:
        yield f"deposit: {on_chain.deposit} on the chain, {terms.deposit} signed"
    if settlement.tx_hashes and on_chain.status != SETTLED:
        yield f"spans claim a settlement, but the channel is {on_chain.status}"
    if on_chain.status == SETTLED and on_chain.nonce < update.nonce:
        yield (
            f"the chain settled nonce {on_chain.nonce}, which is older than the "
            f"payment's, {update.nonce}"
        )
    elif on_chain.status == SETTLED and on_chain.net < update.net:
        yield f"the chain settled {on_chain.net}, less than the {update.net} co-signed"
    yield from _transaction_mismatches(settlement, on_chain)


def _transaction_mismatches(
    settlement: Settlement, on_chain: OnChainState
) -> Iterator[str]:
    claimed = ", ".join(settlement.tx_hashes)
    if on_chain.has_transaction is False:
        yield f"settlement_tx: transaction {claimed} not found on chain"
    known = {None, *settlement.tx_hashes}
    if settlement.tx_hashes and on_chain.settling_tx not in known:
        yield (
            f"settlement_tx: spans claim {claimed}; the chain settled in "
            f"{on_chain.settling_tx}"
        )
    block = str(on_chain.block_number)
    if on_chain.has_transaction and settlement.block_numbers not in {(), (block,)}:
        yield (
            f"settlement_block: spans claim {', '.join(settlement.block_numbers)}; the transaction "
            f"is in block {block}"
        )


def _settling_spans(trace: Trace) -> Iterator[TraceSpan]:
    """Yield the spans of successful close and settle transactions."""
    return (
        span
        for span in trace.spans
        if span.name in _SETTLING and span.status != "ERROR"
    )


def _claimed(channel_spans: Sequence[TraceSpan], key: str) -> tuple[str, ...]:
    values = (span.attributes.get(key) for span in channel_spans)
    return tuple(dict.fromkeys(str(value) for value in values if value is not None))
