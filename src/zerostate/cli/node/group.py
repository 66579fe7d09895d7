"""``zerostate node init``, ``invite``, ``join``, ``follow``, ``members`` and ``revoke``."""

import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Annotated, Final

from msgspec import Struct

from zerostate.cli.failures import EXIT_OK, one_line
from zerostate.cli.node.client import NodeOption, show_from_node
from zerostate.cli.options import Json, Verbose, duration_ns_of
from zerostate.cli.output import (
    Response,
    json_errors,
    print_json,
    print_notes,
    print_text,
)
from zerostate.cli.parameters import argument, option
from zerostate.cli.responses import parse_response
from zerostate.cli.text import columns, format_age
from zerostate.errors import ConfigError
from zerostate.units import NS_PER_S

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

DEFAULT_PORT: Final = 4101

MAX_INVITE_TTL_S: Final = 365 * 86_400

Directory = Annotated[
    Path | None,
    option(
        "--node DIR",
        "The new node's data directory. Default: $ZEROSTATE_NODE, or"
        " $XDG_DATA_HOME/zerostate-node.",
    ),
]
Name = Annotated[
    str | None, option("--name NAME", "Peer name. Default: the host name.")
]
Announce = Annotated[
    list[str] | None,
    option(
        "--announce HOST[:PORT]", "Public address or DNS name of this host. Repeatable."
    ),
]
Mdns = Annotated[bool, option("--mdns", "Find members on the local network by mDNS.")]
Workers = Annotated[
    int | None,
    option(
        "N",
        "Concurrent tasks to run for other members; 0 only submits tasks."
        " Default: half of the CPU cores.",
        min=0,
    ),
]
OtlpEndpoint = Annotated[
    str | None, option("URL", "OTLP endpoint for the peer's spans.")
]


def init(
    *,
    node: Directory = None,
    name: Name = None,
    port: Annotated[
        int, option("N", "TCP port to listen on.", min=1, max=65_535)
    ] = DEFAULT_PORT,
    announce: Announce = None,
    mdns: Mdns = False,
    workers: Workers = None,
    payment: Annotated[
        bool, option("--payment/--no-payment", "Whether members pay for tasks.")
    ] = True,
    chain: Annotated[
        str | None,
        option(
            "--chain URL",
            "JSON-RPC endpoint of the chain on which members pay. Default: none, so"
            " payments are signed but unfunded.",
        ),
    ] = None,
    contract: Annotated[
        str | None, option("--contract ADDRESS", "The channel contract on that chain.")
    ] = None,
    chain_id: Annotated[
        int | None,
        option(
            "--chain-id N",
            "The chain's id. Default for a loopback URL: 31337, the development chain.",
            min=1,
        ),
    ] = None,
    sampling_rate: Annotated[
        float | None,
        option(
            "--sampling-rate RATIO",
            "Fraction of traces that this node and new members record. Default: all.",
            min=0,
            max=1,
        ),
    ] = None,
    otlp_endpoint: OtlpEndpoint = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Create a private group, with this node as its owner and relay.

    Writes the keys and a commented configuration, and prints the account to fund. All
    members must be able to reach this host's port.
    """
    from zerostate.cli.node import setup
    from zerostate.node.group.chain import owner_settings

    with json_errors(as_json=as_json):
        if chain is not None and not payment:
            raise ConfigError("--chain: cannot be combined with --no-payment")
        settings = owner_settings(chain, contract, chain_id)
        options = setup.peer_options(
            node, name, port, announce or (), workers, otlp_endpoint, mdns=mdns
        )
        options = replace(options, chain=settings, sampling_rate=sampling_rate)
        result = setup.create_group(options, payment=payment)
    return _print_setup(
        result, node, "then 'zerostate node invite{}' to add members", as_json=as_json
    )


def join(
    invite: Annotated[
        str,
        argument(
            "INVITE",
            "Output of 'zerostate node invite'; - reads it from standard input.",
        ),
    ],
    *,
    node: Directory = None,
    name: Name = None,
    port: Annotated[
        int | None,
        option(
            "N",
            f"TCP port to listen on. Default: {DEFAULT_PORT} with --announce, a free"
            " port with --mdns, otherwise none (reachable through the owner's relay).",
            min=0,
            max=65_535,
        ),
    ] = None,
    announce: Announce = None,
    mdns: Mdns = False,
    workers: Workers = None,
    chain: Annotated[
        str | None,
        option(
            "--chain URL",
            "This node's JSON-RPC endpoint for the group's chain. Default: the owner's,"
            " unless it may contain an API key or works only on the owner's host.",
        ),
    ] = None,
    otlp_endpoint: OtlpEndpoint = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Join a private group, and write this node's configuration.

    The node adopts the group's chain and sampling rate. The account to fund is printed.
    """
    from zerostate.cli.node import setup

    if port is None and (announce or mdns):
        port = DEFAULT_PORT if announce else 0
    with json_errors(as_json=as_json):
        options = setup.peer_options(
            node, name, port, announce or (), workers, otlp_endpoint, mdns=mdns
        )
        source = sys.stdin if invite == "-" else invite
        result = setup.join_group(options, source, chain)
    return _print_setup(
        result, node, "then 'zerostate task submit{} MODULE'", as_json=as_json
    )


def follow(
    address: Annotated[
        str,
        argument("ADDRESS", "The owner's new HOST or HOST:PORT, or a multiaddr."),
    ],
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Update this member's configuration after the owner's address has changed.

    No invite is needed, and the owner must still prove its identity. Restart the node
    afterwards.
    """
    from zerostate.cli.node import setup

    with json_errors(as_json=as_json):
        result = setup.follow_owner(node, address)
    if as_json:
        print_json(result)
    else:
        print_text([f"Restart the node to connect to {result['address']}"])
    return EXIT_OK


def create_invite(
    *,
    expires: Annotated[str, option("DURATION", "Validity, such as 30m or 7d.")] = "24h",
    uses: Annotated[
        int | None,
        option("N", "Number of peers that may join. Default: 1.", min=1),
    ] = None,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Print an invite to the running node's group.

    The invite is a secret: any holder can become a member until it expires or is used up.
    """
    with json_errors(as_json=as_json):
        ttl_s = duration_ns_of("--expires", expires) / NS_PER_S
        if not 1 <= ttl_s <= MAX_INVITE_TTL_S:
            raise ConfigError(f"--expires: must be between 1s and 365d, got {expires}")
    params = {"ttl_s": ttl_s, "uses": uses}
    return show_from_node(node, "group_invite", params, _invite_lines, as_json=as_json)


def members(
    *, node: NodeOption = None, as_json: Json = False, _verbose: Verbose = False
) -> int:
    """List the group's members and, on its owner, the open invites."""
    return show_from_node(node, "group_members", {}, _member_lines, as_json=as_json)


def revoke(
    target: Annotated[
        str, argument("ID", "A member's peer id or name, or an invite id.")
    ],
    *,
    node: NodeOption = None,
    as_json: Json = False,
    _verbose: Verbose = False,
) -> int:
    """Remove a member from the group, or revoke an invite.

    Removing a member also revokes all open invites.
    """
    params = {"target": target}
    return show_from_node(node, "group_revoke", params, _revoke_lines, as_json=as_json)


class _Invite(Struct, frozen=True):
    id: str
    expires_unix_s: int
    uses_left: int | None


class _NewInvite(Struct, frozen=True):
    invite: str
    addresses: tuple[str, ...]
    expires_unix_s: int
    uses_left: int | None
    chain_url_problem: str | None = None


class _Member(Struct, frozen=True):
    peer_id: str
    name: str
    connected: bool


class _Roster(Struct, frozen=True):
    peer_id: str
    owner: str
    members: tuple[_Member, ...]
    invites: tuple[_Invite, ...]


class _Revoked(Struct, frozen=True):
    member: str | None
    invites: int


def _print_setup(
    result: Response, node: Path | None, next_step: str, *, as_json: bool
) -> int:
    import shlex

    node_flag = "" if node is None else f" --node {shlex.quote(str(node))}"
    if as_json:
        print_json(result)
    else:
        print_text(
            [
                f"Peer id        {result['peer_id']}",
                f"Group owner    {result['group']}",
                f"Configuration  {result['config']}",
                *_account_lines(result),
                f"Run 'zerostate node run{node_flag}', {next_step.format(node_flag)}.",
            ]
        )
    return EXIT_OK


def _account_lines(result: Response) -> Iterator[str]:
    if "chain_id" in result:
        yield f"Chain          {result['chain_id']}, contract {result['contract']}"
        yield f"Account        {result['account']}"
        yield "Fund the account: it pays for this node's tasks, and the gas to collect earnings."
    elif "account" in result:
        yield f"Account        {result['account']} (no chain, so payments are unfunded)"


def _remaining(expires_unix_s: int) -> str:
    return f"in {format_age(max(0.0, expires_unix_s - time.time()))}"


def _invite_lines(response: Response) -> list[str]:
    invite = parse_response(_NewInvite, response, "an invite")
    members = "the new member; --uses N admits more than one"
    if invite.uses_left != 1:
        members = f"each new member, up to {invite.uses_left or 'any number'}"
    notes = [
        f"Run 'zerostate node join INVITE' on {members}.",
        f"Keep the invite secret; it expires {_remaining(invite.expires_unix_s)}.",
        f"Members must be able to reach {' or '.join(invite.addresses)}",
    ]
    if problem := invite.chain_url_problem:
        notes.append(f"Members need their own --chain URL: {problem}.")
    print_notes([one_line(note) for note in notes])
    return [one_line(invite.invite)]


def _member_lines(response: Response) -> Iterator[str]:
    roster = parse_response(_Roster, response, "a roster")
    rows = [("MEMBER", "NAME", "ROLE", "CONNECTED")]
    rows += [
        (
            member.peer_id,
            one_line(member.name),
            "owner" if member.peer_id == roster.owner else "member",
            "this node"
            if member.peer_id == roster.peer_id
            else ("yes" if member.connected else "no"),
        )
        for member in roster.members
    ]
    yield from columns(rows)
    if roster.invites:
        yield ""
        invites = [("INVITE", "EXPIRES", "USES LEFT")]
        invites += [
            (entry.id, _remaining(entry.expires_unix_s), str(entry.uses_left or "any"))
            for entry in roster.invites
        ]
        yield from columns(invites)


def _revoke_lines(response: Response) -> Iterator[str]:
    revoked = parse_response(_Revoked, response, "a revocation")
    if revoked.member is not None:
        yield one_line(f"removed {revoked.member}")
    if revoked.invites:
        yield f"revoked {revoked.invites} invite{'s' if revoked.invites > 1 else ''}"
