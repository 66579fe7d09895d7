"""Guild members, roles, and signed join and leave requests.

The creator embeds each request in the guild log as evidence, so members can verify that
no peer was added or marked as having left without its consent. Requests cannot be
replayed:

- A join request names the guild and creator, carries an X25519 key that the log accepts
  only once, and must be timestamped within `MAX_REQUEST_AGE_S` of its log entry.
  Neither a logged request nor an unused one can be entered later.
- A leave request cites the hash of the join that it ends, so a rejoin invalidates it.

Hashes cover the signed payload as received, because the envelope is malleable and the
payload is not.
"""

import hashlib
from dataclasses import dataclass
from typing import Final, Literal

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError, GuildKeyError, GuildLogError
from zerostate.evidence.envelope import SignedEnvelope, seal, unseal
from zerostate.evidence.identity import Identity, parse_peer_id
from zerostate.guild import records_pb2 as pb
from zerostate.guild.keys import require_public_key
from zerostate.ids import GuildId, PeerId, parse_guild_id

Role = Literal["creator", "member", "executor", "observer"]

EXECUTES: Final = "wasm"
"""Capability to run WebAssembly tasks; a member that offers it is an executor."""

MAX_CAPABILITIES: Final = 16
MAX_CAPABILITY_CHARS: Final = 64

DOMAIN: Final = "zerostate-guild"
"""Signing domain of guild log entries and requests."""

JOIN_TYPE: Final = b"/zerostate/guild/join/1"
LEAVE_TYPE: Final = b"/zerostate/guild/leave/1"

MAX_REQUEST_BYTES: Final = 6 << 10
"""Maximum size of a signed request: 16 capabilities of 64 four-byte characters, plus overhead."""

MAX_REQUEST_AGE_S: Final = 120
"""Maximum difference between the timestamps of a join request and its log entry.

This is the clock skew that is also tolerated for messages.
"""

MAX_PRICE: Final = 2**63 - 1
"""Largest price that fits in a receipt or payment channel."""

MAX_TIME_NS: Final = 2**63 - 1
"""Largest time, in nanoseconds since the Unix epoch: the year 2262."""

_SHA256_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class Member:
    peer_id: PeerId
    role: Role
    capabilities: tuple[str, ...]

    public_key: bytes = b""
    """X25519 key to which the guild's key is wrapped; the creator needs none."""

    price_base: int | None = None
    """Base price per successful result, in the smallest unit; None if no price is set."""

    price_per_gigafuel: int | None = None
    """Price per billion units of fuel, prorated."""


@dataclass(frozen=True, slots=True)
class Membership:
    """The members of a guild at one version. Every change increments the version."""

    guild_id: GuildId
    version: int
    members: tuple[Member, ...]

    @property
    def creator(self) -> Member:
        return next(member for member in self.members if member.role == "creator")

    def find(self, peer_id: PeerId) -> Member | None:
        return next((m for m in self.members if m.peer_id == peer_id), None)

    def offering(self, capability: str) -> tuple[Member, ...]:
        """Return the members that offer `capability`, in join order."""
        return tuple(m for m in self.members if capability in m.capabilities)


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequest:
    """A peer's request to join a guild, with its key, capabilities and prices.

    Raises:
        ValueError: A field is out of range, or an observer makes an offer.
    """

    guild_id: GuildId
    creator: PeerId

    public_key: bytes
    """Public part of a `zerostate.guild.keys.MemberKey` generated for this request."""

    capabilities: tuple[str, ...] = ()

    observer: bool = False
    """Whether the peer only receives messages; observers have no capabilities or prices."""

    price_base: int | None = None
    """Base price per successful result, in the smallest unit; set both prices or neither."""

    price_per_gigafuel: int | None = None
    """Price per billion units of fuel, prorated."""

    at_unix_ns: int
    """Request time by the subject's clock."""

    def __post_init__(self) -> None:
        parse_guild_id(self.guild_id)
        check_time(self.at_unix_ns)
        try:
            require_public_key(self.public_key)
        except GuildKeyError as exc:
            raise ValueError(f"public_key: {exc}") from exc
        _check_offer(self.capabilities, (self.price_base, self.price_per_gigafuel))
        if self.observer and (self.capabilities or self.price_base is not None):
            raise ValueError("an observer cannot offer capabilities or prices")

    @property
    def role(self) -> Role:
        if self.observer:
            return "observer"
        return "executor" if EXECUTES in self.capabilities else "member"


@dataclass(frozen=True, slots=True)
class SignedJoin:
    """A join request with a verified signature."""

    subject: PeerId
    """The signer."""

    request: JoinRequest

    sha256: str
    """Hex digest of the signed payload, which identifies this join."""

    @property
    def member(self) -> Member:
        return Member(
            peer_id=self.subject,
            role=self.request.role,
            capabilities=self.request.capabilities,
            public_key=self.request.public_key,
            price_base=self.request.price_base,
            price_per_gigafuel=self.request.price_per_gigafuel,
        )


@dataclass(frozen=True, slots=True)
class SignedLeave:
    """A leave request with a verified signature."""

    subject: PeerId
    """The signer."""

    guild_id: GuildId

    join_sha256: str
    """`SignedJoin.sha256` of the corresponding join request."""


def sign_join(identity: Identity, request: JoinRequest) -> bytes:
    payload = pb.JoinRequest(
        guild_id=request.guild_id,
        creator=request.creator,
        public_key=request.public_key,
        capabilities=request.capabilities,
        observer=request.observer,
        price_base=request.price_base,
        price_per_gigafuel=request.price_per_gigafuel,
        at_unix_ns=request.at_unix_ns,
    ).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=JOIN_TYPE, payload=payload)


def open_join(data: bytes) -> SignedJoin:
    """Verify and parse a join request. `GuildLog` decides whether to accept it.

    Raises:
        GuildLogError: ``evidence``: too large, malformed, not signed, or out of range.
    """
    envelope = _open(data, JOIN_TYPE)
    try:
        message = pb.JoinRequest.FromString(envelope.payload)
        has_base = message.HasField("price_base")
        has_gigafuel = message.HasField("price_per_gigafuel")
        request = JoinRequest(
            guild_id=parse_guild_id(message.guild_id),
            creator=parse_peer_id(message.creator),
            public_key=message.public_key,
            capabilities=tuple(message.capabilities),
            observer=message.observer,
            price_base=message.price_base if has_base else None,
            price_per_gigafuel=message.price_per_gigafuel if has_gigafuel else None,
            at_unix_ns=message.at_unix_ns,
        )
    except (DecodeError, ValueError) as exc:
        raise GuildLogError("evidence", f"invalid join request: {exc}") from exc
    return SignedJoin(envelope.author, request, sha256_hex(envelope.payload))


def sign_leave(identity: Identity, *, guild_id: GuildId, join_sha256: str) -> bytes:
    """Sign and serialise a leave request for the join identified by `join_sha256`."""
    payload = pb.LeaveRequest(
        guild_id=guild_id, join_sha256=bytes.fromhex(join_sha256)
    ).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=LEAVE_TYPE, payload=payload)


def open_leave(data: bytes) -> SignedLeave:
    """Verify and parse a leave request. `GuildLog` checks that it cites the current join.

    Raises:
        GuildLogError: ``evidence``: too large, malformed or not signed.
    """
    envelope = _open(data, LEAVE_TYPE)
    try:
        message = pb.LeaveRequest.FromString(envelope.payload)
        guild_id = parse_guild_id(message.guild_id)
    except (DecodeError, ValueError) as exc:
        raise GuildLogError("evidence", f"invalid leave request: {exc}") from exc
    if len(message.join_sha256) != _SHA256_BYTES:
        raise GuildLogError("evidence", "leave request has no valid join hash")
    return SignedLeave(envelope.author, guild_id, message.join_sha256.hex())


def check_time(unix_ns: int) -> None:
    if not 0 <= unix_ns <= MAX_TIME_NS:
        raise ValueError("timestamp must be between 0 and 2**63 - 1 ns")


def sha256_hex(payload: bytes) -> str:
    return hashlib.sha256(payload).hexdigest()


def _open(data: bytes, payload_type: bytes) -> SignedEnvelope:
    if len(data) > MAX_REQUEST_BYTES:
        raise GuildLogError(
            "evidence",
            f"request size {len(data)} exceeds the limit of {MAX_REQUEST_BYTES} bytes",
        )
    try:
        return unseal(data, domain=DOMAIN, payload_type=payload_type)
    except EnvelopeError as exc:
        raise GuildLogError("evidence", f"not a signed request: {exc}") from exc


def _check_offer(capabilities: tuple[str, ...], prices: tuple[int | None, ...]) -> None:
    if len(capabilities) > MAX_CAPABILITIES:
        raise ValueError(f"more than {MAX_CAPABILITIES} capabilities")
    if any(not 0 < len(name) <= MAX_CAPABILITY_CHARS for name in capabilities):
        raise ValueError(
            f"capability names must have 1 to {MAX_CAPABILITY_CHARS} characters"
        )
    set_prices = [price for price in prices if price is not None]
    if set_prices and len(set_prices) != len(prices):
        raise ValueError("price_base and price_per_gigafuel must be set together")
    if any(not 0 <= price <= MAX_PRICE for price in set_prices):
        raise ValueError("prices must be between 0 and 2**63 - 1")
