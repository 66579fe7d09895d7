"""Readings of this peer's account on the chain."""

from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import ChainError, ChainUnreachableError
from zerostate.payment.channel.context import ChannelContext
from zerostate.units import Minor

OPENING_GAS: Final = 190_000
"""Gas limit for opening a channel, 25% above its use (`benchmarks/network/chain.py`)."""

PAYER_GAS: Final = 400_000
"""Gas limits for opening and closing a channel, and claiming its remainder."""

PAYEE_GAS: Final = 50_000
"""Gas limit for claiming the earnings of a channel."""


@final
@dataclass(frozen=True, slots=True)
class Funds:
    """One reading of the account. Amounts are in wei."""

    balance: Minor

    claimable: Minor
    """Shares of settled channels that the contract still holds."""

    gas_price_wei: int
    """The maximum fee per unit of gas that a transaction would offer."""

    reserve_gas: int

    def gas_cost(self, gas: int) -> int:
        """Return the balance needed to spend `gas` and still keep the reserve."""
        return (gas + self.reserve_gas) * self.gas_price_wei


@final
class FundsReader:
    """Reader of the account, which shares one reading among concurrent callers.

    Attributes:
        latest: The last successful reading, if any.
        failure: Why the last reading failed; None if it succeeded.
    """

    def __init__(self, ctx: ChannelContext) -> None:
        self._ctx: Final = ctx
        self._reading: Final = trio.Lock()
        self.latest: Funds | None = None
        self.failure: ChainError | None = None

    async def read(self) -> Funds:
        """Read the account.

        Raises:
            PaymentError: No chain is configured.
            ChainError: The RPC node does not respond, or is on another chain.
        """
        is_shared, before = self._reading.locked(), self.latest
        if is_shared:
            # Waiting for a silent node would delay every caller by a timeout.
            self._raise_outage()
        async with self._reading:
            if is_shared:
                self._raise_outage()
                if self.latest is not None and self.latest is not before:
                    return self.latest
            try:
                funds = await self._query()
            except ChainError as exc:
                self.failure = exc
                raise
            self.latest, self.failure = funds, None
            return funds

    def _raise_outage(self) -> None:
        if isinstance(self.failure, ChainUnreachableError):
            raise ChainUnreachableError(str(self.failure))

    async def _query(self) -> Funds:
        chain, party = self._ctx.chain, self._ctx.party
        config = party.config.chain
        return Funds(
            balance=await chain.balance(party.key.address),
            claimable=await chain.claimable(party.key.address),
            gas_price_wei=await chain.gas_price_wei(),
            reserve_gas=config.reserve_gas if config else 0,
        )
