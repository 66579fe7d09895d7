"""Guild key management: one key per epoch, wrapped to each member's X25519 key.

An epoch is the period between two membership changes. The creator generates its key and
wraps it to each member:

1. Generate a single-use ephemeral X25519 key.
2. Derive a 32-byte key-encryption key: HKDF-SHA256(shared secret, no salt, info =
   label, guild, epoch, recipient, ephemeral public key, recipient's public key).
3. Encrypt the epoch key with ChaCha20-Poly1305, an all-zero nonce (the key-encryption
   key is used once), and label, guild, epoch and recipient as associated data.

The exchange is contributory: both sides reject low-order public keys, which would force
an all-zero shared secret (RFC 7748, section 6.1), and both public keys are inputs to
the derivation. A wrapped key is authenticated by the signed message that carries it.

Messages are encrypted under the epoch key with random 96-bit nonces. Counters would be
unsafe: all members share the key, and a member that lost its counter would reuse a
nonce. 50 members at the gossip limit of 200 messages/s send 3.6e7 (2^25) messages in a
one-hour guild, for a collision probability of n^2 / 2^97 = 2^-47. NIST SP 800-38D,
section 8.3, allows 2^32 messages per key with random 96-bit nonces, which is five days
at that rate without a membership change.

Secrets never appear in ``repr`` or exceptions and cannot be pickled or copied.
``clear()`` zeroes the only copy of an epoch key. Member keys exist only in OpenSSL,
which zeroes them when freed. Newly generated keys and shared secrets briefly exist as
immutable ``bytes``, which are freed immediately but cannot be zeroed. Swap and core
dumps are out of scope.
"""

import hmac
import secrets
from typing import ClassVar, Final, NoReturn, final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.asymmetric.x25519 import (
    X25519PrivateKey,
    X25519PublicKey,
)
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF
from typing_extensions import override

from zerostate.errors import GuildKeyError, OldEpochError, UnknownEpochError
from zerostate.ids import GuildId, PeerId
from zerostate.units import NS_PER_S

KEY_BYTES: Final = 32
"""Length of X25519 (RFC 7748) and ChaCha20-Poly1305 (RFC 8439) keys."""

NONCE_BYTES: Final = 12
"""ChaCha20-Poly1305 nonce length (RFC 8439)."""

TAG_BYTES: Final = 16

MAX_EPOCH: Final = 2**63 - 1
"""Largest epoch; fits in a signed 64-bit integer."""

GRACE_S: Final = 5
"""Time for which a retired key still decrypts messages that were in flight at rotation.

It exceeds the gossip propagation time plus one resend.
"""

MAX_RETIRED_KEYS: Final = 64
"""Maximum retired keys in their grace period; beyond it, the oldest is dropped early.

A forming guild rotates its key many times in quick succession.
"""

WRAP_LABEL: Final = b"zerostate/guild/1/wrap"
"""Domain separation label for key wrapping."""

WRAP_VERSION: Final = b"\x01"
"""First byte of a wrapped key."""

WRAPPED_KEY_BYTES: Final = 1 + 8 + KEY_BYTES + KEY_BYTES + TAG_BYTES
"""Length of a wrapped key: version, epoch, ephemeral public key, ciphertext, tag."""

_EPOCH_END: Final = 1 + 8
_PUBLIC_END: Final = _EPOCH_END + KEY_BYTES
_ZERO_NONCE: Final = bytes(NONCE_BYTES)


def bind(label: bytes, *parts: bytes) -> bytes:
    """Encode `label` and `parts` unambiguously, each with a two-byte length prefix."""
    return b"".join(len(part).to_bytes(2) + part for part in (label, *parts))


def epoch_bytes(epoch: int) -> bytes:
    return epoch.to_bytes(8)


class _Secret:
    """Base class for secrets, which cannot be pickled or copied."""

    __slots__ = ()

    @override
    def __reduce__(self) -> NoReturn:
        raise TypeError(f"{type(self).__name__} cannot be pickled or copied")


@final
class MemberKey(_Secret):
    """A member's X25519 key for one guild.

    Each join needs a fresh key: the log accepts a key only once, and a cleared key can
    no longer unwrap epoch keys.
    """

    __slots__ = ("_private", "public")

    def __init__(self, private: X25519PrivateKey) -> None:
        self._private: X25519PrivateKey | None = private
        self.public: Final = private.public_key().public_bytes_raw()

    def shared_with(self, public: bytes) -> bytes:
        """Return the X25519 shared secret with `public`, which is never all zero.

        Raises:
            GuildKeyError: ``public_key``: not 32 bytes, or of low order; ``cleared``.
        """
        if self._private is None:
            raise GuildKeyError("cleared", "member key is no longer available")
        return _exchange(self._private, public)

    def clear(self) -> None:
        """Drop the private key, which OpenSSL then zeroes. Idempotent."""
        self._private = None

    @override
    def __repr__(self) -> str:
        return f"MemberKey(public={self.public.hex()[:16]}…)"


@final
class EpochKey(_Secret):
    """The key that a guild's members share during one epoch.

    Args:
        epoch: 1 to `MAX_EPOCH`.
        secret: `KEY_BYTES` bytes. The key takes ownership, and `clear` zeroes them.

    Raises:
        ValueError: `epoch` is out of range, or `secret` has the wrong length.
    """

    __slots__ = ("_secret", "epoch")
    __hash__: ClassVar[None]  # type: ignore[assignment]  # by value, which is secret

    def __init__(self, epoch: int, secret: bytearray) -> None:
        if not 1 <= epoch <= MAX_EPOCH:
            raise ValueError(f"epoch must be between 1 and {MAX_EPOCH}, got {epoch}")
        if len(secret) != KEY_BYTES:
            raise ValueError(f"key must be {KEY_BYTES} bytes, got {len(secret)}")
        self.epoch: Final = epoch
        self._secret = secret

    def encrypt(self, nonce: bytes, plaintext: bytes, aad: bytes) -> bytes:
        """Return the ciphertext and its tag.

        Raises:
            GuildKeyError: ``cleared``.
        """
        return self._cipher().encrypt(nonce, plaintext, aad)

    def decrypt(self, nonce: bytes, ciphertext: bytes, aad: bytes) -> bytes:
        """Authenticate and decrypt the output of `encrypt`.

        Raises:
            GuildKeyError: ``authentication``: not encrypted with this key, nonce and
                associated data; ``cleared``.
        """
        try:
            return self._cipher().decrypt(nonce, ciphertext, aad)
        except InvalidTag as exc:
            raise GuildKeyError("authentication", "cannot decrypt the message") from exc

    def wrapped(self, cipher: ChaCha20Poly1305, aad: bytes) -> bytes:
        """Encrypt this key with the single-use `cipher`.

        Raises:
            GuildKeyError: ``cleared``.
        """
        self._cipher()
        return cipher.encrypt(_ZERO_NONCE, self._secret, aad)

    def clear(self) -> None:
        """Zero the secret, which makes the key unusable."""
        self._secret[:] = bytes(len(self._secret))
        self._secret = bytearray()

    def _cipher(self) -> ChaCha20Poly1305:
        # OpenSSL's copy of the key lives as long as this object does.
        if not self._secret:
            raise GuildKeyError(
                "cleared", f"key of epoch {self.epoch} is no longer available"
            )
        return ChaCha20Poly1305(self._secret)

    @override
    def __eq__(self, other: object) -> bool:
        if not isinstance(other, EpochKey):
            return NotImplemented
        same = hmac.compare_digest(self._secret, other._secret)
        return same and self.epoch == other.epoch

    @override
    def __repr__(self) -> str:
        return f"EpochKey(epoch={self.epoch})"


def new_member_key() -> MemberKey:
    return MemberKey(X25519PrivateKey.generate())


def new_epoch_key(epoch: int) -> EpochKey:
    """Generate a random key for `epoch`, independent of all earlier keys.

    Raises:
        ValueError: `epoch` is not within 1 to `MAX_EPOCH`.
    """
    return EpochKey(epoch, bytearray(secrets.token_bytes(KEY_BYTES)))


def require_public_key(public: bytes) -> None:
    """Validate an X25519 public key.

    Raises:
        GuildKeyError: ``public_key``: not 32 bytes, or of low order.
    """
    # Any private key works: clamping makes it a multiple of the cofactor, so the result
    # is all zero exactly for low-order points.
    _exchange(X25519PrivateKey.from_private_bytes(bytes(KEY_BYTES)), public)


def wrap_key(
    key: EpochKey, *, guild_id: GuildId, to: PeerId, member_public: bytes
) -> bytes:
    """Encrypt `key` to one member; the result has `WRAPPED_KEY_BYTES` bytes.

    Unwrapping requires the private key of `member_public` and the same recipient, guild
    and epoch.

    Raises:
        GuildKeyError: ``public_key``: not 32 bytes, or of low order; ``cleared``.
    """
    ephemeral = new_member_key()
    context = _wrap_context(guild_id, key.epoch, to)
    cipher = _wrap_cipher(
        ephemeral.shared_with(member_public), context, ephemeral.public, member_public
    )
    header = WRAP_VERSION + epoch_bytes(key.epoch) + ephemeral.public
    return header + key.wrapped(cipher, context)


def unwrap_key(
    data: bytes, *, guild_id: GuildId, me: PeerId, member_key: MemberKey
) -> EpochKey:
    """Decrypt an epoch key that `wrap_key` wrapped for this peer.

    Raises:
        GuildKeyError: ``malformed``: not a wrapped key; ``public_key``: low-order
            ephemeral key; ``authentication``: wrapped for another guild, epoch, peer or
            key, or tampered with; ``cleared``: `member_key` was cleared.
    """
    if len(data) != WRAPPED_KEY_BYTES or data[:1] != WRAP_VERSION:
        raise GuildKeyError("malformed", "malformed wrapped key or unsupported version")
    epoch = int.from_bytes(data[1:_EPOCH_END])
    if not 1 <= epoch <= MAX_EPOCH:
        raise GuildKeyError("malformed", f"epoch {epoch} is out of range")
    ephemeral_public = data[_EPOCH_END:_PUBLIC_END]
    context = _wrap_context(guild_id, epoch, me)
    cipher = _wrap_cipher(
        member_key.shared_with(ephemeral_public),
        context,
        ephemeral_public,
        member_key.public,
    )
    secret = bytearray(KEY_BYTES)
    try:
        cipher.decrypt_into(_ZERO_NONCE, data[_PUBLIC_END:], context, secret)
    except InvalidTag as exc:
        raise GuildKeyError(
            "authentication", "cannot unwrap the key: authentication failed"
        ) from exc
    return EpochKey(epoch, secret)


@final
class KeyRing(_Secret):
    """The current and recently retired epoch keys of one guild.

    The ring owns its keys and clears those that it drops. Times are monotonic nanoseconds.
    """

    def __init__(self) -> None:
        self._current: EpochKey | None = None
        self._retired: dict[int, tuple[EpochKey, int]] = {}

    @property
    def current(self) -> EpochKey:
        """The newest key, with which messages are sealed.

        Raises:
            GuildKeyError: ``cleared``: the ring is empty.
        """
        if self._current is None:
            raise GuildKeyError("cleared", "no key is available for the guild")
        return self._current

    def add(self, key: EpochKey, *, now_ns: int) -> None:
        """Make `key` the current key and retire the previous one.

        Adding the current key again is a no-op, except that a copy is cleared.

        Raises:
            OldEpochError: The ring has a newer key; `key` was not added.
            GuildKeyError: ``conflict``: the ring has a different key for the same
                epoch; `key` was not added.
        """
        self.clear_expired_keys(now_ns=now_ns)
        current = self._current
        if current is not None and key.epoch == current.epoch:
            if key != current:
                raise GuildKeyError(
                    "conflict", f"conflicting keys for epoch {key.epoch}"
                )
            if key is not current:
                key.clear()
            return
        if current is not None and key.epoch < current.epoch:
            raise OldEpochError(key.epoch)
        if current is not None:
            self._retired[current.epoch] = (current, now_ns + GRACE_S * NS_PER_S)
        if len(self._retired) > MAX_RETIRED_KEYS:
            self._forget(min(self._retired))
        self._current = key

    def find(self, epoch: int, *, now_ns: int) -> EpochKey:
        """Return the key for `epoch` if it is current or within its grace period.

        Raises:
            OldEpochError: The key was retired more than `GRACE_S` ago, or before this
                peer joined.
            UnknownEpochError: `epoch` is newer than the current key.
        """
        self.clear_expired_keys(now_ns=now_ns)
        if self._current is None or epoch > self._current.epoch:
            raise UnknownEpochError(epoch)
        if epoch == self._current.epoch:
            return self._current
        if epoch not in self._retired:
            raise OldEpochError(epoch)
        return self._retired[epoch][0]

    def clear_expired_keys(self, *, now_ns: int) -> None:
        """Clear the keys whose grace period has expired. Also called by `add` and `find`."""
        expired = [
            e for e, (_, until_ns) in self._retired.items() if until_ns <= now_ns
        ]
        for epoch in expired:
            self._forget(epoch)

    def clear(self) -> None:
        """Clear all keys. The ring can be reused afterwards."""
        for epoch in list(self._retired):
            self._forget(epoch)
        if self._current is not None:
            self._current.clear()
        self._current = None

    def _forget(self, epoch: int) -> None:
        key, _ = self._retired.pop(epoch)
        key.clear()

    @override
    def __repr__(self) -> str:
        epoch = None if self._current is None else self._current.epoch
        return f"KeyRing(epoch={epoch}, retired={sorted(self._retired)})"


def _exchange(private: X25519PrivateKey, public: bytes) -> bytes:
    try:
        return private.exchange(X25519PublicKey.from_public_bytes(public))
    except ValueError as exc:
        raise GuildKeyError(
            "public_key", "invalid X25519 public key: wrong length or low-order point"
        ) from exc


def _wrap_context(guild_id: GuildId, epoch: int, to: PeerId) -> bytes:
    parts = (guild_id.encode(), epoch_bytes(epoch), to.encode())
    return bind(WRAP_LABEL, *parts)


def _wrap_cipher(
    shared: bytes, context: bytes, ephemeral_public: bytes, member_public: bytes
) -> ChaCha20Poly1305:
    info = context + ephemeral_public + member_public
    derived = bytearray(KEY_BYTES)
    HKDF(SHA256(), KEY_BYTES, None, info).derive_into(shared, derived)
    cipher = ChaCha20Poly1305(derived)
    derived[:] = bytes(KEY_BYTES)
    return cipher
