"""Payment key files: creation, loading, encryption, backup and restore."""

import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.files import (
    create_private,
    read_private_nofollow,
    read_public,
    remove_durably,
)
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import SECRET_BYTES, EthAddress, EthKey
from zerostate.payment.config import KEY_FILE, KEYSTORE_FILE
from zerostate.payment.keys.keystore import (
    MAX_KEYSTORE_BYTES,
    PASSPHRASE_VARIABLE,
    Passphrase,
    claimed_address,
    open_key,
    seal_key,
)

_SECRET_HEX: Final = re.compile(rb"[0-9a-f]{%d}\n?" % (2 * SECRET_BYTES))
_MAX_FILE_BYTES: Final = 2 * SECRET_BYTES + 1
_HOLDS: Final = "the payment key"


@dataclass(frozen=True, slots=True)
class KeyInfo:
    """Key metadata that is readable without the passphrase."""

    address: EthAddress
    path: Path
    is_encrypted: bool
    """Whether the key is encrypted, in which case `address` is unverified."""


def key_of(data_dir: Path, passphrase: Passphrase | None) -> EthKey:
    """Load a peer's key, generating one if none exists.

    With a passphrase, the key is stored encrypted, and an unencrypted key is rejected
    because the operator expects it to be protected. Decryption takes a few hundred
    milliseconds.

    Raises:
        ConfigError: The file is accessible to other users, is a symlink, is invalid, or
            cannot be read or written; the passphrase is wrong; or both an encrypted and
            an unencrypted key exist. Nothing was changed.
    """
    plain, sealed = data_dir / KEY_FILE, data_dir / KEYSTORE_FILE
    if not _exists(sealed):
        if passphrase is None:
            return load_or_create_key(plain)
        if _exists(plain):
            raise ConfigError(
                f"{plain}: a passphrase is set ({passphrase.source}), but the key is "
                "not encrypted; run: zerostate key encrypt"
            )
        _create_if_missing(sealed, seal_key(EthKey.generate(), passphrase))
    elif _exists(plain):
        raise ConfigError(
            f"{data_dir}: has both {KEY_FILE} and {KEYSTORE_FILE}; if both hold the "
            "same key, run: zerostate key encrypt"
        )
    return load_sealed(sealed, passphrase)


def load_or_create_key(path: Path) -> EthKey:
    """Load the unencrypted key at `path`, generating one if the file is missing.

    The key is independent of the peer's identity, so the two can be stored, backed up
    and replaced separately. The file contains 64 hex digits.

    Raises:
        ConfigError: The file is accessible to other users, is a symlink, is invalid, or
            cannot be read or written. It is left unchanged.
    """
    with suppress(FileNotFoundError):
        return load_plain(path)
    _create_if_missing(path, plain_file(EthKey.generate()))
    return load_plain(path)


def load_plain(path: Path) -> EthKey:
    """Load an unencrypted key file.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: As `load_or_create_key`.
    """
    content = read_private_nofollow(path, max_bytes=_MAX_FILE_BYTES, holds=_HOLDS)
    if _SECRET_HEX.fullmatch(content) is None:
        raise ConfigError(f"{path}: does not contain a key (64 lower-case hex digits)")
    try:
        return EthKey(bytes.fromhex(content.decode("ascii").strip()))
    except ValueError as exc:
        raise ConfigError(f"{path}: not a secp256k1 key: {exc}") from exc


def load_sealed(path: Path, passphrase: Passphrase | None) -> EthKey:
    """Load and decrypt a keystore file.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: As `key_of`.
    """
    content = read_private_nofollow(path, max_bytes=MAX_KEYSTORE_BYTES, holds=_HOLDS)
    if passphrase is None:
        raise ConfigError(
            f"{path}: key is encrypted; set payment_passphrase_file or "
            f"{PASSPHRASE_VARIABLE}"
        )
    return open_key(content, passphrase, name=str(path))


def plain_file(key: EthKey) -> bytes:
    return key.secret.hex().encode() + b"\n"


def read_key_info(data_dir: Path) -> KeyInfo:
    """Read the metadata of a peer's key without decrypting it.

    Raises:
        ConfigError: The key is missing or invalid; see `key_of`.
    """
    sealed, plain = data_dir / KEYSTORE_FILE, data_dir / KEY_FILE
    with suppress(FileNotFoundError):
        content = read_private_nofollow(
            sealed, max_bytes=MAX_KEYSTORE_BYTES, holds=_HOLDS
        )
        address = claimed_address(content, name=str(sealed))
        return KeyInfo(address, sealed, is_encrypted=True)
    with suppress(FileNotFoundError):
        return KeyInfo(load_plain(plain).address, plain, is_encrypted=False)
    raise ConfigError(
        f"{data_dir}: has neither {KEY_FILE} nor {KEYSTORE_FILE}; a node creates its key "
        "when it first starts"
    )


def encrypt_key(data_dir: Path, passphrase: Passphrase) -> KeyInfo:
    """Replace a peer's plain key with an encrypted one.

    The unencrypted file is deleted only after the keystore has been written and
    successfully decrypted. Safe to retry after a crash. No node may be running in the
    directory.

    Raises:
        ConfigError: There is no unencrypted key, a keystore with a different key
            exists, the passphrase is too short or wrong, or the write failed. The
            unencrypted key is preserved.
    """
    plain, sealed = data_dir / KEY_FILE, data_dir / KEYSTORE_FILE
    try:
        key = load_plain(plain)
    except FileNotFoundError as exc:
        info = read_key_info(data_dir)
        raise ConfigError(f"{info.path}: key is already encrypted") from exc
    try:
        if not _exists(sealed):
            create_private(sealed, seal_key(key, passphrase))
        opened = load_sealed(sealed, passphrase)
        if opened.address != key.address:
            raise ConfigError(
                f"{data_dir}: {KEYSTORE_FILE} holds the key of {opened.address}, but "
                f"{KEY_FILE} holds the key of {key.address}; move the unwanted file "
                "to a safe location"
            )
        remove_durably(plain)
    except OSError as exc:
        raise ConfigError(f"{data_dir}: cannot be written: {exc.strerror}") from exc
    return KeyInfo(key.address, sealed, is_encrypted=True)


def back_up_key(data_dir: Path, target: Path, passphrase: Passphrase) -> KeyInfo:
    """Write an encrypted backup of a peer's key to `target`, and return its metadata.

    Raises:
        ConfigError: The key is missing, the passphrase is wrong or too short, or
            `target` exists or cannot be written.
    """
    info = read_key_info(data_dir)
    if info.is_encrypted:
        key = load_sealed(info.path, passphrase)
        # Copy the keystore verbatim; it was just decrypted successfully.
        content = read_public(info.path, max_bytes=MAX_KEYSTORE_BYTES)
    else:
        key = load_plain(info.path)
        content = seal_key(key, passphrase)
    _create(target, content)
    return KeyInfo(key.address, target, is_encrypted=True)


def restore_key(source: Path, data_dir: Path, passphrase: Passphrase) -> KeyInfo:
    """Restore a peer's key from a keystore, after verifying `passphrase`.

    The key stays encrypted with that passphrase. Does nothing if the peer already has
    the same key, so an interrupted restore can be retried. No node may be running in
    the directory.

    Raises:
        ConfigError: `source` is missing or cannot be decrypted, the peer has a
            different key, or the write failed. Nothing was changed.
    """
    try:
        content = read_public(source, max_bytes=MAX_KEYSTORE_BYTES)
    except FileNotFoundError as exc:
        raise ConfigError(f"{source}: no such file") from exc
    key = open_key(content, passphrase, name=str(source))
    target = data_dir / KEYSTORE_FILE
    for name in (KEYSTORE_FILE, KEY_FILE):
        path = data_dir / name
        if not _exists(path):
            continue
        info = read_key_info(data_dir)
        if info.address == key.address:
            return info
        raise ConfigError(
            f"{path}: this peer already has a key ({info.address}), and overwriting it "
            "would lose its funds; move it to a safe location or use another directory"
        )
    _create(target, content)
    return KeyInfo(key.address, target, is_encrypted=True)


def _exists(path: Path) -> bool:
    # A dangling link counts too.
    return path.is_symlink() or path.exists()


def _create_if_missing(path: Path, content: bytes) -> None:
    try:
        # If another process wins the race, use its key.
        with suppress(FileExistsError):
            create_private(path, content)
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be written: {exc.strerror}") from exc


def _create(path: Path, content: bytes) -> None:
    try:
        create_private(path, content)
    except FileExistsError as exc:
        raise ConfigError(
            f"{path}: already exists and will not be overwritten"
        ) from exc
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be written: {exc.strerror}") from exc
