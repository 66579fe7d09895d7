"""Monitor of a node's money: the account on the chain and the amounts in channels."""

import logging
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Final, final

import trio

from zerostate.errors import ZeroStateError
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import PeerId
from zerostate.payment import ChannelManager
from zerostate.payment.channel.funds import PAYEE_GAS, PAYER_GAS, Funds
from zerostate.payment.channel.totals import Amounts

READ_INTERVAL_S: Final = 15.0
"""Interval between readings of the account, about one Ethereum block."""

OUTAGE_INTERVAL_S: Final = 2.0
"""The same while the chain is unreachable, because payments wait for it."""

WARNING_CHANNELS: Final = 5
"""Number of further channels that the account must cover, or the node warns."""

_logger: Final = logging.getLogger("zerostate.node")


@final
@dataclass(frozen=True, slots=True)
class AccountStatus:
    address: EthAddress
    has_chain: bool

    funds: Funds | None
    """The last reading of the account, if any."""

    peers: Mapping[PeerId, Amounts]
    warnings: tuple[str, ...]

    @property
    def total(self) -> Amounts:
        return sum(self.peers.values(), Amounts())


@final
class AccountMonitor:
    """Periodic reader of the account, which warns before its funds run out.

    Args:
        deposit: The deposit of the channels that this node opens.
        on_recovery: Called when the chain is reachable again, or a low balance has risen.
    """

    def __init__(
        self, channels: ChannelManager, deposit: int, on_recovery: Callable[[], None]
    ) -> None:
        self._channels: Final = channels
        self._deposit: Final = deposit
        self._on_recovery: Final = on_recovery
        self._failure = ""
        self._low_balance: int | None = None
        """The balance at the last reading, if it was low."""

    def status(self) -> AccountStatus:
        """Return the current amounts in channels, and the last reading of the account."""
        reader, peers = self._channels.funds, self._channels.totals.by_peer()
        funds = None if reader is None else reader.latest
        return AccountStatus(
            address=self._channels.address,
            has_chain=reader is not None,
            funds=funds,
            peers=peers,
            warnings=() if funds is None else self._check(funds, peers),
        )

    def warnings(self) -> tuple[str, ...]:
        return self.status().warnings

    async def run(self) -> None:
        """Read the account until cancelled. Without a chain, sleep forever."""
        if self._channels.funds is None:
            await trio.sleep_forever()
        while True:
            has_failed = await self.refresh()
            await trio.sleep(OUTAGE_INTERVAL_S if has_failed else READ_INTERVAL_S)

    async def refresh(self) -> str:
        """Read the account and log any change for the worse; return the error, or ``""``."""
        if (reader := self._channels.funds) is None:
            return ""
        try:
            balance = (await reader.read()).balance
        except ZeroStateError as exc:
            if not self._failure:
                _logger.warning("failed to connect to the chain: %s", exc)
            self._failure = str(exc)
            return self._failure
        warnings, low_balance = self.warnings(), self._low_balance
        if low_balance is None:
            for warning in warnings:
                _logger.warning("%s", warning)
        if self._failure or (low_balance is not None and balance > low_balance):
            self._on_recovery()
        self._failure, self._low_balance = "", balance if warnings else None
        return ""

    def _check(self, funds: Funds, peers: Mapping[PeerId, Amounts]) -> tuple[str, ...]:
        if any(amounts.paid or amounts.locked for amounts in peers.values()):
            purpose = f"the deposits and gas of {WARNING_CHANNELS} more channels"
            needed = WARNING_CHANNELS * self._deposit
            needed += funds.gas_cost(WARNING_CHANNELS * PAYER_GAS)
        else:
            purpose = "the gas to claim earnings and challenge a close"
            needed = funds.gas_cost(WARNING_CHANNELS * PAYEE_GAS)
        if funds.balance >= needed:
            return ()
        warning = (
            f"low balance: account {self._channels.address} has {funds.balance:,} wei,"
            f" and needs {needed:,} for {purpose}; fund the account"
        )
        return (warning,)
