"""Blockchain client: queries, transactions and events.

`zerostate.payment.chain.account.open_chain` yields a `Chain`. Only the `_web3` package
depends on the JSON-RPC library.
"""

from zerostate.payment.chain.config import ChainConfig as ChainConfig
from zerostate.payment.chain.model import BlockHash as BlockHash
from zerostate.payment.chain.model import BlockRef as BlockRef
from zerostate.payment.chain.model import Chain as Chain
from zerostate.payment.chain.model import ChainEvent as ChainEvent
from zerostate.payment.chain.model import ChainFact as ChainFact
from zerostate.payment.chain.model import Challenged as Challenged
from zerostate.payment.chain.model import ChannelStatus as ChannelStatus
from zerostate.payment.chain.model import Claimed as Claimed
from zerostate.payment.chain.model import Closing as Closing
from zerostate.payment.chain.model import OnChainChannel as OnChainChannel
from zerostate.payment.chain.model import Settled as Settled
from zerostate.payment.chain.model import TxHash as TxHash
from zerostate.payment.chain.model import TxReceipt as TxReceipt
from zerostate.payment.chain.model import Withdrawn as Withdrawn

__all__ = [
    "BlockHash",
    "BlockRef",
    "Chain",
    "ChainConfig",
    "ChainEvent",
    "ChainFact",
    "Challenged",
    "ChannelStatus",
    "Claimed",
    "Closing",
    "OnChainChannel",
    "Settled",
    "TxHash",
    "TxReceipt",
    "Withdrawn",
]
