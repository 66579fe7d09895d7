"""The guide's P2P example: connect to a peer.

`PeerNode.connect` adopts the span that is opened around it, so the trace is one span:

    p2p.connection.establish

Both peers run in this process, on loopback. The trace is sent to a local stack.
"""  # noqa: INP001  # a standalone script

import trio

from zerostate import TelemetryConfig, init_tracer
from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.p2p import P2PConfig, P2PTracer, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs


async def main() -> None:
    """Start two peers and connect one to the other."""
    config, tracer, clock = P2PConfig(), P2PTracer(), SystemClock()
    async with (
        open_peer_node(
            config, Identity.generate(), tracer=tracer, clock=clock
        ) as client,
        open_peer_node(
            config, Identity.generate(), tracer=tracer, clock=clock
        ) as server,
    ):
        # An exception that leaves the block is recorded on the span.
        with tracer.trace_connection(server.peer_id, "establish"):
            await client.connect(server.addresses[0])
        print(f"connected to {server.peer_id}")  # noqa: T201  # the program's output


if __name__ == "__main__":
    quiet_libp2p_logs()
    with init_tracer(TelemetryConfig(service_name="connect-to-peer")):
        trio.run(main)
