"""Read-only queries of a channel's state on the chain, for the verification of a trace."""

import tempfile
from pathlib import Path
from typing import Final

import trio

from zerostate.errors import InvalidQueryError
from zerostate.evidence.channel import ChannelTerms
from zerostate.evidence.ethereum import ZERO_ADDRESS, EthKey
from zerostate.ids import ChannelId
from zerostate.payment.chain import Chain, ChainConfig, Settled, TxHash, TxReceipt
from zerostate.payment.chain.account import open_chain
from zerostate.verification.settlement import OnChainState

MAX_PAGES: Final = 64
"""Maximum number of event pages to scan for the settlement transaction.

A page covers up to 1,000 blocks. On a longer chain the transaction may not be found,
but the channel's state still shows how it was settled.
"""


def query_chain(
    url: str, terms: ChannelTerms, tx_hashes: tuple[str, ...]
) -> OnChainState:
    """Query the channel's state at the latest block.

    Only read calls are made, from a throwaway account.

    Args:
        url: JSON-RPC endpoint of the channel's chain.
        terms: The channel terms that both parties signed.
        tx_hashes: The settlement transactions that the trace claims.

    Raises:
        ConfigError: `url` is not an HTTP(S) URL.
        InvalidQueryError: The channel is unfunded or on another chain.
        ChainError: The chain is unreachable or lacks the channel contract.
    """
    if terms.contract == ZERO_ADDRESS:
        raise InvalidQueryError("this channel is unfunded and not on any chain")

    async def query_state() -> OnChainState:
        with tempfile.TemporaryDirectory(prefix="zerostate-verify-") as folder:
            config = ChainConfig(data_dir=Path(folder), url=url, confirmations=1)
            async with open_chain(config, EthKey.generate()) as chain:
                if chain.chain_id != terms.chain_id:
                    raise InvalidQueryError(
                        f"the node is on chain {chain.chain_id}; the channel "
                        f"is on {terms.chain_id}"
                    )
                await chain.use_contract(terms.contract)
                return await _read_chain_state(chain, terms.channel_id, tx_hashes)

    return trio.run(query_state)


async def _read_chain_state(
    chain: Chain, channel_id: ChannelId, tx_hashes: tuple[str, ...]
) -> OnChainState:
    channel = await chain.channel(channel_id)
    receipt = await _receipt(chain, tx_hashes)
    return OnChainState(
        status=channel.status.name.lower(),
        payer=channel.payer,
        payee=channel.payee,
        deposit=channel.deposit_payer,
        nonce=channel.nonce,
        net=channel.net,
        has_transaction=None
        if not tx_hashes
        else receipt is not None and receipt.succeeded,
        block_number=None if receipt is None else receipt.block.number,
        settling_tx=await _settling_transaction(chain, channel_id),
    )


async def _receipt(chain: Chain, tx_hashes: tuple[str, ...]) -> TxReceipt | None:
    # Several claimed transactions are a mismatch regardless of the chain's state.
    return await chain.receipt(TxHash(tx_hashes[0])) if len(tx_hashes) == 1 else None


async def _settling_transaction(chain: Chain, channel_id: ChannelId) -> TxHash | None:
    since = None
    for _page in range(MAX_PAGES):
        page = await chain.events(since)
        for event in page.events:
            if isinstance(event.fact, Settled) and event.fact.channel_id == channel_id:
                return event.tx_hash
        if page.until == since:
            return None
        since = page.until
    return None
