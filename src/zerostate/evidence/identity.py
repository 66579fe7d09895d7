"""Ed25519 identities and their libp2p peer ids.

Uses libsodium, a dependency of py-libp2p, which verifies twice as fast as OpenSSL.
Every message between peers waits for two verifications. Large data goes to OpenSSL if it is
installed, which hashes faster and makes no copies. The results are identical.
"""

from contextlib import suppress
from functools import lru_cache
from typing import Final, Self, final

import base58
from nacl.bindings import crypto_core_ed25519_is_valid_point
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

_LARGE_DATA_BYTES: Final = 64 << 10
"""Size from which hashing dominates the time of a signature."""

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
    if len(data) >= _LARGE_DATA_BYTES and _openssl_accepts(public_key, signature, data):
        return
    try:
        _key_of(public_key).verify(data, signature)
    except (BadSignatureError, ValueError) as exc:
        raise EnvelopeError("the signature does not match") from exc


def _openssl_accepts(public_key: bytes, signature: bytes, data: bytes) -> bool:
    try:
        from zerostate.evidence import _openssl  # noqa: PLC0415  # optional
    except ImportError:
        return False
    # Unlike libsodium, OpenSSL accepts points of small order, which need no secret key.
    return all(
        len(point) == PUBLIC_KEY_BYTES and crypto_core_ed25519_is_valid_point(point)
        for point in (public_key, signature[:PUBLIC_KEY_BYTES])
    ) and _openssl.is_valid(public_key, signature, data)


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
        if len(data) >= _LARGE_DATA_BYTES:
            with suppress(ImportError):
                from zerostate.evidence import _openssl  # noqa: PLC0415  # optional

                return _openssl.sign(self._seed, data)
        return self._key.sign(data).signature

    @override
    def __repr__(self) -> str:
        return f"Identity({self.peer_id})"
