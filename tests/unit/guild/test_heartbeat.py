"""`guild.heartbeat`: temporary and permanent loss of the creator."""

import pytest
import trio

from kit.guild.world import (
    BEAT_S,
    OFFERS,
    id_of,
    keys_held,
    open_guild_world,
    reasons,
)
from zerostate.errors import GuildEndedError
from zerostate.guild.heartbeat import BUSY_DISCONNECT_TIMEOUT_S, RECONNECT_POLL_S

POLL_MARGIN_S = 2 * RECONNECT_POLL_S


async def disconnect_creator(world, *names):
    """Disconnect the named peers from "a"."""
    for name in names:
        await world.host(name).disconnect(id_of("a"))


async def test_disconnected_creator_ends_guild_after_two_heartbeats(
    autojump_clock,
):
    async with open_guild_world() as world:
        guild_id = await world.form()
        await trio.sleep(5)
        await world.host("a").vanish()
        await trio.sleep(2 * BEAT_S - 6)
        assert reasons(world, guild_id, "bc") == dict.fromkeys("bc")
        await trio.sleep(2)

        assert reasons(world, guild_id, "bc") == dict.fromkeys("bc", "creator_lost")
        for name in "bc":
            assert keys_held(world, name) == []
            assert world.guilds[name].stats()["guild.creators.gone"] == 1
        leaves = world.spans("guild.leave", leave_reason="creator_lost")
        assert {s.attributes["peer.id"] for s in leaves} == {id_of("b"), id_of("c")}


async def test_brief_disconnect_leaves_guild_unchanged(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        for _ in range(5):
            await disconnect_creator(world, "b", "c")
            await trio.sleep(BEAT_S - 1)
            await world.connect("a", "b")
            await world.connect("a", "c")
            await trio.sleep(POLL_MARGIN_S)

        assert set(world.views(guild_id).values()) == {(3, 3, "open")}


@pytest.mark.parametrize("max_guilds", [1, 64])
async def test_disconnected_member_redials_creator_on_announcement(
    max_guilds, autojump_clock
):
    async with open_guild_world(max_guilds=max_guilds) as world:
        guild_id = await world.form()
        for _ in range(2):
            await disconnect_creator(world, "b")
            await trio.sleep(1)
            await world.guilds["a"].recruit(guild_id)
            await trio.sleep(POLL_MARGIN_S)

            assert id_of("b") in world.peers["a"].connected()
        assert set(world.views(guild_id).values()) == {(3, 3, "open")}


async def test_member_catches_up_when_creator_reconnects(
    autojump_clock,
):
    async with open_guild_world() as world:
        guild_id = await world.form()
        await disconnect_creator(world, "b")
        world.lose_gossip("b")
        await world.guilds["c"].leave(guild_id)
        await trio.sleep(8)
        assert world.view("b", guild_id).epoch == 3
        world.recorder.clear()
        await world.connect("a", "b")
        await trio.sleep(POLL_MARGIN_S)

        assert world.views(guild_id, "ab") == dict.fromkeys("ab", (4, 4, "open"))
        (beat,) = world.spans("guild.heartbeat")
        assert beat.parent is None


async def test_eviction_is_detected_when_creator_reconnects(
    autojump_clock,
):
    async with open_guild_world() as world:
        guild_id = await world.form()
        await disconnect_creator(world, "b")
        founder = world.guilds["a"]._founder
        world.lose_gossip("b")
        founder._evict(founder._context.registry.find(guild_id), id_of("b"))
        await trio.sleep(5)
        assert world.view("b", guild_id).state == "open"
        await world.connect("a", "b")
        await trio.sleep(POLL_MARGIN_S)

        assert world.view("b", guild_id).end_reason == "evicted"


async def test_busy_member_waits_only_briefly_for_creator(
    autojump_clock,
):
    async with open_guild_world() as world:
        guild_id = await world.form()
        with world.guilds["b"].at_work_for(guild_id):
            await disconnect_creator(world, "b")
            await trio.sleep(BUSY_DISCONNECT_TIMEOUT_S - 1)
            await world.connect("a", "b")
            await trio.sleep(BUSY_DISCONNECT_TIMEOUT_S)
            assert world.view("b", guild_id).state == "open"
            await world.host("a").vanish()
            await trio.sleep(BUSY_DISCONNECT_TIMEOUT_S - 0.1)
            assert reasons(world, guild_id, "bc") == dict.fromkeys("bc")
            await trio.sleep(POLL_MARGIN_S)

        assert reasons(world, guild_id, "bc") == {"b": "creator_lost", "c": None}


async def test_starting_work_while_creator_is_disconnected_ends_guild(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        await disconnect_creator(world, "b")
        await trio.sleep(10)
        with world.guilds["b"].at_work_for(guild_id):
            await trio.sleep(POLL_MARGIN_S)

        assert world.view("b", guild_id).end_reason == "creator_lost"


async def test_send_message_fails_when_creator_is_lost(autojump_clock):
    async with open_guild_world(OFFERS | {"d": {"capabilities": ("wasm",)}}) as world:
        guild_id = await world.form()
        started = trio.current_time()
        async with trio.open_nursery() as nursery:

            async def vanish():
                await trio.sleep(0.5)
                await world.host("a").vanish()

            nursery.start_soon(vanish)
            with (
                world.guilds["b"].at_work_for(guild_id),
                pytest.raises(GuildEndedError, match="creator_lost") as caught,
            ):
                await world.guilds["b"].send_message(
                    guild_id,
                    id_of("d"),
                    "task_request",
                    b"work",
                    confirmed=trio.Event(),
                )

        assert caught.value.reason == "creator_lost"
        assert (
            trio.current_time() - started
            < 0.5 + BUSY_DISCONNECT_TIMEOUT_S + POLL_MARGIN_S
        )


async def test_unresponsive_creator_is_lost_after_two_heartbeats(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        creator = world.guilds["a"]._context

        async def never(_message):
            await trio.sleep_forever()

        creator.peers.handle("guild_heartbeat", never)
        # Stop evictions too, so that only its connections stay alive.
        creator.registry.find(guild_id).loops.cancel()
        await trio.sleep(BEAT_S + 11)
        assert reasons(world, guild_id, "bc") == dict.fromkeys("bc")
        await trio.sleep(BEAT_S + 11)

        assert reasons(world, guild_id, "bc") == dict.fromkeys("bc", "creator_lost")
        assert world.guilds["b"].stats()["guild.heartbeats.failed"] == 2
