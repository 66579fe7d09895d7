"""The guide's payment example: open a channel to another peer.

    payment.channel.open
      payment.signature.sign
      p2p.message.channel_open
        p2p.message.channel_open
          payment.signature.sign

The channel is unfunded; set `PaymentConfig.chain` to lock the deposit on a blockchain.
Both peers run in this process, on loopback. The trace is sent to a local stack.
"""  # noqa: INP001  # a standalone script

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from zerostate import TelemetryConfig, init_tracer
from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, PeerNode, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs
from zerostate.payment import (
    ChannelManager,
    PaymentConfig,
    PaymentTracer,
    open_channels,
)
from zerostate.units import Minor

tracer = PaymentTracer()


@asynccontextmanager
async def open_peer(
    identity: Identity, other: Identity
) -> AsyncIterator[tuple[PeerNode, ChannelManager]]:
    """Run a peer that accepts channels. It continues the traces of `other`."""
    network, clock = P2PConfig(known=frozenset({other.peer_id})), SystemClock()
    # A real peer must retain this directory: it holds the payment key and the channels.
    with TemporaryDirectory() as directory:
        config = PaymentConfig(data_dir=Path(directory))
        async with (
            open_peer_node(network, identity, tracer=P2PTracer(), clock=clock) as node,
            open_channels(
                config, identity, tracer=tracer, clock=clock, counterparty=node
            ) as channels,
        ):
            node.handle(
                "channel_open",
                lambda message: channels.on_channel_open(message.author, message.body),
            )
            yield node, channels


async def main() -> None:
    """Open a channel with a deposit of 10,000 minor units."""
    payer_key, payee_key = Identity.generate(), Identity.generate()
    async with (
        open_peer(payer_key, payee_key) as (payer, channels),
        open_peer(payee_key, payer_key) as (payee, _),
    ):
        await payer.connect(payee.addresses[0])
        # `open_channel` adopts this span and records the channel's id on it.
        with tracer.trace_open_channel(payee_key.peer_id):
            channel_id = await channels.open_channel(payee_key.peer_id, Minor(10_000))
        print(f"opened channel {channel_id}")  # noqa: T201  # the program's output


if __name__ == "__main__":
    quiet_libp2p_logs()
    with init_tracer(TelemetryConfig(service_name="open-channel")):
        trio.run(main)
