"""Control API method for a node's balance and its amounts per peer."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Final, final

from zerostate.node.control.server import Method, Params
from zerostate.node.layers import Layers
from zerostate.node.progress import Progress

MAX_LISTED_PEERS: Final = 1000
"""Maximum peers in a response, by descending turnover. The totals include all peers."""


@final
class BalanceCommands:
    def __init__(self, layers: Layers) -> None:
        self._layers: Final = layers

    def methods(self) -> dict[str, Method]:
        return {"channel_balance": self.balance}

    async def balance(
        self, _params: Params, _progress: Progress
    ) -> Mapping[str, object]:
        """Return the account, and the fields of `Amounts` in total and for each of ``peers``.

        ``balance`` and ``claimable`` are None without a chain, or if it is unreachable.
        ``debts`` counts the completed tasks that this node has yet to pay for.
        """
        failure = await self._layers.account.refresh()
        status, names = self._layers.account.status(), self._layers.peer_names()
        funds = None if failure else status.funds
        warnings = list(status.warnings)
        if failure:
            warnings.append(f"cannot read the balance: {failure}")
        peers = sorted(
            status.peers.items(), key=lambda item: -item[1].paid - item[1].earned
        )
        return {
            "address": status.address,
            "has_chain": status.has_chain,
            "balance": None if funds is None else funds.balance,
            "claimable": None if funds is None else funds.claimable,
            **asdict(status.total),
            "debts": len(self._layers.debts),
            "peers": [
                {"peer_id": peer_id, "name": names.get(peer_id), **asdict(amounts)}
                for peer_id, amounts in peers[:MAX_LISTED_PEERS]
            ],
            "warnings": warnings,
        }
