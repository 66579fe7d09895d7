"""Ed25519 identities and their libp2p peer ids.

Uses libsodium, a dependency of py-libp2p, which verifies twice as fast as OpenSSL.
Every message between peers waits for two verifications.
"""

from functools import lru_cache
from typing import Final, Self, final

import base58
from nacl.exceptions import BadSignatureError
from nacl.signing import SigningKey, VerifyKey
from typing_extensions import override

from zerostate.errors import EnvelopeError
from zerostate.ids import PeerId

SEED_BYTES: Final = 32
"""Length of an identity's secret seed (RFC 8032, section 5.1.5)."""

PUBLIC_KEY_BYTES: Final = 32
"""Length of an Ed25519 public key."""

MAX_KNOWN_KEYS: Final = 1024
"""Size of the decoded key caches; base58 alone costs a third of a verification."""

_ED25519: Final = b"\x08\x01\x12\x20"
_IDENTITY_MULTIHASH: Final = b"\x00\x24"
_MAX_PEER_ID_CHARS: Final = 64


def peer_id_of(public_key: bytes) -> PeerId:
    """Return the peer id of an Ed25519 public key.

    The identity multihash of the key's protobuf (libp2p specs, peer-ids).

    Raises:
        EnvelopeError: `public_key` is not 32 bytes.
    """
    if len(public_key) != PUBLIC_KEY_BYTES:
        raise EnvelopeError(
            f"an Ed25519 public key must have 32 bytes, got {len(public_key)}"
        )
    return _peer_id_of(public_key)


@lru_cache(MAX_KNOWN_KEYS)
def _peer_id_of(public_key: bytes) -> PeerId:
    encoded = base58.b58encode(_IDENTITY_MULTIHASH + _ED25519 + public_key)
    return PeerId(encoded.decode("ascii"))


@lru_cache(MAX_KNOWN_KEYS)
def parse_peer_id(text: str) -> PeerId:
    """Validate `text` as the base58 peer id of an Ed25519 key, or raise `ValueError`."""
    if len(text) > _MAX_PEER_ID_CHARS:
        raise ValueError(f"not a peer id: {text[:80]!r}")
    raw = base58.b58decode(text)
    prefix = _IDENTITY_MULTIHASH + _ED25519
    if not raw.startswith(prefix) or len(raw) != len(prefix) + PUBLIC_KEY_BYTES:
        raise ValueError(f"not the peer id of an Ed25519 key: {text!r}")
    return PeerId(text)


def verify_signature(public_key: bytes, signature: bytes, data: bytes) -> None:
    """Verify an Ed25519 signature; raise `EnvelopeError` if it or the key is invalid."""
    try:
        _key_of(public_key).verify(data, signature)
    except (BadSignatureError, ValueError) as exc:
        raise EnvelopeError("the signature does not match") from exc


@lru_cache(MAX_KNOWN_KEYS)
def _key_of(public_key: bytes) -> VerifyKey:
    return VerifyKey(public_key)


@final
class Identity:
    """A peer's secret key. Its ``repr`` shows the peer id only."""

    def __init__(self, seed: bytes) -> None:
        self._key = SigningKey(seed)
        self._seed = seed
        self.public_key: Final = bytes(self._key.verify_key)
        self.peer_id: Final = peer_id_of(self.public_key)

    @classmethod
    def generate(cls) -> Self:
        """Return a fresh random identity."""
        return cls(bytes(SigningKey.generate()))

    @property
    def seed(self) -> bytes:
        """The 32-byte secret seed, exposed only for the key file and the transport."""
        return self._seed

    def sign(self, data: bytes) -> bytes:
        """Return the 64-byte signature of `data`."""
        return self._key.sign(data).signature

    @override
    def __repr__(self) -> str:
        return f"Identity({self.peer_id})"
