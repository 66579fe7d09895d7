"""``zerostate node``: runs one peer in this process, and lists and bans its neighbours."""

import os
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final, NamedTuple

import typer

from zerostate.cli.failures import EXIT_OK, one_line, require_linux
from zerostate.cli.node.client import NodeOption, parsed, show_from_node
from zerostate.cli.options import Json, JsonLines, Verbose, parse_seconds
from zerostate.cli.output import (
    Answer,
    failing_as_json,
    print_json,
    print_notes,
    print_text,
    reporting_end,
)
from zerostate.cli.text import columns, span_of
from zerostate.errors import ConfigError
from zerostate.units import NS_PER_S

if TYPE_CHECKING:
    from zerostate.node.app import Ready
    from zerostate.node.config import NodeConfig

# Nothing heavy is imported above: each command loads what it needs when it is called.
# ruff: noqa: PLC0415

MAX_BAN_S: Final = 10 * 365 * 86_400.0
"""Longest ban with an end that a node takes, in seconds: ten years."""

node_app = typer.Typer(help="Run a peer, list its connections, and ban other peers.")

PeerArgument = Annotated[str, typer.Argument(metavar="PEER", help="Peer id: 12D3Koo…")]

_NS_PER_MS = 1_000_000


@node_app.command()
def run(
    *,
    config: Annotated[
        Path,
        typer.Option(
            "--config",
            metavar="FILE",
            # The code that opens it reports what is wrong with it.
            readable=False,
            help="Settings, JSON or TOML; see NodeConfig in docs/config.md.",
        ),
    ],
    as_json: JsonLines = False,
    verbose: Annotated[
        bool,
        typer.Option(
            "-v",
            "--verbose",
            help="Show the network library's logs, and a traceback on errors.",
        ),
    ] = False,
) -> int:
    """Run one peer until Ctrl-C or SIGTERM."""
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
        lambda answer: peers_and_bans(answer, time.time_ns()),
        as_json=as_json,
    )


@node_app.command("ban")
def ban_peer(
    peer_id: PeerArgument,
    *,
    for_s: Annotated[
        float | None,
        typer.Option(
            "--for",
            metavar="SECONDS",
            parser=parse_seconds,
            help="Length of the ban. Default: until it is lifted.",
        ),
    ] = None,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Disconnect a peer and refuse its connections."""
    with failing_as_json(as_json=as_json):
        # NaN is not above 0 either.
        if for_s is not None and not 0 < for_s <= MAX_BAN_S:
            raise ConfigError(
                f"--for: {for_s:g} is not a number of seconds above 0 and up to"
                f" {MAX_BAN_S:.0f}; without --for a ban has no end"
            )
    params = {"peer_id": peer_id, "for_s": for_s}
    return show_from_node(node, "peer_ban", params, _banned, as_json=as_json)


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
        node, "peer_unban", {"peer_id": peer_id}, _unbanned, as_json=as_json
    )


def run_node(path: Path, *, as_json: bool, verbose: bool) -> int:
    """Run the peer that the file `path` describes; return the exit code.

    Logs go to standard error, one JSON object a line. On standard output come, when it
    can be used, its peer id, addresses, control socket and the URL of its health
    server; with `as_json` as ``{"event": "ready", ...}``, and at the end
    ``{"event": "ended"}`` or ``{"event": "failed", "error": {"code", "message"}}``.

    Raises:
        UnsupportedPlatformError: This is not Linux.
        ConfigError: The settings cannot be used; carries every problem.
        PortInUseError: An address to listen on is taken.
        StoreLockedError: Another node runs on the same data directory.
    """
    parent_pid = os.getppid()
    with reporting_end(as_json=as_json):
        require_linux()
        from zerostate.node.process import ready_facts, run_until_signalled

        def report(config: "NodeConfig", ready: "Ready") -> None:
            if as_json:
                print_json({"event": "ready", **ready_facts(config, ready)})
            else:
                print_text(_lines(config, ready))

        run_until_signalled(path, report, parent_pid=parent_pid, verbose=verbose)
    return EXIT_OK


class PeerEntry(NamedTuple):
    """One peer that a node is connected with."""

    peer_id: str
    address: str | None
    relay: str | None
    round_trip_s: float | None
    clock_offset_ns: int | None


class BanEntry(NamedTuple):
    """A peer that a node refuses."""

    peer_id: str
    until_unix_ns: int | None
    """None: until it is lifted."""


class _Peers(NamedTuple):
    count: int  # type: ignore[assignment]  # its name in the answer; hides a method
    peers: tuple[PeerEntry, ...]
    """As many of them as one answer has room for."""
    bans: tuple[BanEntry, ...]


class _Lifted(NamedTuple):
    peer_id: str
    was_banned: bool


def peers_and_bans(answer: Mapping[str, object], now_unix_ns: int) -> Iterator[str]:
    """Yield who is connected and who is banned.

    Raises:
        ProcessError: The answer is something else.
    """
    found = parsed(_Peers, answer, "a list of peers")
    yield from _peers(found.peers, found.count)
    if found.bans:
        yield ""
        rows = [("BANNED", "ENDS")]
        rows += [(ban.peer_id, _end(ban, now_unix_ns)) for ban in found.bans]
        yield from columns(rows)


def ban_line(answer: Mapping[str, object], now_unix_ns: int) -> str:
    """Return what came of a ban.

    Raises:
        ProcessError: The answer is something else.
    """
    ban = parsed(BanEntry, answer, "a ban")
    return f"banned {ban.peer_id}; ends {_end(ban, now_unix_ns)}"


def _lines(config: "NodeConfig", ready: "Ready") -> Iterator[str]:
    yield f"Peer id         {ready.peers.peer_id}"
    for address in ready.peers.addresses:
        yield f"Listens on      {address}"
    if not ready.peers.addresses:
        yield "Listens on      nothing; it only dials"
    yield f"Health          {ready.ops_url or 'not served; set ops_listen'}"
    yield f"Control socket  {config.control_socket}"
    yield "Ctrl-C ends it."


def _banned(answer: Answer) -> Iterable[str]:
    _warn_unkept(answer)
    return [one_line(ban_line(answer, time.time_ns()))]


def _unbanned(answer: Answer) -> Iterable[str]:
    _warn_unkept(answer)
    lifted = parsed(_Lifted, answer, "the end of a ban")
    said = "unbanned" if lifted.was_banned else "was not banned:"
    return [one_line(f"{said} {lifted.peer_id}")]


def _warn_unkept(answer: Answer) -> None:
    if answer.get("unkept") is not None:
        print_notes(
            [f"warning: a restart will forget it: {one_line(str(answer['unkept']))}"]
        )


def _peers(peers: Sequence[PeerEntry], count: int) -> Iterator[str]:
    if not peers:
        yield "no peer is connected"
        return
    rows = [("PEER", "PATH", "ROUND TRIP", "CLOCK")]
    rows += [
        (peer.peer_id, _path(peer), _round_trip(peer), _clock(peer)) for peer in peers
    ]
    yield from columns(rows)
    if count > len(peers):
        yield f"… and {count - len(peers)} more"


def _path(peer: PeerEntry) -> str:
    return peer.address or "-" if peer.relay is None else f"relay {peer.relay}"


def _round_trip(peer: PeerEntry) -> str:
    return "-" if peer.round_trip_s is None else f"{peer.round_trip_s * 1000:.1f} ms"


def _clock(peer: PeerEntry) -> str:
    offset_ns = peer.clock_offset_ns
    return "-" if offset_ns is None else f"{offset_ns / _NS_PER_MS:+.1f} ms"


def _end(ban: BanEntry, now_unix_ns: int) -> str:
    if ban.until_unix_ns is None:
        return "never"
    return f"in {span_of((ban.until_unix_ns - now_unix_ns) / NS_PER_S)}"
