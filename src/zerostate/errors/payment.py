"""Payment, channel and blockchain errors."""

from zerostate.errors.base import ZeroStateError


class PaymentError(ZeroStateError):
    """A payment or channel operation was rejected; no state was changed."""

    code = "payment"


class ChannelNotFoundError(PaymentError):
    """The channel is unknown to this peer."""

    code = "channel_not_found"


class InsufficientBalanceError(PaymentError):
    """The payer's balance in the channel does not cover the amount."""

    code = "insufficient_balance"


class StaleStateError(PaymentError):
    """The state's nonce is out of sequence."""

    code = "stale_state"


class ChannelFrozenError(PaymentError):
    """The channel accepts no new states because it is closing, closed or restored."""

    code = "channel_frozen"


class ChannelNotFundedError(PaymentError):
    """The channel's deposit is not on chain or has too few confirmations."""

    code = "channel_not_funded"
    retryable = True


class ExposureError(PaymentError):
    """The channel would exceed this peer's exposure limit; a partial withdrawal is required."""

    code = "exposure"


class SignatureError(PaymentError):
    """A signature is not from the expected signer."""

    code = "signature"


class PriceError(PaymentError):
    """The amount does not match the receipt and the price terms."""

    code = "price"


class BudgetExhaustedError(PriceError):
    """The remainder of a job's budget does not cover another task."""

    code = "budget_exhausted"


class UnpaidTasksError(PaymentError):
    """The requester has too many unpaid tasks to submit another."""

    code = "unpaid_tasks"


class ChainError(PaymentError):
    """The chain or its RPC node rejected the request."""

    code = "chain"


class ChainUnreachableError(ChainError):
    """The RPC node timed out or sent an invalid response."""

    code = "chain_unreachable"
    retryable = True


class TransactionRevertedError(ChainError):
    """The contract reverted a call or transaction; its state is unchanged.

    Attributes:
        reason: The revert reason (``stale``, ``window over`` …); may be empty.
    """

    code = "transaction_reverted"

    def __init__(self, reason: str, detail: str = "") -> None:
        super().__init__(f"{detail}: {reason}" if detail else reason)
        self.reason = reason


class InsufficientGasError(ChainError):
    """The account cannot pay the fee and keep its reserve; nothing was sent."""

    code = "insufficient_gas"


class NotConfirmedError(ChainError):
    """A transaction was sent but has too few confirmations; it may still confirm."""

    code = "not_confirmed"
    retryable = True


class ReorganisedError(ChainError):
    """A chain reorganisation dropped a confirmed block or transaction."""

    code = "reorganised"
