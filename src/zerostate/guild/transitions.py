"""Encoding and signing of transitions, the entries of a guild log.

    (nothing) --create--> open --join | leave | evict--> open --dissolve--> dissolved

`zerostate.guild.log` enforces the ordering rules. Hashes cover the signed payload as
received, because the envelope is malleable and the payload is not.
"""

from dataclasses import dataclass, replace
from typing import Final, Literal, get_args

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError, GuildLogError
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity, parse_peer_id
from zerostate.guild import records_pb2 as pb
from zerostate.guild.keys import MAX_EPOCH
from zerostate.guild.membership import (
    DOMAIN,
    Member,
    SignedJoin,
    SignedLeave,
    check_time,
    open_join,
    open_leave,
    sha256_hex,
)
from zerostate.ids import GuildId, PeerId, parse_guild_id

Kind = Literal["create", "join", "leave", "evict", "dissolve"]

KINDS: Final[tuple[Kind, ...]] = get_args(Kind)

TRANSITION_TYPE: Final = b"/zerostate/guild/transition/1"

MAX_TRANSITION_BYTES: Final = 8 << 10
"""Maximum size of a signed transition: the largest request plus overhead."""

MAX_MEMBERS: Final = 256
"""Maximum guild size. Every membership change costs one wrapped key per member."""

_SHA256_DIGITS: Final = 64


@dataclass(frozen=True, slots=True)
class Transition:
    guild_id: GuildId

    version: int
    """Position in the log, starting at 1."""

    kind: Kind
    subject: PeerId
    """The peer added or removed; the creator for ``create`` and ``dissolve``."""

    member: Member | None
    """The member added: the creator for ``create``, derived from the evidence for ``join``."""

    epoch: int
    """Key epoch in effect after this transition."""

    previous_sha256: str
    """`SignedTransition.sha256` of the previous entry; empty for the first."""

    at_unix_ns: int
    """Time by the creator's clock; never earlier than the previous entry."""

    evidence: bytes = b""
    """The subject's signed request, for ``join`` and ``leave``."""

    max_members: int = 0
    """For ``create``: maximum guild size including the creator."""

    expires_unix_ns: int = 0
    """For ``create``: time from which joins are rejected."""


@dataclass(frozen=True, slots=True)
class SignedTransition:
    """A transition whose signature and evidence have been verified."""

    transition: Transition

    author: PeerId
    """The signer."""

    sha256: str
    """Hex digest of the signed payload, cited by the next entry."""

    data: bytes
    """The serialised entry as received."""

    request: SignedJoin | SignedLeave | None
    """The parsed evidence, for ``join`` and ``leave``."""


def create_transition(
    guild_id: GuildId,
    creator: PeerId,
    *,
    max_members: int,
    expires_unix_ns: int,
    at_unix_ns: int,
) -> Transition:
    """Build the ``create`` transition of a guild, for the creator to sign.

    The creator becomes a member with no offer and no member key, since it generates the
    guild keys itself.

    Raises:
        ValueError: `max_members` is not between 1 and `MAX_MEMBERS`, or
            `expires_unix_ns` is not after `at_unix_ns`.
    """
    first = Transition(
        guild_id=guild_id,
        version=1,
        kind="create",
        subject=creator,
        member=Member(creator, "creator", ()),
        epoch=1,
        previous_sha256="",
        at_unix_ns=at_unix_ns,
        max_members=max_members,
        expires_unix_ns=expires_unix_ns,
    )
    _check_founding(first)
    return first


def sign_transition(identity: Identity, transition: Transition) -> bytes:
    """Sign and serialise `transition`. `identity` should be the guild's creator.

    ``member`` is not serialised: readers derive it from the evidence, so the creator
    cannot alter what a member requested.
    """
    payload = pb.Transition(
        guild_id=transition.guild_id,
        version=transition.version,
        kind=transition.kind,
        subject=transition.subject,
        epoch=transition.epoch,
        previous_sha256=bytes.fromhex(transition.previous_sha256),
        at_unix_ns=transition.at_unix_ns,
        evidence=transition.evidence,
        max_members=transition.max_members,
        expires_unix_ns=transition.expires_unix_ns,
    ).SerializeToString(deterministic=True)
    return seal(identity, domain=DOMAIN, payload_type=TRANSITION_TYPE, payload=payload)


def open_transition(data: bytes) -> SignedTransition:
    """Parse a transition and verify its signatures and field values.

    `GuildLog` checks the signer and whether the transition extends the log.

    Raises:
        GuildLogError: ``malformed``; ``signature``; ``evidence``: missing, superfluous,
            not signed by the subject, or for another guild.
    """
    if len(data) > MAX_TRANSITION_BYTES:
        limit = (
            f"entry size {len(data)} exceeds the limit of {MAX_TRANSITION_BYTES} bytes"
        )
        raise GuildLogError("malformed", limit)
    try:
        envelope = unseal(data, domain=DOMAIN, payload_type=TRANSITION_TYPE)
    except EnvelopeError as exc:
        raise GuildLogError("signature", str(exc)) from exc
    try:
        message = pb.Transition.FromString(envelope.payload)
        transition = _decode(message)
    except (DecodeError, ValueError) as exc:
        raise GuildLogError("malformed", f"invalid transition: {exc}") from exc
    request = _open_evidence(transition)
    if isinstance(request, SignedJoin):
        transition = replace(transition, member=request.member)
    sha256 = sha256_hex(envelope.payload)
    return SignedTransition(transition, envelope.author, sha256, data, request)


def _decode(message: pb.Transition) -> Transition:
    kind = next((kind for kind in KINDS if kind == message.kind), None)
    if kind is None:
        raise ValueError(f"unknown kind {message.kind[:40]!r}")
    subject = parse_peer_id(message.subject)
    creates = kind == "create"
    transition = Transition(
        guild_id=parse_guild_id(message.guild_id),
        version=message.version,
        kind=kind,
        subject=subject,
        member=Member(subject, "creator", ()) if creates else None,
        epoch=message.epoch,
        previous_sha256=message.previous_sha256.hex(),
        at_unix_ns=message.at_unix_ns,
        evidence=message.evidence,
        max_members=message.max_members,
        expires_unix_ns=message.expires_unix_ns,
    )
    check_time(transition.at_unix_ns)
    check_time(transition.expires_unix_ns)
    _check_founding(transition) if creates else _check_later(transition)
    return transition


def _check_founding(first: Transition) -> None:
    if (first.version, first.epoch, first.previous_sha256) != (1, 1, ""):
        raise ValueError(
            "first transition must have version 1, epoch 1 and no predecessor"
        )
    if not 1 <= first.max_members <= MAX_MEMBERS:
        raise ValueError(
            f"max_members must be between 1 and {MAX_MEMBERS}, got {first.max_members}"
        )
    if first.expires_unix_ns <= first.at_unix_ns:
        raise ValueError("expiry must be after the creation time")


def _check_later(later: Transition) -> None:
    if not 1 < later.version <= MAX_EPOCH or not 1 <= later.epoch <= MAX_EPOCH:
        raise ValueError("version or epoch is out of range")
    if len(later.previous_sha256) != _SHA256_DIGITS:
        raise ValueError("previous_sha256 is not a SHA-256 digest")
    if later.max_members or later.expires_unix_ns:
        raise ValueError("only the first transition may set max_members or expiry")


def _open_evidence(transition: Transition) -> SignedJoin | SignedLeave | None:
    request: SignedJoin | SignedLeave
    if transition.kind == "join":
        request = open_join(transition.evidence)
        guild_id = request.request.guild_id
    elif transition.kind == "leave":
        request = open_leave(transition.evidence)
        guild_id = request.guild_id
    elif transition.evidence:
        raise GuildLogError("evidence", f"{transition.kind} must not carry evidence")
    else:
        return None
    if request.subject != transition.subject:
        raise GuildLogError("evidence", f"signed by {request.subject}, not the subject")
    if guild_id != transition.guild_id:
        raise GuildLogError("evidence", f"request is for {guild_id}")
    return request
