"""The encrypted format of a key, Web3 Secret Storage version 3, and its passphrase.

geth, MetaMask and eth-account read and write it, so the key can be used without
ZeroState. We do not use ``eth_keyfile``: importing it takes a second of processor time,
and it lets a file request any amount of memory. The tests compare our results with it.
"""

import hashlib
import hmac
import json
import os
import re
import secrets
import uuid
from collections.abc import Mapping
from pathlib import Path
from typing import Final, Self, final

from Crypto.Protocol.KDF import scrypt
from cryptography.hazmat.primitives.ciphers import Cipher
from cryptography.hazmat.primitives.ciphers.algorithms import AES
from cryptography.hazmat.primitives.ciphers.modes import CTR
from typing_extensions import override

from zerostate._base.files import read_private
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import (
    SECRET_BYTES,
    EthAddress,
    EthKey,
    keccak256,
)

MAX_KEYSTORE_BYTES: Final = 16 << 10
"""Largest keystore that is read; usually they have about 500 bytes."""

SCRYPT_N: Final = 1 << 17
"""The cost of each guess: 128 MiB and some tenths of a second (OWASP's recommendation
of 2023 for scrypt)."""

MAX_SCRYPT_BYTES: Final = 1 << 29
"""Most memory that a keystore may make us use; geth's default takes 256 MiB."""

MAX_SCRYPT_WORK_BYTES: Final = 1 << 30
"""Most memory, times scrypt's p, that a keystore may make us process: some seconds."""

MAX_PBKDF2_ROUNDS: Final = 10_000_000
"""Most rounds that a keystore may make us compute: some seconds. Other programs write
1,000,000."""

_SCRYPT_R: Final = 8
_DERIVED_BYTES: Final = 32
_SALT_BYTES: Final = 32
_IV_BYTES: Final = 16
_MAC_BYTES: Final = 32
_MAX_SALT_BYTES: Final = 256
_ADDRESS: Final = re.compile("(?:0x)?([0-9a-f]{40})")

PASSPHRASE_VARIABLE: Final = "ZEROSTATE_PAYMENT_PASSPHRASE"  # noqa: S105  # its name
"""Environment variable with the passphrase, if no file is configured."""

MAX_PASSPHRASE_BYTES: Final = 1024
"""Longest passphrase."""

MIN_NEW_CHARS: Final = 8
"""Shortest passphrase for encryption (NIST SP 800-63B). Anyone who has the file can try
any number of passphrases."""


@final
class Passphrase:
    """A passphrase. Its ``repr`` does not show it."""

    def __init__(self, secret: bytes, source: str) -> None:
        """Store `secret`, which came from `source`.

        Raises:
            ConfigError: It is empty, too long, or contains a line break.
        """
        if not secret:
            raise ConfigError(f"{source}: contains no passphrase")
        if len(secret) > MAX_PASSPHRASE_BYTES:
            raise ConfigError(f"{source}: longer than {MAX_PASSPHRASE_BYTES} bytes")
        if b"\n" in secret or b"\0" in secret:
            raise ConfigError(f"{source}: a passphrase is one line of text")
        self.secret: Final = secret
        self.source: Final = source
        """Its origin, for messages."""

    @classmethod
    def find(
        cls, file: Path | None, environ: Mapping[str, str] = os.environ
    ) -> Self | None:
        """Return the passphrase in `file`, or else in the environment, if any.

        A line break at the end of the file is ignored.

        Raises:
            ConfigError: The file is missing, other users have access to it, it cannot
                be read, or it contains no passphrase.
        """
        if file is None:
            text = environ.get(PASSPHRASE_VARIABLE)
            return cls(os.fsencode(text), PASSPHRASE_VARIABLE) if text else None
        limit = MAX_PASSPHRASE_BYTES + len(b"\r\n")
        try:
            content = read_private(file, max_bytes=limit, holds="the passphrase")
        except FileNotFoundError as exc:
            raise ConfigError(f"{file}: there is no such passphrase file") from exc
        return cls(content.removesuffix(b"\n").removesuffix(b"\r"), str(file))

    def check_strength(self) -> None:
        """Check that the passphrase is good enough for encryption.

        Raises:
            ConfigError: It is too short.
        """
        if len(self.secret.decode("utf-8", "replace")) < MIN_NEW_CHARS:
            raise ConfigError(
                f"{self.source}: a passphrase of fewer than {MIN_NEW_CHARS} characters "
                "is easy to guess; use a longer one"
            )

    @override
    def __repr__(self) -> str:
        return f"Passphrase(from {self.source})"


def seal_key(key: EthKey, passphrase: Passphrase, *, scrypt_n: int = SCRYPT_N) -> bytes:
    """Encrypt `key` with `passphrase`; return the keystore.

    This takes some tenths of a second without blocking other threads.

    Args:
        key: The key.
        passphrase: The passphrase.
        scrypt_n: Scrypt's cost, a power of two. Tests use less than the default.

    Raises:
        ConfigError: The passphrase is too short.
    """
    passphrase.check_strength()
    salt, iv = secrets.token_bytes(_SALT_BYTES), secrets.token_bytes(_IV_BYTES)
    derived = _scrypt(passphrase, salt=salt, n=scrypt_n, r=_SCRYPT_R, p=1)
    sealed = _aes_ctr(derived, iv, key.secret)
    document = {
        "version": 3,
        "id": str(uuid.uuid4()),
        "address": key.address.removeprefix("0x"),
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {"iv": iv.hex()},
            "ciphertext": sealed.hex(),
            "kdf": "scrypt",
            "kdfparams": {
                "n": scrypt_n,
                "r": _SCRYPT_R,
                "p": 1,
                "dklen": _DERIVED_BYTES,
                "salt": salt.hex(),
            },
            "mac": _mac(derived, sealed).hex(),
        },
    }
    return json.dumps(document, indent=2).encode() + b"\n"


def open_key(content: bytes, passphrase: Passphrase, *, name: str) -> EthKey:
    """Decrypt the key in a keystore.

    This takes some tenths of a second, and some seconds at most for any keystore.

    Args:
        content: The keystore's bytes.
        passphrase: The passphrase that it was encrypted with.
        name: The name of the keystore in messages.

    Raises:
        ConfigError: The passphrase is wrong, or the keystore cannot be used.
    """
    document = _parsed(content, name)
    crypto = _part(document, "crypto", name)
    sealed = _bytes(crypto, "ciphertext", name, SECRET_BYTES)
    derived = _derived(crypto, passphrase, name)
    if not hmac.compare_digest(
        _mac(derived, sealed), _bytes(crypto, "mac", name, _MAC_BYTES)
    ):
        raise ConfigError(f"{name}: the passphrase of {passphrase.source} is wrong")
    if crypto.get("cipher") != "aes-128-ctr":
        raise ConfigError(f"{name}: its cipher is not aes-128-ctr")
    iv = _bytes(_part(crypto, "cipherparams", name), "iv", name, _IV_BYTES)
    try:
        key = EthKey(_aes_ctr(derived, iv, sealed))
    except ValueError as exc:
        raise ConfigError(f"{name}: its content is not a secp256k1 key") from exc
    if "address" in document and claimed_address(content, name=name) != key.address:
        raise ConfigError(f"{name}: holds the key of {key.address}, but names another")
    return key


def claimed_address(content: bytes, *, name: str) -> EthAddress:
    """Return the address that a keystore names, unverified.

    Raises:
        ConfigError: It is not a keystore, or names no address.
    """
    address = _parsed(content, name).get("address")
    match = _ADDRESS.fullmatch(address.lower()) if isinstance(address, str) else None
    if match is None:
        raise ConfigError(f"{name}: does not name its address")
    return EthAddress(f"0x{match[1]}")


def _parsed(content: bytes, name: str) -> Mapping[str, object]:
    if len(content) > MAX_KEYSTORE_BYTES:
        raise ConfigError(f"{name}: longer than {MAX_KEYSTORE_BYTES} bytes")
    try:
        document = json.loads(content)
    except (ValueError, RecursionError) as exc:
        raise ConfigError(f"{name}: not a keystore (not JSON)") from exc
    if not isinstance(document, dict):
        raise ConfigError(f"{name}: not a keystore (not a JSON object)")
    # Some programs capitalise the names.
    document = {str(key).lower(): value for key, value in document.items()}
    if document.get("version") != 3:  # noqa: PLR2004  # the format's own number
        raise ConfigError(f"{name}: not a keystore of version 3")
    return document


def _derived(crypto: Mapping[str, object], passphrase: Passphrase, name: str) -> bytes:
    params = _part(crypto, "kdfparams", name)
    salt = _bytes(params, "salt", name)
    if not 0 < len(salt) <= _MAX_SALT_BYTES:
        raise ConfigError(f"{name}: salt: not 1 to {_MAX_SALT_BYTES} bytes")
    if params.get("dklen") != _DERIVED_BYTES:
        raise ConfigError(f"{name}: dklen: not {_DERIVED_BYTES}")
    match crypto.get("kdf"):
        case "scrypt":
            n, r, p = (
                _count(params, field, name, MAX_SCRYPT_BYTES)
                for field in ("n", "r", "p")
            )
            used_bytes = 128 * n * r
            if used_bytes > MAX_SCRYPT_BYTES or used_bytes * p > MAX_SCRYPT_WORK_BYTES:
                raise ConfigError(
                    f"{name}: n, r, p: take more than {MAX_SCRYPT_BYTES} bytes of "
                    f"memory, or {MAX_SCRYPT_WORK_BYTES} in p passes"
                )
            try:
                return _scrypt(passphrase, salt=salt, n=n, r=r, p=p)
            except ValueError as exc:
                raise ConfigError(f"{name}: n, r, p: not scrypt's ({exc})") from exc
        case "pbkdf2" if params.get("prf") == "hmac-sha256":
            rounds = _count(params, "c", name, MAX_PBKDF2_ROUNDS)
            return hashlib.pbkdf2_hmac(
                "sha256", passphrase.secret, salt, rounds, _DERIVED_BYTES
            )
    raise ConfigError(f"{name}: kdf: neither scrypt nor pbkdf2 with hmac-sha256")


def _scrypt(passphrase: Passphrase, *, salt: bytes, n: int, r: int, p: int) -> bytes:
    # Not OpenSSL's scrypt, which refuses r = 1 with n = 2**18. web3.py has long used
    # that.
    derived = scrypt(
        passphrase.secret,  # type: ignore[arg-type]  # bytes are taken as they are
        salt,  # type: ignore[arg-type]  # see above
        key_len=_DERIVED_BYTES,
        N=n,
        r=r,
        p=p,
    )
    if not isinstance(derived, bytes):
        raise TypeError("several keys; one was asked for")
    return derived


def _aes_ctr(derived: bytes, iv: bytes, content: bytes) -> bytes:
    """Encrypt or decrypt: in this mode, both are the same."""
    worker = Cipher(AES(derived[:16]), CTR(iv)).encryptor()
    return worker.update(content) + worker.finalize()


def _mac(derived: bytes, sealed: bytes) -> bytes:
    return keccak256(derived[16:32] + sealed)


def _part(holder: Mapping[str, object], field: str, name: str) -> dict[str, object]:
    value = holder.get(field)
    if not isinstance(value, dict):
        raise ConfigError(f"{name}: not a keystore (no {field})")
    return {str(key).lower(): part for key, part in value.items()}


def _bytes(
    holder: Mapping[str, object], field: str, name: str, length: int | None = None
) -> bytes:
    value = holder.get(field)
    try:
        content = (
            bytes.fromhex(value.removeprefix("0x")) if isinstance(value, str) else b""
        )
    except ValueError:
        content = b""
    if not content or length not in {None, len(content)}:
        raise ConfigError(f"{name}: {field}: not {length or 'some'} bytes in hex")
    return content


def _count(holder: Mapping[str, object], field: str, name: str, maximum: int) -> int:
    value = holder.get(field)
    if isinstance(value, bool) or not isinstance(value, int):
        raise ConfigError(f"{name}: {field}: not a number")
    if not 1 <= value <= maximum:
        raise ConfigError(f"{name}: {field}: {value} is not within 1 to {maximum}")
    return value
