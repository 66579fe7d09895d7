"""Payment channels between two peers.

A payment is a co-signed channel state that references the task's receipt. With a
blockchain, channels are funded and settled on chain. Without one they are unfunded, and
a payment is only a signed promise.
"""

from zerostate.payment.app import open_channels as open_channels
from zerostate.payment.channel.stream import PaymentStream as PaymentStream
from zerostate.payment.channels import ChannelManager as ChannelManager
from zerostate.payment.config import PaymentConfig as PaymentConfig
from zerostate.payment.model import ChannelView as ChannelView
from zerostate.payment.model import Counterparty as Counterparty
from zerostate.payment.model import ExpectedPayment as ExpectedPayment
from zerostate.payment.model import ExpectedStream as ExpectedStream
from zerostate.payment.model import Expects as Expects
from zerostate.payment.model import ExpectsStream as ExpectsStream
from zerostate.payment.model import Payment as Payment
from zerostate.payment.model import PaymentVerdict as PaymentVerdict
from zerostate.payment.model import Settlement as Settlement
from zerostate.payment.tracing import PaymentTracer as PaymentTracer

__all__ = [
    "ChannelManager",
    "ChannelView",
    "Counterparty",
    "ExpectedPayment",
    "ExpectedStream",
    "Expects",
    "ExpectsStream",
    "Payment",
    "PaymentConfig",
    "PaymentStream",
    "PaymentTracer",
    "PaymentVerdict",
    "Settlement",
    "open_channels",
]
