"""The creator's handling of failed evictions, a failing eviction loop and bad rejoins."""

import pytest
import trio

from kit.guild.world import id_of, identity_of, open_guild_world
from zerostate.errors import RemoteError
from zerostate.evidence.identity import Identity
from zerostate.guild import messages_pb2 as pb
from zerostate.guild.keys import new_member_key
from zerostate.guild.membership import MAX_REQUEST_AGE_S, JoinRequest, sign_join
from zerostate.units import NS_PER_S


def own_guild(world, guild_id):
    return world.guilds["a"]._context.registry.find(guild_id)


async def test_failed_eviction_does_not_block_other_evictions(autojump_clock):
    async with open_guild_world(heartbeat_interval_s=2) as world:
        guild_id = await world.form()
        unknown_peer = Identity.generate().peer_id
        last_seen_ns = own_guild(world, guild_id).last_seen_ns
        last_seen_ns[unknown_peer] = world.clock.monotonic_ns()
        await world.host("b").vanish()
        await trio.sleep(10)

        members = world.view("a", guild_id).members
        assert [m.peer_id for m in members] == [id_of("a"), id_of("c")]
        assert unknown_peer not in last_seen_ns
        stats = world.guilds["a"].stats()
        assert (stats["guild.evicted"], stats["guild.evictions.failed"]) == (1, 1)


async def test_eviction_loop_failure_dissolves_guild(autojump_clock, caplog):
    async with open_guild_world(heartbeat_interval_s=2) as world:
        guild_id = await world.form()
        own_guild(world, guild_id).last_seen_ns[id_of("b")] = "never"
        await trio.sleep(3)

        assert set(world.views(guild_id).values()) == {(4, None, "ended")}
        (end,) = world.spans("guild.dissolve")
        assert end.attributes["dissolve.reason"] == "failed"
        assert world.guilds["a"].stats()["guild.errors"] == 1
        assert "eviction loop of" in caplog.text


async def test_rejected_rejoin_does_not_evict_member(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        request = JoinRequest(
            guild_id=guild_id,
            creator=id_of("a"),
            public_key=new_member_key().public,
            capabilities=("wasm",),
            at_unix_ns=world.clock.wall_ns() - (MAX_REQUEST_AGE_S + 1) * NS_PER_S,
        )
        stale = sign_join(identity_of("b"), request)
        body = pb.Join(guild_id=guild_id, request=stale).SerializeToString()
        world.recorder.clear()
        with pytest.raises(RemoteError, match="timestamps differ"):
            await world.peers["b"].request(id_of("a"), "guild_join", body)
        await trio.sleep(60)

        assert set(world.views(guild_id).values()) == {(3, 3, "open")}
        assert world.spans("guild.key_exchange") == []
