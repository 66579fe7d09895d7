"""Control API methods for guilds, on an in-memory network."""

import json

import pytest
import trio

from kit.guild.world import OFFERS, id_of, open_guild_world
from zerostate.errors import GuildNotFoundError, InvalidQueryError
from zerostate.node.control.guilds import GuildCommands


def commands(world, name):
    """Return a function that calls a peer's guild methods by name."""
    methods = GuildCommands(world.guilds[name], id_of(name)).methods()

    async def progress(stage, text, data=None): ...

    def call(method, **params):
        return methods[f"guild_{method}"](params, progress)

    return call


async def test_list_and_show_return_guild_as_json(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        call_creator, call_member = commands(world, "a"), commands(world, "b")

        (result,) = json.loads(json.dumps(await call_creator("list")))["guilds"]
        assert result == json.loads(
            json.dumps(await call_creator("show", guild_id=guild_id))
        )
        members = {member["peer_id"]: member for member in result["members"]}
        assert {peer_id: member["role"] for peer_id, member in members.items()} == {
            id_of("a"): "creator",
            id_of("b"): "executor",
            id_of("c"): "member",
        }
        assert members[id_of("b")]["price_per_gigafuel"] == 7
        assert (await call_member("show", guild_id=guild_id))["role"] == "executor"


async def test_create_returns_open_guild(autojump_clock):
    async with open_guild_world() as world:
        shown = await commands(world, "a")("create", wanted=["wasm"], ttl_s=60)

        assert shown["state"] == "open"
        assert [member["peer_id"] for member in shown["members"]] == [
            id_of("a"),
            id_of("b"),
        ]


async def test_spare_capacity_admits_observer(autojump_clock):
    async with open_guild_world(OFFERS | {"o": {"observes": True}}) as world:
        call = commands(world, "a")
        shown = await call("create", wanted=["wasm"], members=1, max_members=3)
        await trio.testing.wait_all_tasks_blocked()

        assert shown["max_members"] == 3
        assert world.view("o", shown["guild_id"]).role == "observer"


async def test_leave_exits_as_member_and_dissolves_as_creator(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()

        assert await commands(world, "b")("leave", guild_id=guild_id) == {
            "guild_id": guild_id,
            "done": "left",
            "untold": None,
        }
        result = await commands(world, "a")("leave", guild_id=guild_id)
        assert (result["done"], result["untold"]) == ("dissolved", None)
        assert world.view("a", guild_id).end_reason == "dissolved"


async def test_leave_succeeds_when_creator_is_unreachable(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        world.host("a").freeze()
        result = await commands(world, "b")("leave", guild_id=guild_id)

        assert result["done"] == "left"
        assert result["untold"]
        assert world.view("b", guild_id).end_reason == "left"


async def test_leave_rejects_ended_guild(autojump_clock):
    async with open_guild_world() as world:
        guild_id = await world.form()
        call = commands(world, "b")
        await call("leave", guild_id=guild_id)

        with pytest.raises(GuildNotFoundError, match="has already ended: left"):
            await call("leave", guild_id=guild_id)
        assert (await call("show", guild_id=guild_id))["state"] == "ended"


@pytest.mark.parametrize("method", ["show", "leave"])
async def test_unknown_or_missing_guild_id_is_rejected(autojump_clock, method):
    async with open_guild_world() as world:
        with pytest.raises(GuildNotFoundError, match=r"guild guild-0+ not found"):
            await commands(world, "a")(method, guild_id="guild-" + "0" * 32)
        with pytest.raises(
            InvalidQueryError, match="guild_id: must be a non-empty string"
        ):
            await commands(world, "a")(method)


@pytest.mark.parametrize(
    ("params", "message"),
    [
        ({}, "wanted: must be a list"),
        ({"wanted": []}, "wanted: must be a list"),
        ({"wanted": "wasm"}, "wanted: must be a list"),
        ({"wanted": [1]}, "wanted: '1' is not a name"),
        ({"wanted": ["x"], "members": 0}, "members: must be an integer >= 1, got 0"),
        ({"wanted": ["x"], "max_members": 0}, "max_members: must be an integer .*0"),
        ({"wanted": ["x"], "max_members": 257}, "^max_members must be .*, got 257"),
        ({"wanted": ["x"], "members": True}, "members: must be an integer .*True"),
        ({"wanted": ["x"], "members": 10**9}, "^members must be .*, got 1000000000"),
        (
            {"wanted": ["x"], "members": 50},
            r"^members must be < 50 \(the default size limit, including the creator\), got 50",
        ),
        ({"wanted": ["x"], "ttl_s": 0}, "ttl_s: must be > 0 .*, got 0"),
        ({"wanted": ["x"], "ttl_s": 10**9}, "ttl_s must be .*, got 1000000000"),
        (
            {"wanted": ["x"], "timeout_s": 601},
            "timeout_s: must be > 0 and <= .*, got 601",
        ),
        ({"wanted": ["x"], "timeout_s": "1"}, "timeout_s: must be a number, got '1'"),
    ],
)
async def test_create_rejects_invalid_params(autojump_clock, params, message):
    async with open_guild_world() as world:
        with pytest.raises(InvalidQueryError, match=message):
            await commands(world, "a")("create", **params)
        assert world.guilds["a"].list() == ()
