"""Signed envelopes, wire-compatible with libp2p RFC 0002.

``signature = sign(len(domain) domain len(type) type len(payload) payload)``, where each
length is an unsigned varint. The domain prevents a signature from being reused for
another purpose.
"""

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError
from zerostate.evidence import envelope_pb2 as pb
from zerostate.evidence.identity import Identity, peer_id_of, verify_signature
from zerostate.evidence.protobuf_fields import varint, with_field
from zerostate.ids import PeerId

MAX_ENVELOPE_BYTES: Final = 17 << 20
"""Maximum envelope size: the largest direct message plus its framing."""

_KEY_TYPE_ED25519: Final = 1


@dataclass(frozen=True, slots=True)
class SignedEnvelope:
    """A verified envelope."""

    author: PeerId
    """The peer that signed the envelope."""

    public_key: bytes
    """The author's 32-byte Ed25519 public key."""

    payload: bytes


def seal(
    identity: Identity, *, domain: str, payload_type: bytes, payload: bytes
) -> bytes:
    """Return `payload` in a deterministic envelope signed by `identity`."""
    to_sign = _signing_input(domain, payload_type, payload)
    head = pb.Envelope(
        public_key=pb.PublicKey(type=_KEY_TYPE_ED25519, data=identity.public_key),
        payload_type=payload_type,
    )
    tail = pb.Envelope(signature=identity.sign(to_sign))
    number = pb.Envelope.PAYLOAD_FIELD_NUMBER
    return with_field(
        head.SerializeToString(), number, payload, tail.SerializeToString()
    )


def unseal(data: bytes, *, domain: str, payload_type: bytes) -> SignedEnvelope:
    """Verify and decode an envelope, without re-serialising it.

    Raises:
        EnvelopeError: The envelope is malformed or too large, has another payload type
            or a key other than Ed25519, or its signature is invalid.
    """
    if len(data) > MAX_ENVELOPE_BYTES:
        raise EnvelopeError(
            f"envelope size {len(data)} exceeds the limit of {MAX_ENVELOPE_BYTES} bytes"
        )
    try:
        envelope = pb.Envelope.FromString(data)
    except DecodeError as exc:
        raise EnvelopeError("not a signed envelope") from exc
    if envelope.public_key.type != _KEY_TYPE_ED25519:
        raise EnvelopeError(
            f"unsupported key type {envelope.public_key.type}; expected Ed25519 (1)"
        )
    if envelope.payload_type != payload_type:
        raise EnvelopeError(
            f"unexpected payload type {envelope.payload_type[:40]!r}; expected "
            f"{payload_type!r}"
        )
    public_key = envelope.public_key.data
    author = peer_id_of(public_key)
    payload = envelope.payload  # Each access makes a copy.
    to_verify = _signing_input(domain, payload_type, payload)
    verify_signature(public_key, envelope.signature, to_verify)
    return SignedEnvelope(author, public_key, payload)


def unverified_payload(data: bytes) -> bytes:
    """Return the payload without verifying the signature; raise `EnvelopeError` if malformed."""
    try:
        return pb.Envelope.FromString(data).payload
    except DecodeError as exc:
        raise EnvelopeError("not a signed envelope") from exc


def _signing_input(domain: str, payload_type: bytes, payload: bytes) -> bytes:
    prefix = _signing_prefix(domain, payload_type)
    return b"".join((prefix, varint(len(payload)), payload))


# There are only a few distinct prefixes, and every message needs one.
@lru_cache(maxsize=64)
def _signing_prefix(domain: str, payload_type: bytes) -> bytes:
    parts = (domain.encode(), payload_type)
    return b"".join(varint(len(part)) + part for part in parts)
