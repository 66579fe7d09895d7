"""Registry gate scenario: a long-lived guild."""

import trio

from zerostate.node.task.executor_selection import WANTED

TIMEOUT_S = 15


async def guild_scenario(world):
    """Form a guild, wait for a heartbeat, remove one member, then dissolve it."""
    guilds = {name: layers.guilds for name, layers in world.layers.items()}
    with trio.fail_after(TIMEOUT_S):
        formed = await guilds["requester"].create(wanted=WANTED, members=2)
        guild_id = formed.guild_id
        for service in (guilds["executor"], guilds["member"]):
            await until(
                lambda service=service: version_of(service, guild_id) == formed.version
            )
        await until(lambda: has_sent_heartbeat(world.recorders["member"]))
        await guilds["member"].leave(guild_id)
        await guilds["requester"].dissolve(guild_id)
        await until(lambda: guilds["executor"].show(guild_id).state == "ended")


def version_of(guilds, guild_id):
    return next((v.version for v in guilds.list() if v.guild_id == guild_id), 0)


def has_sent_heartbeat(recorder):
    return any(span.name == "guild.heartbeat" for span in recorder.spans)


async def until(condition):
    while not condition():  # noqa: ASYNC110  # no event to wait on
        await trio.sleep(0.01)
