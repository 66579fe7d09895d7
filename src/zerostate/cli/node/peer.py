"""``zerostate node``: run a peer, list its connections and manage bans."""

import os
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer
from msgspec import Struct

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.node import group
from zerostate.cli.node.client import NodeOption, show_from_node
from zerostate.cli.options import Json, JsonLines, Verbose, parse_seconds
from zerostate.cli.output import (
    Response,
    json_errors,
    json_exit_event,
    print_json,
    print_notes,
    print_text,
)
from zerostate.cli.parameters import argument, option
from zerostate.cli.responses import parse_optional, parse_response
from zerostate.cli.text import columns, format_age
from zerostate.errors import ConfigError
from zerostate.jobs.node_lookup import config_file
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.node.app import ReadyInfo
    from zerostate.node.config import NodeConfig

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

MAX_BAN_S: Final = 10 * 365 * 86_400.0
"""Maximum duration of a temporary ban: ten years."""

node_app = typer.Typer(
    help="Set up and run a peer, and manage its group and connections."
)
node_app.command()(group.init)
node_app.command("invite")(group.create_invite)
node_app.command()(group.join)
node_app.command()(group.follow)
node_app.command()(group.members)
node_app.command()(group.revoke)

PeerArgument = Annotated[str, argument("PEER", "Peer id: 12D3Koo…")]

_NS_PER_MS = 1_000_000


@node_app.command()
def run(
    *,
    config: Annotated[
        Path | None,
        option(
            "--config FILE",
            "Settings file (JSON or TOML); see NodeConfig in the manual."
            " Default: node.toml in the directory of --node.",
        ),
    ] = None,
    node: NodeOption = None,
    as_json: JsonLines = False,
    verbose: Annotated[
        bool,
        option(
            "-v --verbose",
            "Show the network library's logs, and a traceback on errors.",
        ),
    ] = False,
) -> int:
    """Run one peer until Ctrl-C or SIGTERM."""
    if config is None:
        with json_errors(as_json=as_json):
            config = config_file(node)
    return run_node(config, as_json=as_json, verbose=verbose)


@node_app.command("peers")
def list_peers(
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """List a running node's connections and bans."""
    return show_from_node(
        node,
        "peer_list",
        {},
        lambda response: peers_and_bans(response, time.time_ns()),
        as_json=as_json,
    )


@node_app.command("ban")
def ban_peer(
    peer_id: PeerArgument,
    *,
    for_s: Annotated[
        float | None,
        option(
            "--for SECONDS", "Ban duration. Default: permanent.", parser=parse_seconds
        ),
    ] = None,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Disconnect a peer and reject its connections."""
    with json_errors(as_json=as_json):
        # The negated comparison also rejects NaN.
        if for_s is not None and not 0 < for_s <= MAX_BAN_S:
            raise ConfigError(
                f"--for: must be > 0 and <= {MAX_BAN_S:.0f} seconds, got {for_s:g};"
                " omit --for to ban permanently"
            )
    params = {"peer_id": peer_id, "for_s": for_s}
    return show_from_node(node, "peer_ban", params, _ban_lines, as_json=as_json)


@node_app.command("unban")
def unban_peer(
    peer_id: PeerArgument,
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Lift a ban."""
    return show_from_node(
        node, "peer_unban", {"peer_id": peer_id}, _unban_lines, as_json=as_json
    )


def run_node(path: Path, *, as_json: bool, verbose: bool) -> int:
    """Run the peer configured in `path` and return the exit code.

    Logs go to stderr as JSON lines. Once ready, the peer id, addresses, control socket
    and health URL go to stdout. With `as_json`, stdout gets ``{"event": "ready", ...}``
    and finally ``{"event": "ended"}`` or ``{"event": "failed", "error": {"code",
    "message"}}``.

    Raises:
        UnsupportedPlatformError: The platform is not Linux.
        ConfigError: The settings are invalid; lists every problem.
        PortInUseError: A listen address is in use.
        StoreLockedError: Another node is using the data directory.
    """
    parent_pid = os.getppid()
    with json_exit_event(as_json=as_json):
        from zerostate.node.process import ready_fields, run_until_signalled

        def report(config: "NodeConfig", ready: "ReadyInfo") -> None:
            if as_json:
                print_json({"event": "ready", **ready_fields(config, ready)})
            else:
                print_text(_lines(config, ready))

        run_until_signalled(path, report, parent_pid=parent_pid, verbose=verbose)
    return EXIT_OK


class PeerEntry(Struct, frozen=True):
    peer_id: str
    address: str | None
    relay: str | None
    round_trip_s: float | None
    clock_offset_ns: int | None


class BanEntry(Struct, frozen=True):
    peer_id: str
    until_unix_ns: int | None
    """Expiry time, or None for a permanent ban."""


class _Peers(Struct, frozen=True):
    count: int
    peers: tuple[PeerEntry, ...]
    """The connected peers, truncated if the list does not fit in one response."""
    bans: tuple[BanEntry, ...]


class _UnbanResult(Struct, frozen=True):
    peer_id: str
    was_banned: bool


def peers_and_bans(response: Mapping[str, object], now_unix_ns: int) -> Iterator[str]:
    listing = parse_response(_Peers, response, "a list of peers")
    # A node of release 0.8.0 reports neither names nor warnings.
    names = parse_optional(dict[str, str], response.get("peer_names")) or {}
    yield from _peers(listing.peers, listing.count, names)
    for warning in parse_optional(list[str], response.get("warnings")) or ():
        yield one_line(f"warning: {warning}")
    if listing.bans:
        yield ""
        rows = [("BANNED", "EXPIRES")]
        rows += [(ban.peer_id, _expiry(ban, now_unix_ns)) for ban in listing.bans]
        yield from columns(rows)


def ban_line(response: Mapping[str, object], now_unix_ns: int) -> str:
    ban = parse_response(BanEntry, response, "a ban")
    return f"banned {ban.peer_id}; expires {_expiry(ban, now_unix_ns)}"


def _lines(config: "NodeConfig", ready: "ReadyInfo") -> Iterator[str]:
    yield f"Peer id         {ready.peers.peer_id}"
    for address in ready.peers.addresses:
        yield f"Listening on    {address}"
    if not ready.peers.addresses:
        yield "Listening on    none (outbound connections only)"
    yield f"Health          {ready.ops_url or 'disabled; set ops_listen'}"
    yield f"Control socket  {config.control_socket}"
    yield "Press Ctrl-C to stop."


def _ban_lines(response: Response) -> Iterable[str]:
    _warn_if_not_persisted(response)
    return [one_line(ban_line(response, time.time_ns()))]


def _unban_lines(response: Response) -> Iterable[str]:
    _warn_if_not_persisted(response)
    result = parse_response(_UnbanResult, response, "an unban result")
    prefix = "unbanned" if result.was_banned else "was not banned:"
    return [one_line(f"{prefix} {result.peer_id}")]


def _warn_if_not_persisted(response: Response) -> None:
    if response.get("unkept") is not None:
        print_notes(
            [
                f"warning: the change will not survive a restart: {one_line(str(response['unkept']))}"
            ]
        )


def _peers(
    peers: Sequence[PeerEntry], count: int, names: Mapping[str, str]
) -> Iterator[str]:
    if not peers:
        yield "No connected peers."
        return
    rows: list[tuple[str, ...]] = [("PEER", "PATH", "ROUND TRIP", "CLOCK OFFSET")]
    rows += [
        (peer.peer_id, _path(peer, names), _round_trip(peer), _clock(peer))
        for peer in peers
    ]
    if any(peer.peer_id in names for peer in peers):
        # Last, because scripts may read the other columns by position.
        cells = ["NAME", *(one_line(names.get(peer.peer_id, "-")) for peer in peers)]
        rows = [(*row, cell) for row, cell in zip(rows, cells, strict=True)]
    yield from columns(rows)
    if count > len(peers):
        yield f"… and {count - len(peers)} more"


def _path(peer: PeerEntry, names: Mapping[str, str]) -> str:
    if peer.relay is None:
        return peer.address or "-"
    return one_line(f"relay {names.get(peer.relay, peer.relay)}")


def _round_trip(peer: PeerEntry) -> str:
    return "-" if peer.round_trip_s is None else f"{peer.round_trip_s * 1000:.1f} ms"


def _clock(peer: PeerEntry) -> str:
    offset_ns = peer.clock_offset_ns
    return "-" if offset_ns is None else f"{offset_ns / _NS_PER_MS:+.1f} ms"


def _expiry(ban: BanEntry, now_unix_ns: int) -> str:
    if ban.until_unix_ns is None:
        return "never"
    return f"in {format_age((ban.until_unix_ns - now_unix_ns) / NS_PER_S)}"
