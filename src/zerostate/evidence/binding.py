"""Address bindings, which link a payment address to a peer id.

The peer's Ed25519 key signs an envelope that contains the address and the address's
signature over the peer id. A binding therefore requires both keys.
"""

from typing import Final

from google.protobuf.message import DecodeError

from zerostate.errors import EvidenceError, SignatureError
from zerostate.evidence import channel_pb2 as pb
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.ethereum import (
    EthAddress,
    EthKey,
    address_bytes,
    address_from_bytes,
    keccak256,
    recover,
)
from zerostate.evidence.identity import Identity
from zerostate.ids import PeerId

BINDING_DOMAIN: Final = "zerostate-address-binding"

BINDING_TYPE: Final = b"/zerostate/address-binding/1"

MAX_BINDING_BYTES: Final = 512
"""Maximum size of a binding; a typical one has about 290 bytes."""


def make_binding(identity: Identity, key: EthKey) -> bytes:
    """Create a deterministic binding of `key`'s address to `identity`."""
    payload = pb.AddressBinding(
        address=address_bytes(key.address),
        signature=key.sign(_claim_digest(identity.peer_id)).signature,
    ).SerializeToString(deterministic=True)
    return seal(
        identity, domain=BINDING_DOMAIN, payload_type=BINDING_TYPE, payload=payload
    )


def verify_binding(data: bytes) -> tuple[PeerId, EthAddress]:
    """Verify a binding and return its peer id and address.

    Raises:
        EnvelopeError: The envelope is malformed, has another type or an invalid signature.
        EvidenceError: The binding is too large or malformed, or the address did not
            sign the peer id.
    """
    if len(data) > MAX_BINDING_BYTES:
        raise EvidenceError(
            f"address binding size {len(data)} exceeds the limit of "
            f"{MAX_BINDING_BYTES} bytes"
        )
    envelope = unseal(data, domain=BINDING_DOMAIN, payload_type=BINDING_TYPE)
    try:
        message = pb.AddressBinding.FromString(envelope.payload)
        address = address_from_bytes(message.address)
        recovered = recover(_claim_digest(envelope.author), message.signature)
    except (DecodeError, ValueError, SignatureError) as exc:
        raise EvidenceError(f"not an address binding: {exc}") from exc
    if recovered.signer != address:
        raise EvidenceError(f"{address} did not sign for the peer {envelope.author}")
    return envelope.author, address


def _claim_digest(peer_id: PeerId) -> bytes:
    # EIP-191 version 0x45 cannot be confused with a transaction or typed data.
    text = f"ZeroState: this address belongs to the peer {peer_id}".encode()
    prefix = b"\x19Ethereum Signed Message:\n" + str(len(text)).encode()
    return keccak256(prefix + text)
