"""Typed span helpers for the payment layer.

Only the payment amount is recorded, never balances, deposits, withdrawals or keys. The
``payment.state`` event contains the co-signed state, so that the payment can be
verified from the trace.
"""

from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext
from typing import Final, Literal, NamedTuple, Protocol

from opentelemetry.context import Context, attach, detach, get_current
from opentelemetry.trace import Link, Span, TracerProvider

from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.semconv import attributes as attr
from zerostate.semconv import spans
from zerostate.telemetry.propagation import TRACEPARENT, TraceCarrier
from zerostate.telemetry.spans import LayerTracer
from zerostate.units import Minor

MAX_LINKS: Final = 128
"""Maximum payments linked from one span: OpenTelemetry's default link limit."""

ChainOperation = Literal[
    "open_channel",
    "deposit",
    "withdraw",
    "close",
    "start_close",
    "challenge",
    "settle",
    "claim",
]

_SCHEME: Final = "eip712-secp256k1"


class PaidTask(NamedTuple):
    """A paid task and the trace context of its payment."""

    task_id: TaskId
    traceparent: str
    """W3C ``traceparent`` of the span that made or accepted the payment; may be empty."""


class Block(Protocol):
    @property
    def number(self) -> int:
        """The block number."""


class ConfirmedTransaction(Protocol):
    @property
    def tx_hash(self) -> str:
        """The transaction hash."""

    @property
    def block(self) -> Block:
        """The containing block."""

    @property
    def gas_used(self) -> int:
        """The gas consumed."""


PaymentSpan = Span


class PaymentTracer(LayerTracer):
    def __init__(self, provider: TracerProvider | None = None) -> None:
        super().__init__("payment", provider)

    def trace_payment_flow(
        self, task_id: TaskId, peer_id: PeerId, *, within: TraceCarrier | None = None
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.flow`` span, which covers paying `peer_id` for one task.

        `within` is the task's trace context for a deferred payment; it defaults to the
        current context.
        """
        return self.span(
            spans.PAYMENT_FLOW,
            {attr.TASK_ID: task_id, attr.PEER_ID: peer_id},
            context=None if within is None else within.extract(),
        )

    def trace_open_channel(
        self, peer_id: PeerId, channel_id: ChannelId | None = None
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.channel.open`` span, from proposal to confirmed deposit.

        If it wraps `zerostate.payment.channels.ChannelManager.open_channel` before the
        channel has an id, that call reuses it instead of starting another.
        """
        return self.span(
            spans.PAYMENT_CHANNEL_OPEN,
            _channel_attributes(channel_id, peer_id),
            adopts=True,
        )

    def trace_payment(
        self, channel_id: ChannelId, amount: Minor, nonce: int | None, task_id: TaskId
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.transaction`` span, from proposal to countersignature.

        Each payment in a batch has its own span, which starts when it is queued. Set
        the nonce later with `record_nonce`.
        """
        return self.span(
            spans.PAYMENT_TRANSACTION,
            {
                attr.CHANNEL_ID: channel_id,
                attr.TASK_ID: task_id,
                attr.PAYMENT_AMOUNT: amount,
                **({} if nonce is None else {attr.PAYMENT_NONCE: nonce}),
            },
        )

    def traceparent_of(self, span: PaymentSpan) -> str | None:
        """Return the ``traceparent`` of the current `span`, if it has a trace."""
        if not span.get_span_context().is_valid:
            return None
        return TraceCarrier.inject().traceparent or None

    def told_within(self, carrier: TraceCarrier) -> AbstractContextManager[None]:
        """Activate `carrier`'s span, so that outgoing messages propagate its context.

        Does nothing if the carrier is empty or already current.
        """
        if carrier.traceparent in {"", TraceCarrier.inject().traceparent}:
            return nullcontext()
        return _within(carrier.extract())

    def aside(self) -> AbstractContextManager[None]:
        """Capture the current context, and return a context manager that reactivates it."""
        return _within(get_current())

    def trace_channel_update(
        self, channel_id: ChannelId, nonce: int
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.channel.update`` span for countersigning and saving a state."""
        return self.span(
            spans.PAYMENT_CHANNEL_UPDATE,
            {attr.CHANNEL_ID: channel_id, attr.PAYMENT_NONCE: nonce},
        )

    def trace_signature(self, channel_id: ChannelId) -> AbstractContextManager[Span]:
        return self.span(
            spans.PAYMENT_SIGN,
            {attr.CHANNEL_ID: channel_id, attr.SIGNATURE_SCHEME: _SCHEME},
        )

    def trace_signature_verification(
        self, channel_id: ChannelId
    ) -> AbstractContextManager[Span]:
        return self.span(
            spans.PAYMENT_SIGNATURE_VERIFY,
            {attr.CHANNEL_ID: channel_id, attr.SIGNATURE_SCHEME: _SCHEME},
        )

    def trace_verification(
        self,
        channel_id: ChannelId,
        task_id: TaskId,
        within: TraceCarrier | None = None,
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.verify`` span for checking a payment's receipt and signatures.

        `within` is the parent context of another payment in the same batch.
        """
        return self.span(
            spans.PAYMENT_VERIFY,
            {attr.CHANNEL_ID: channel_id, attr.TASK_ID: task_id},
            context=None if within is None else within.extract(),
        )

    def trace_withdrawal(
        self, channel_id: ChannelId, peer_id: PeerId
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.channel.withdraw`` span, from proposal to payout."""
        return self.span(
            spans.PAYMENT_CHANNEL_WITHDRAW,
            {attr.CHANNEL_ID: channel_id, attr.PEER_ID: peer_id},
        )

    def trace_close_channel(
        self, channel_id: ChannelId, peer_id: PeerId | None = None
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.channel.close`` span for a cooperative or unilateral close.

        If it wraps `zerostate.payment.channels.ChannelManager.close`, that call reuses
        it instead of starting another.
        """
        return self.span(
            spans.PAYMENT_CHANNEL_CLOSE,
            _channel_attributes(channel_id, peer_id),
            adopts=True,
        )

    def trace_settlement(
        self, channel_id: ChannelId, peer_id: PeerId, paid: Sequence[PaidTask] = ()
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.channel.settle`` span for an on-chain settlement.

        It is a root span, because it settles many tasks. It links to the first
        `MAX_LINKS` of `paid`; use `trace_settled_batch` for the rest.
        """
        batch = paid[:MAX_LINKS]
        return self.span(
            spans.PAYMENT_CHANNEL_SETTLE,
            {
                attr.CHANNEL_ID: channel_id,
                attr.PEER_ID: peer_id,
                attr.PAYMENT_SETTLED_PAYMENTS: len(batch),
            },
            context=Context(),
            links=_links(batch),
        )

    def trace_settled_batch(
        self, channel_id: ChannelId, paid: Sequence[PaidTask]
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.batch.settle`` span that links to further settled tasks.

        Raises:
            ValueError: `paid` has more than `MAX_LINKS` entries.
        """
        if len(paid) > MAX_LINKS:
            raise ValueError(
                f"a span can link to at most {MAX_LINKS} payments, got {len(paid)}"
            )
        return self.span(
            spans.PAYMENT_BATCH_SETTLE,
            {attr.CHANNEL_ID: channel_id, attr.PAYMENT_SETTLED_PAYMENTS: len(paid)},
            links=_links(paid),
        )

    def trace_dispute(
        self, channel_id: ChannelId, *, closing_nonce: int, nonce: int
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.dispute`` span for challenging `closing_nonce` with `nonce`.

        It is a root span, because the counterparty triggers it.
        """
        return self.span(
            spans.PAYMENT_DISPUTE,
            {
                attr.CHANNEL_ID: channel_id,
                attr.PAYMENT_CLOSING_NONCE: closing_nonce,
                attr.PAYMENT_NONCE: nonce,
            },
            context=Context(),
        )

    def trace_chain_operation(
        self,
        operation: ChainOperation,
        *,
        chain_id: int,
        channel_id: ChannelId | None = None,
    ) -> AbstractContextManager[Span]:
        """Start a ``payment.chain.<operation>`` CLIENT span for a transaction.

        `channel_id` is None for account-level operations.
        """
        attributes: dict[str, str | int] = {
            attr.PAYMENT_CHAIN_OPERATION: operation,
            attr.PAYMENT_CHAIN_ID: chain_id,
            # The node's URL would name the callee too, but may contain a secret.
            attr.SERVICE_PEER_NAME: f"chain-{chain_id}",
        }
        if channel_id is not None:
            attributes[attr.CHANNEL_ID] = channel_id
        return self.span(spans.PAYMENT_CHAIN, attributes, operation=operation)

    def record_nonce(self, span: Span, nonce: int) -> None:
        span.set_attribute(attr.PAYMENT_NONCE, nonce)

    def record_close(self, span: Span, *, nonce: int, cooperative: bool) -> None:
        span.set_attributes(
            {attr.PAYMENT_NONCE: nonce, attr.PAYMENT_COOPERATIVE: cooperative}
        )

    def record_settlement(
        self,
        span: Span,
        receipt: ConfirmedTransaction,
        *,
        nonce: int,
        cooperative: bool,
    ) -> None:
        self.record_close(span, nonce=nonce, cooperative=cooperative)
        span.set_attributes(
            {
                attr.PAYMENT_TX_HASH: receipt.tx_hash,
                attr.PAYMENT_BLOCK_NUMBER: receipt.block.number,
            }
        )

    def record_sent(self, span: Span, tx_hash: str) -> None:
        span.set_attribute(attr.PAYMENT_TX_HASH, tx_hash)

    def record_confirmed(self, span: Span, receipt: ConfirmedTransaction) -> None:
        """Record the block and the cost of a transaction.

        The hash may differ from the original one after a fee bump.
        """
        span.set_attributes(
            {
                attr.PAYMENT_TX_HASH: receipt.tx_hash,
                attr.PAYMENT_BLOCK_NUMBER: receipt.block.number,
                attr.PAYMENT_GAS_USED: receipt.gas_used,
            }
        )

    def record_state(self, span: Span, state: bytes, nonce: int) -> None:
        """Record the co-signed `state` as the event ``payment.state``."""
        span.add_event(
            attr.EVENT_PAYMENT_STATE,
            {attr.PAYMENT_STATE_BYTES: state, attr.PAYMENT_NONCE: nonce},
        )

    def record_verdict(
        self, span: Span, *, payment_verified: bool, receipt_verified: bool | None
    ) -> None:
        """Record the result of a check; None if the receipt was not checked."""
        span.set_attribute(attr.PAYMENT_VERIFIED, payment_verified)
        if receipt_verified is not None:
            span.set_attribute(attr.RECEIPT_VERIFIED, receipt_verified)


@contextmanager
def _within(context: Context) -> Iterator[None]:
    token = attach(context)
    try:
        yield
    finally:
        detach(token)


def _channel_attributes(
    channel_id: ChannelId | None, peer_id: PeerId | None
) -> dict[str, str]:
    pairs = ((attr.CHANNEL_ID, channel_id), (attr.PEER_ID, peer_id))
    return {key: value for key, value in pairs if value is not None}


def _links(paid: Sequence[PaidTask]) -> tuple[Link, ...]:
    return tuple(
        link
        for task in paid
        if task.traceparent
        for link in TraceCarrier.from_headers({TRACEPARENT: task.traceparent}).link(
            {attr.TASK_ID: task.task_id, attr.LINK_TRUST: "own"}
        )
    )
