"""Encrypted keystores (Web3 Secret Storage version 3) and passphrases.

The format is compatible with geth, MetaMask and eth-account. ``eth_keyfile`` is not
used because it takes a second of CPU time to import and lets a file demand unbounded
memory; the tests compare our results with it.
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
"""Maximum keystore size; a typical one is about 500 bytes."""

SCRYPT_N: Final = 1 << 17
"""scrypt cost recommended by OWASP in 2023: 128 MiB and a few hundred ms per guess."""

MAX_SCRYPT_BYTES: Final = 1 << 29
"""Maximum scrypt memory that a keystore may require; geth's default is 256 MiB."""

MAX_SCRYPT_WORK_BYTES: Final = 1 << 30
"""Maximum of scrypt memory times p: a few seconds of work."""

MAX_PBKDF2_ROUNDS: Final = 10_000_000
"""Maximum PBKDF2 rounds: a few seconds of work. Other programs use 1,000,000."""

_SCRYPT_R: Final = 8
_DERIVED_BYTES: Final = 32
_SALT_BYTES: Final = 32
_IV_BYTES: Final = 16
_MAC_BYTES: Final = 32
_MAX_SALT_BYTES: Final = 256
_ADDRESS: Final = re.compile("(?:0x)?([0-9a-f]{40})")

PASSPHRASE_VARIABLE: Final = "ZEROSTATE_PAYMENT_PASSPHRASE"  # noqa: S105  # its name

MAX_PASSPHRASE_BYTES: Final = 1024

MIN_PASSPHRASE_CHARS: Final = 8
"""Minimum length of a new passphrase (NIST SP 800-63B); keystores allow offline guessing."""


@final
class Passphrase:
    """A passphrase whose ``repr`` hides the secret."""

    def __init__(self, secret: bytes, source: str) -> None:
        """Validate and wrap `secret`.

        Raises:
            ConfigError: It is empty, too long, or contains a line break.
        """
        if not secret:
            raise ConfigError(f"{source}: contains no passphrase")
        if len(secret) > MAX_PASSPHRASE_BYTES:
            raise ConfigError(f"{source}: longer than {MAX_PASSPHRASE_BYTES} bytes")
        if b"\n" in secret or b"\0" in secret:
            raise ConfigError(f"{source}: passphrase must be a single line of text")
        self.secret: Final = secret
        self.source: Final = source
        """The file or environment variable that supplied the passphrase, for error messages."""

    @classmethod
    def find(
        cls, file: Path | None, environ: Mapping[str, str] = os.environ
    ) -> Self | None:
        """Read the passphrase from `file`, or from the environment if `file` is None.

        A line break at the end of the file is ignored.

        Raises:
            ConfigError: The file is missing, unreadable, empty or accessible to other
                users.
        """
        if file is None:
            text = environ.get(PASSPHRASE_VARIABLE)
            return cls(os.fsencode(text), PASSPHRASE_VARIABLE) if text else None
        limit = MAX_PASSPHRASE_BYTES + len(b"\r\n")
        try:
            content = read_private(file, max_bytes=limit, holds="the passphrase")
        except FileNotFoundError as exc:
            raise ConfigError(f"{file}: no such passphrase file") from exc
        return cls(content.removesuffix(b"\n").removesuffix(b"\r"), str(file))

    def check_strength(self) -> None:
        """Raise `ConfigError` if the passphrase is too short for a new keystore."""
        if len(self.secret.decode("utf-8", "replace")) < MIN_PASSPHRASE_CHARS:
            raise ConfigError(
                f"{self.source}: passphrase must have at least {MIN_PASSPHRASE_CHARS} characters"
            )

    @override
    def __repr__(self) -> str:
        return f"Passphrase(from {self.source})"


def seal_key(key: EthKey, passphrase: Passphrase, *, scrypt_n: int = SCRYPT_N) -> bytes:
    """Encrypt `key` with `passphrase` and return the keystore.

    Takes a few hundred milliseconds and does not block other threads. `scrypt_n` must
    be a power of two; tests use a lower cost.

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
    """Decrypt a keystore; `name` labels the error messages.

    Typically takes a few hundred milliseconds, and at most a few seconds.

    Raises:
        ConfigError: The passphrase is wrong, or the keystore is invalid.
    """
    document = _parse(content, name)
    crypto = _object(document, "crypto", name)
    sealed = _bytes(crypto, "ciphertext", name, SECRET_BYTES)
    derived = _derive_key(crypto, passphrase, name)
    if not hmac.compare_digest(
        _mac(derived, sealed), _bytes(crypto, "mac", name, _MAC_BYTES)
    ):
        raise ConfigError(f"{name}: wrong passphrase (from {passphrase.source})")
    if crypto.get("cipher") != "aes-128-ctr":
        raise ConfigError(f"{name}: unsupported cipher; expected aes-128-ctr")
    iv = _bytes(_object(crypto, "cipherparams", name), "iv", name, _IV_BYTES)
    try:
        key = EthKey(_aes_ctr(derived, iv, sealed))
    except ValueError as exc:
        raise ConfigError(f"{name}: decrypted content is not a secp256k1 key") from exc
    if "address" in document and claimed_address(content, name=name) != key.address:
        raise ConfigError(
            f"{name}: holds the key of {key.address}, but its address field differs"
        )
    return key


def claimed_address(content: bytes, *, name: str) -> EthAddress:
    """Return a keystore's address field, without verifying it.

    Raises:
        ConfigError: The keystore is invalid or has no address.
    """
    address = _parse(content, name).get("address")
    match = _ADDRESS.fullmatch(address.lower()) if isinstance(address, str) else None
    if match is None:
        raise ConfigError(f"{name}: address field is missing or invalid")
    return EthAddress(f"0x{match[1]}")


def _parse(content: bytes, name: str) -> Mapping[str, object]:
    if len(content) > MAX_KEYSTORE_BYTES:
        raise ConfigError(f"{name}: longer than {MAX_KEYSTORE_BYTES} bytes")
    try:
        document = json.loads(content)
    except (ValueError, RecursionError) as exc:
        raise ConfigError(f"{name}: not a keystore (not JSON)") from exc
    if not isinstance(document, dict):
        raise ConfigError(f"{name}: not a keystore (not a JSON object)")
    # Some programs capitalise the field names.
    document = {str(key).lower(): value for key, value in document.items()}
    if document.get("version") != 3:  # noqa: PLR2004  # the format's own number
        raise ConfigError(f"{name}: not a version 3 keystore")
    return document


def _derive_key(
    crypto: Mapping[str, object], passphrase: Passphrase, name: str
) -> bytes:
    params = _object(crypto, "kdfparams", name)
    salt = _bytes(params, "salt", name)
    if not 0 < len(salt) <= _MAX_SALT_BYTES:
        raise ConfigError(f"{name}: salt: must be 1 to {_MAX_SALT_BYTES} bytes")
    if params.get("dklen") != _DERIVED_BYTES:
        raise ConfigError(f"{name}: dklen: must be {_DERIVED_BYTES}")
    match crypto.get("kdf"):
        case "scrypt":
            n, r, p = (
                _count(params, field, name, MAX_SCRYPT_BYTES)
                for field in ("n", "r", "p")
            )
            used_bytes = 128 * n * r
            if used_bytes > MAX_SCRYPT_BYTES or used_bytes * p > MAX_SCRYPT_WORK_BYTES:
                raise ConfigError(
                    f"{name}: n, r, p: exceed the limit of {MAX_SCRYPT_BYTES} bytes of "
                    f"memory, or {MAX_SCRYPT_WORK_BYTES} bytes over p passes"
                )
            try:
                return _scrypt(passphrase, salt=salt, n=n, r=r, p=p)
            except ValueError as exc:
                raise ConfigError(
                    f"{name}: n, r, p: invalid scrypt parameters ({exc})"
                ) from exc
        case "pbkdf2" if params.get("prf") == "hmac-sha256":
            rounds = _count(params, "c", name, MAX_PBKDF2_ROUNDS)
            return hashlib.pbkdf2_hmac(
                "sha256", passphrase.secret, salt, rounds, _DERIVED_BYTES
            )
    raise ConfigError(f"{name}: kdf: must be scrypt or pbkdf2 with hmac-sha256")


def _scrypt(passphrase: Passphrase, *, salt: bytes, n: int, r: int, p: int) -> bytes:
    # OpenSSL's scrypt rejects r = 1 with n = 2**18, which web3.py has long used.
    derived = scrypt(
        passphrase.secret,  # type: ignore[arg-type]  # bytes are taken as they are
        salt,  # type: ignore[arg-type]  # see above
        key_len=_DERIVED_BYTES,
        N=n,
        r=r,
        p=p,
    )
    if not isinstance(derived, bytes):
        raise TypeError("scrypt returned multiple keys, expected one")
    return derived


def _aes_ctr(derived: bytes, iv: bytes, content: bytes) -> bytes:
    """Encrypt or decrypt; CTR mode is symmetric."""
    encryptor = Cipher(AES(derived[:16]), CTR(iv)).encryptor()
    return encryptor.update(content) + encryptor.finalize()


def _mac(derived: bytes, sealed: bytes) -> bytes:
    return keccak256(derived[16:32] + sealed)


def _object(parent: Mapping[str, object], field: str, name: str) -> dict[str, object]:
    value = parent.get(field)
    if not isinstance(value, dict):
        raise ConfigError(f"{name}: not a keystore (no {field})")
    return {str(key).lower(): part for key, part in value.items()}


def _bytes(
    parent: Mapping[str, object], field: str, name: str, length: int | None = None
) -> bytes:
    value = parent.get(field)
    try:
        content = (
            bytes.fromhex(value.removeprefix("0x")) if isinstance(value, str) else b""
        )
    except ValueError:
        content = b""
    if not content or length not in {None, len(content)}:
        raise ConfigError(
            f"{name}: {field}: must be {length or 'one or more'} hex-encoded bytes"
        )
    return content


def _count(parent: Mapping[str, object], field: str, name: str, maximum: int) -> int:
    value = parent.get(field)
    if isinstance(value, bool) or not isinstance(value, int):
        raise ConfigError(f"{name}: {field}: must be an integer")
    if not 1 <= value <= maximum:
        raise ConfigError(
            f"{name}: {field}: must be between 1 and {maximum}, got {value}"
        )
    return value
