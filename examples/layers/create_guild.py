"""The guide's guild example: create a guild, which a peer with a wanted capability joins.

    guild.create
      p2p.message.guild_announce
        p2p.gossip.publish
          p2p.gossip.deliver
            p2p.message.guild_announce
              guild.join
                p2p.message.guild_join
                  p2p.message.guild_join
      guild.key_exchange

Both peers run in this process, on loopback. The trace is sent to a local stack.
"""  # noqa: INP001  # a standalone script

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from zerostate import TelemetryConfig, init_tracer
from zerostate.clock import SystemClock
from zerostate.evidence.identity import Identity
from zerostate.guild import GuildConfig, GuildService, GuildTracer, open_guilds
from zerostate.p2p import P2PConfig, P2PTracer, PeerNode, open_peer_node
from zerostate.p2p.logs import quiet_libp2p_logs

tracer = GuildTracer()


@asynccontextmanager
async def open_peer(
    identity: Identity, other: Identity, config: GuildConfig
) -> AsyncIterator[tuple[PeerNode, GuildService]]:
    """Run a peer with the guild layer. It continues the traces of `other`."""
    network, clock = P2PConfig(known=frozenset({other.peer_id})), SystemClock()
    async with (
        open_peer_node(network, identity, tracer=P2PTracer(), clock=clock) as node,
        open_guilds(
            node, config, identity=identity, tracer=tracer, clock=clock
        ) as guilds,
    ):
        yield node, guilds


async def main() -> None:
    """Form a guild of two peers."""
    creator_key, member_key = Identity.generate(), Identity.generate()
    offers_wasm = GuildConfig(capabilities=("wasm",))
    async with (
        open_peer(creator_key, member_key, GuildConfig()) as (creator, guilds),
        open_peer(member_key, creator_key, offers_wasm) as (member, theirs),
    ):
        await member.connect(creator.addresses[0])
        # `create` adopts this span and records the guild's id on it.
        with tracer.trace_create_guild():
            guild = await guilds.create(wanted=("wasm",), members=1)
        print(f"{guild.guild_id} has {len(guild.members)} members")  # noqa: T201  # the program's output
        # The creator admits the member just before the member receives the response.
        while not theirs.list():  # noqa: ASYNC110  # only needed in a single process
            await trio.sleep(0.01)


if __name__ == "__main__":
    quiet_libp2p_logs()
    with init_tracer(TelemetryConfig(service_name="create-guild")):
        trio.run(main)
