"""Control API methods for guilds."""

from collections.abc import Mapping
from dataclasses import asdict
from typing import Final, final

from zerostate.errors import GuildNotFoundError, InvalidQueryError, P2PError
from zerostate.guild import MAX_CAPABILITIES, MAX_CAPABILITY_CHARS, GuildService
from zerostate.ids import GuildId, PeerId, parse_guild_id
from zerostate.node.control.server import (
    Method,
    Params,
    identifier,
    integer,
    number,
)
from zerostate.node.progress import Progress

MAX_FORMATION_TIMEOUT_S: Final = 600.0


@final
class GuildCommands:
    def __init__(self, guilds: GuildService, me: PeerId) -> None:
        self._guilds = guilds
        self._me = me

    def methods(self) -> dict[str, Method]:
        return {
            "guild_list": self.list,
            "guild_show": self.show,
            "guild_create": self.create,
            "guild_leave": self.leave,
        }

    async def list(self, _params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return open and recently ended guilds; see `GuildView`."""
        return {"guilds": [asdict(view) for view in self._guilds.list()]}

    async def show(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Return one open or recently ended guild."""
        return asdict(self._guilds.show(_guild_id(params)))

    async def create(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Announce a guild and wait until enough peers have joined.

        Each member must offer one of the ``wanted`` capabilities. The call waits up to
        ``timeout_s`` for ``members`` peers. ``max_members`` is the capacity, including
        the creator and observers; by default it fits exactly the awaited members.
        ``ttl_s`` is the guild's lifetime.
        """
        ttl_s, max_members = params.get("ttl_s"), params.get("max_members")
        try:
            formed = await self._guilds.create(
                wanted=_wanted(params),
                members=integer(params, "members", 1),
                ttl_s=None if ttl_s is None else number(params, "ttl_s"),
                max_members=(
                    None if max_members is None else integer(params, "max_members", 2)
                ),
                timeout_s=number(params, "timeout_s", 10.0, MAX_FORMATION_TIMEOUT_S),
            )
        except ValueError as exc:
            raise InvalidQueryError(str(exc)) from exc
        return asdict(self._guilds.show(formed.guild_id))

    async def leave(self, params: Params, _progress: Progress) -> Mapping[str, object]:
        """Leave a guild, or dissolve it if this peer created it.

        The guild always ends locally. ``untold`` is the error, if any, from notifying
        the other members.
        """
        guild_id = _guild_id(params)
        view = self._guilds.show(guild_id)
        if view.state == "ended":
            raise GuildNotFoundError(f"{guild_id} has already ended: {view.end_reason}")
        is_own = view.creator == self._me
        notify_error: str | None = None
        try:
            if is_own:
                await self._guilds.dissolve(guild_id)
            else:
                await self._guilds.leave(guild_id)
        except P2PError as exc:
            notify_error = str(exc)
        action = "dissolved" if is_own else "left"
        return {"guild_id": guild_id, "done": action, "untold": notify_error}


def _guild_id(params: Params) -> GuildId:
    return identifier(params, "guild_id", parse_guild_id)


def _wanted(params: Params) -> tuple[str, ...]:
    wanted = params.get("wanted")
    if not isinstance(wanted, list) or not 0 < len(wanted) <= MAX_CAPABILITIES:
        raise InvalidQueryError(
            f"wanted: must be a list of 1 to {MAX_CAPABILITIES} capability names"
        )
    for name in wanted:
        if not isinstance(name, str) or not 0 < len(name) <= MAX_CAPABILITY_CHARS:
            raise InvalidQueryError(
                f"wanted: {str(name)[:80]!r} is not a name of 1 to"
                f" {MAX_CAPABILITY_CHARS} characters"
            )
    return tuple(wanted)
