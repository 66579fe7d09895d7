"""The join exchange: a new peer connects with an invite's key and registers its own."""

import json
import random
from collections.abc import Mapping
from typing import Final

import trio

from zerostate.clock import Clock
from zerostate.errors import (
    P2PError,
    PeerDeniedError,
    PeerUnreachableError,
    WireError,
)
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId
from zerostate.node.group.invite import Invite
from zerostate.node.group.roster import MAX_ROSTER_BYTES, Closure, Roster, is_valid_name
from zerostate.p2p import P2PConfig, P2PTracer, PeerNode, open_peer_node
from zerostate.p2p.host import HostOpener
from zerostate.p2p.messages.frames import read_frame, write_frame
from zerostate.units import NS_PER_S

MAX_REQUEST_BYTES: Final = 4096

EXCHANGE_TIMEOUT_S: Final = 10.0

ATTEMPTS: Final = 4
"""Attempts to join; hosts that share an invite compete for its two connections."""

RETRY_JITTER_S: Final = 1.0
"""Maximum delay before the first retry; it doubles for each further one."""

CLOSURE_REASONS: Final[Mapping[Closure, str]] = {
    "expired": "the invite has expired",
    "used_up": "the invite is used up",
    "revoked": "the invite was revoked",
}

_DOMAIN: Final = "zerostate-group-join"
_PAYLOAD_TYPE: Final = b"/zerostate/group-join/1"
_REJECTION: Final = b"!"


def join_request(identity: Identity, invite_id: PeerId, name: str) -> bytes:
    """Return a request that proves possession of `identity`, valid for one invite."""
    payload = json.dumps({"invite": invite_id, "name": name}).encode()
    return seal(identity, domain=_DOMAIN, payload_type=_PAYLOAD_TYPE, payload=payload)


def parse_join_request(data: bytes, invite_id: PeerId) -> tuple[PeerId, str]:
    """Return the id and name of the peer that wants to join, or raise `WireError`."""
    envelope = unseal(data, domain=_DOMAIN, payload_type=_PAYLOAD_TYPE)
    try:
        request = json.loads(envelope.payload)
    except (RecursionError, ValueError) as exc:
        raise WireError("the join request is not JSON") from exc
    match request:
        case {"invite": invite, "name": str(name)} if (
            invite == invite_id and is_valid_name(name)
        ):
            return envelope.author, name
    raise WireError("the join request has an invalid name, or is for another invite")


def rejection(reason: str) -> bytes:
    return _REJECTION + reason.encode()


async def join_group(
    invite: Invite,
    identity: Identity,
    name: str,
    clock: Clock,
    opener: HostOpener | None = None,
) -> tuple[str, Roster]:
    """Add `identity` to a group; return the owner's address that worked, and the roster.

    Idempotent: the owner sends the roster to a member even if the invite is used up.

    Raises:
        PeerUnreachableError: The owner is unreachable, or does not know the invite.
        PeerDeniedError: The invite is closed, or the owner rejected the request.
        WireError: The response is invalid.
    """
    config = P2PConfig(listen=(), group=invite.owner, dht=False, health_interval_s=0)
    request = join_request(identity, invite.key.peer_id, name)
    async with open_peer_node(
        config, invite.key, tracer=P2PTracer(), clock=clock, opener=opener
    ) as peers:
        try:
            return await _register(peers, invite, request, clock)
        except (P2PError, WireError) as exc:
            failure = exc
    # Raised here, so that the node's nurseries do not wrap it in a group.
    raise failure


async def _register(
    peers: PeerNode, invite: Invite, request: bytes, clock: Clock
) -> tuple[str, Roster]:
    has_expired = clock.wall_ns() > invite.expires_unix_s * NS_PER_S
    failures: dict[str, str] = {}
    # The local clock may be wrong, so even an expired invite is tried once.
    for attempt in range(1 if has_expired else ATTEMPTS):
        if attempt:
            await peers.disconnect(invite.owner)
            await trio.sleep(random.uniform(0, RETRY_JITTER_S * 2 ** (attempt - 1)))  # noqa: S311  # not a secret
        for endpoint in invite.endpoints:
            address = f"{endpoint}/p2p/{invite.owner}"
            try:
                response = await _exchange(peers, address, request)
            except (P2PError, WireError) as exc:
                failures[endpoint] = str(exc)
            else:
                return address, _parse_response(response, invite.owner)
    if has_expired:
        raise _denied(CLOSURE_REASONS["expired"])
    raise PeerUnreachableError(
        f"cannot join the group: {'; '.join(failures.values())}"
    ).with_hint(
        "check that the owner is running and that its port is open; behind NAT it needs"
        " the announce setting. If it closed the connection, it may no longer know the"
        " invite: run 'zerostate node invite' there again"
    )


async def _exchange(peers: PeerNode, address: str, request: bytes) -> bytes:
    await peers.connect(address)
    stream = await peers.open_group_stream()
    try:
        with trio.move_on_after(EXCHANGE_TIMEOUT_S):
            await write_frame(stream, request, max_bytes=MAX_REQUEST_BYTES)
            return await read_frame(stream, max_bytes=MAX_ROSTER_BYTES)
    finally:
        await stream.aclose()
    raise PeerUnreachableError(f"no response from {address}")


def _parse_response(response: bytes, owner: PeerId) -> Roster:
    if response.startswith(_REJECTION):
        raise _denied(response[1:200].decode(errors="replace"))
    return Roster.from_wire(response, owner)


def _denied(reason: str) -> PeerDeniedError:
    if reason in CLOSURE_REASONS.values():
        return PeerDeniedError(f"cannot join the group: {reason}").with_hint(
            "run 'zerostate node invite' on the owner for a new one, which admits one"
            " peer unless it has --uses"
        )
    return PeerDeniedError(f"the owner rejected the request: {reason}").with_hint(
        "run 'zerostate node members' on the owner"
    )
