"""``zerostate guild``: manage the guilds of a running node."""

import time
from collections.abc import Iterable, Iterator, Sequence
from typing import Annotated

import typer
from msgspec import Struct

from zerostate.cli.failures import one_line
from zerostate.cli.node.client import NodeOption, show_from_node
from zerostate.cli.options import Json, Verbose, parse_seconds
from zerostate.cli.output import Response, print_notes
from zerostate.cli.parameters import argument, option
from zerostate.cli.responses import parse_response
from zerostate.cli.text import columns, format_age
from zerostate.jobs.node_lookup import RESPONSE_TIMEOUT_S
from zerostate.units import NS_PER_S

guild_app = typer.Typer(help="List, create and leave the guilds of a running node.")

GuildId = Annotated[str, argument("ID", "Guild id: guild-… and 32 hex digits.")]


@guild_app.command("list")
def list_guilds(
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a node's active and recently ended guilds."""
    return show_from_node(node, "guild_list", {}, _list_lines, as_json=as_json)


@guild_app.command("show")
def show_guild(
    guild_id: GuildId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Show a guild's members, capabilities and expiry."""
    return show_from_node(
        node, "guild_show", {"guild_id": guild_id}, _show_lines, as_json=as_json
    )


@guild_app.command("create")
def create_guild(
    *,
    wanted: Annotated[
        list[str],
        option("--wants NAME", "Capability that members must offer; repeatable."),
    ],
    members: Annotated[int, option("N", "Number of members to wait for.", min=1)] = 1,
    max_members: Annotated[
        int | None,
        option(
            "N",
            "Maximum guild size, including this node and observers. Default:"
            " --members plus this node.",
            min=2,
        ),
    ] = None,
    ttl_s: Annotated[
        float | None,
        option(
            "--ttl SECONDS",
            "Lifetime of the guild. Default: from the node's settings.",
            parser=parse_seconds,
        ),
    ] = None,
    wait_s: Annotated[
        float,
        option("--wait SECONDS", "How long to wait for members.", parser=parse_seconds),
    ] = 10.0,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Create a guild and wait until enough peers have joined."""
    params = {
        "wanted": wanted,
        "members": members,
        "max_members": max_members,
        "ttl_s": ttl_s,
        "timeout_s": wait_s,
    }
    return show_from_node(
        node,
        "guild_create",
        params,
        _show_lines,
        as_json=as_json,
        timeout_s=RESPONSE_TIMEOUT_S + max(0.0, wait_s),
    )


@guild_app.command("leave")
def leave_guild(
    guild_id: GuildId,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Leave a guild; if this node created it, dissolve it."""
    return show_from_node(
        node, "guild_leave", {"guild_id": guild_id}, _leave_lines, as_json=as_json
    )


class MemberEntry(Struct, frozen=True):
    peer_id: str
    role: str
    capabilities: tuple[str, ...]
    price_base: int | None
    price_per_gigafuel: int | None
    heartbeat_age_s: float | None


class GuildEntry(Struct, frozen=True):
    """A guild in a node's response (`zerostate.guild.GuildView`)."""

    guild_id: str
    state: str
    end_reason: str | None
    ended_unix_ns: int | None
    role: str | None
    creator: str
    members: tuple[MemberEntry, ...]
    version: int
    epoch: int | None
    max_members: int | None
    expires_unix_ns: int


class _Guilds(Struct, frozen=True):
    guilds: tuple[GuildEntry, ...]


class _LeaveResult(Struct, frozen=True):
    guild_id: str
    done: str
    """``left`` or ``dissolved``."""
    untold: str | None
    """Reason why the other members could not be notified, if any."""


def table(guilds: Sequence[GuildEntry], *, now_unix_ns: int) -> Iterator[str]:
    if not guilds:
        yield "No guilds."
        return
    rows: list[Sequence[str]] = [("GUILD", "STATE", "ROLE", "MEMBERS", "TIME")]
    rows += [_row(guild, now_unix_ns) for guild in guilds]
    yield from columns(rows)


def details(guild: GuildEntry, *, now_unix_ns: int) -> Iterator[str]:
    fields = {
        "Guild": guild.guild_id,
        "State": _state(guild),
        "Time": _time(guild, now_unix_ns),
        "Creator": guild.creator,
        "Our role": guild.role or "none",
        "Members": _size(guild),
        "Version": str(guild.version),
        "Key epoch": "-" if guild.epoch is None else str(guild.epoch),
    }
    yield from columns(fields.items())
    yield ""
    rows = [("MEMBER", "ROLE", "CAPABILITIES", "PRICE", "LAST SEEN")]
    rows += [
        (
            member.peer_id,
            member.role,
            ", ".join(member.capabilities) or "-",
            _price(member),
            _last_seen(member),
        )
        for member in guild.members
    ]
    yield from columns(rows)


def _list_lines(response: Response) -> Iterable[str]:
    guilds = parse_response(_Guilds, response, "a list of guilds").guilds
    return table(guilds, now_unix_ns=time.time_ns())


def _show_lines(response: Response) -> Iterable[str]:
    guild = parse_response(GuildEntry, response, "a guild")
    return details(guild, now_unix_ns=time.time_ns())


def _leave_lines(response: Response) -> Iterable[str]:
    left = parse_response(_LeaveResult, response, "a leave result")
    if left.untold is not None:
        print_notes(
            [f"warning: could not notify the other members: {one_line(left.untold)}"]
        )
    return [one_line(f"{left.done} {left.guild_id}")]


def _row(guild: GuildEntry, now_unix_ns: int) -> tuple[str, ...]:
    return (
        guild.guild_id,
        _state(guild),
        guild.role or "none",
        _size(guild),
        _time(guild, now_unix_ns),
    )


def _state(guild: GuildEntry) -> str:
    return guild.state if guild.end_reason is None else guild.end_reason


def _size(guild: GuildEntry) -> str:
    count = len(guild.members)
    return (
        str(count) if guild.max_members is None else f"{count} of {guild.max_members}"
    )


def _time(guild: GuildEntry, now_unix_ns: int) -> str:
    if guild.ended_unix_ns is not None:
        return f"{format_age((now_unix_ns - guild.ended_unix_ns) / NS_PER_S)} ago"
    return f"{format_age((guild.expires_unix_ns - now_unix_ns) / NS_PER_S)} left"


def _price(member: MemberEntry) -> str:
    if member.price_base is None:
        return "-"
    return f"{member.price_base} + {member.price_per_gigafuel}/gigafuel"


def _last_seen(member: MemberEntry) -> str:
    age_s = member.heartbeat_age_s
    return "-" if age_s is None else f"{format_age(age_s)} ago"
