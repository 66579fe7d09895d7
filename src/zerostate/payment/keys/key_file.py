"""Creates, loads, encrypts, backs up and restores the key that a peer pays with."""

import re
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate._base.files import create_private, read_any, read_own, remove_durably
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
_HOLDS: Final = "the key that spends your money"


@dataclass(frozen=True, slots=True)
class KeyFacts:
    """What is known about a stored key without the passphrase."""

    address: EthAddress
    path: Path
    is_encrypted: bool
    """If so, the address is the one that the keystore names, unverified."""


def key_of(data_dir: Path, passphrase: Passphrase | None) -> EthKey:
    """Return the key of a peer; create a random one if there is none.

    It is encrypted if there is a passphrase. A plain key is then refused, because the
    operator believes it to be safe. Decryption takes some tenths of a second.

    Args:
        data_dir: The peer's directory.
        passphrase: Opens the keystore.

    Raises:
        ConfigError: Other users have access to the file, it is a link, it contains no
            key, it needs another passphrase, or it cannot be read or written; or there
            are both an encrypted and a plain key. Nothing was changed.
    """
    plain, sealed = data_dir / KEY_FILE, data_dir / KEYSTORE_FILE
    if not _exists(sealed):
        if passphrase is None:
            return load_or_create_key(plain)
        if _exists(plain):
            raise ConfigError(
                f"{plain}: there is a passphrase ({passphrase.source}), but this key is "
                "not encrypted; run: zerostate key encrypt"
            )
        _create_if_missing(sealed, seal_key(EthKey.generate(), passphrase))
    elif _exists(plain):
        raise ConfigError(
            f"{data_dir}: has both {KEY_FILE} and {KEYSTORE_FILE}; if both hold the "
            "same key, solve this with: zerostate key encrypt"
        )
    return load_sealed(sealed, passphrase)


def load_or_create_key(path: Path) -> EthKey:
    """Return the plain key in `path`; create a random one if there is no file.

    The key is not derived from the peer's identity, so both can be kept, backed up and
    replaced separately. The file contains 64 hex digits.

    Raises:
        ConfigError: Other users have access to the file, it is a link, it contains no
            key, or it cannot be read or written. It is unchanged.
    """
    with suppress(FileNotFoundError):
        return load_plain(path)
    _create_if_missing(path, plain_file(EthKey.generate()))
    return load_plain(path)


def load_plain(path: Path) -> EthKey:
    """Return the key in a plain key file.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: As `load_or_create_key`.
    """
    content = read_own(path, max_bytes=_MAX_FILE_BYTES, holds=_HOLDS)
    if _SECRET_HEX.fullmatch(content) is None:
        raise ConfigError(f"{path}: does not contain a key (64 lower-case hex digits)")
    try:
        return EthKey(bytes.fromhex(content.decode("ascii").strip()))
    except ValueError as exc:
        raise ConfigError(f"{path}: not a secp256k1 key: {exc}") from exc


def load_sealed(path: Path, passphrase: Passphrase | None) -> EthKey:
    """Return the key in an encrypted key file.

    Raises:
        FileNotFoundError: It does not exist.
        ConfigError: As `key_of`.
    """
    content = read_own(path, max_bytes=MAX_KEYSTORE_BYTES, holds=_HOLDS)
    if passphrase is None:
        raise ConfigError(
            f"{path}: is encrypted; name a file with its passphrase as "
            f"payment_passphrase_file, or set {PASSPHRASE_VARIABLE}"
        )
    return open_key(content, passphrase, name=str(path))


def plain_file(key: EthKey) -> bytes:
    """Return the content of a plain key file."""
    return key.secret.hex().encode() + b"\n"


def look_at_key(data_dir: Path) -> KeyFacts:
    """Return what is known about a peer's key without the passphrase.

    Raises:
        ConfigError: There is none, or `key_of` would refuse it.
    """
    sealed, plain = data_dir / KEYSTORE_FILE, data_dir / KEY_FILE
    with suppress(FileNotFoundError):
        content = read_own(sealed, max_bytes=MAX_KEYSTORE_BYTES, holds=_HOLDS)
        address = claimed_address(content, name=str(sealed))
        return KeyFacts(address, sealed, is_encrypted=True)
    with suppress(FileNotFoundError):
        return KeyFacts(load_plain(plain).address, plain, is_encrypted=False)
    raise ConfigError(
        f"{data_dir}: has neither {KEY_FILE} nor {KEYSTORE_FILE}; a node makes its key "
        "when it first starts"
    )


def encrypt_key(data_dir: Path, passphrase: Passphrase) -> KeyFacts:
    """Replace a peer's plain key with an encrypted one.

    The plain file is deleted once the encrypted one is on disk and was opened
    successfully. After a crash, calling this again finishes it. No node may be running
    in the directory.

    Raises:
        ConfigError: There is no plain key; there is another, encrypted one; the
            passphrase is too short or does not open the encrypted file; or the disk
            failed. The plain key still exists.
    """
    plain, sealed = data_dir / KEY_FILE, data_dir / KEYSTORE_FILE
    try:
        key = load_plain(plain)
    except FileNotFoundError as exc:
        facts = look_at_key(data_dir)
        raise ConfigError(f"{facts.path}: is encrypted already") from exc
    try:
        if not _exists(sealed):
            create_private(sealed, seal_key(key, passphrase))
        opened = load_sealed(sealed, passphrase)
        if opened.address != key.address:
            raise ConfigError(
                f"{data_dir}: {KEYSTORE_FILE} holds the key of {opened.address}, and "
                f"{KEY_FILE} that of {key.address}; move the one away that you do not "
                "want, and keep it"
            )
        remove_durably(plain)
    except OSError as exc:
        raise ConfigError(f"{data_dir}: cannot be written: {exc.strerror}") from exc
    return KeyFacts(key.address, sealed, is_encrypted=True)


def back_up_key(data_dir: Path, target: Path, passphrase: Passphrase) -> KeyFacts:
    """Write a peer's key to `target`, encrypted even if the peer's own file is not.

    Returns:
        What is known about the backup.

    Raises:
        ConfigError: There is no key, the passphrase does not open it (or is too short
            to encrypt it), or `target` exists or cannot be written.
    """
    facts = look_at_key(data_dir)
    if facts.is_encrypted:
        key = load_sealed(facts.path, passphrase)
        # Unchanged: it was just opened successfully.
        content = read_any(facts.path, max_bytes=MAX_KEYSTORE_BYTES)
    else:
        key = load_plain(facts.path)
        content = seal_key(key, passphrase)
    _create(target, content)
    return KeyFacts(key.address, target, is_encrypted=True)


def restore_key(source: Path, data_dir: Path, passphrase: Passphrase) -> KeyFacts:
    """Restore a peer's key from a keystore, if `passphrase` opens it.

    The key stays encrypted with that passphrase. If the peer has the same key already,
    nothing changes, so an interrupted restore can be repeated. No node may be running
    in the directory.

    Raises:
        ConfigError: `source` is missing, or not a keystore that `passphrase` opens; the
            peer has another key; or the disk failed. Nothing was changed.
    """
    try:
        content = read_any(source, max_bytes=MAX_KEYSTORE_BYTES)
    except FileNotFoundError as exc:
        raise ConfigError(f"{source}: there is no such file") from exc
    key = open_key(content, passphrase, name=str(source))
    target = data_dir / KEYSTORE_FILE
    for name in (KEYSTORE_FILE, KEY_FILE):
        path = data_dir / name
        if not _exists(path):
            continue
        facts = look_at_key(data_dir)
        if facts.address == key.address:
            return facts
        raise ConfigError(
            f"{path}: this peer has a key already, that of {facts.address}; its money "
            "is lost without it: move it away and keep it, or use another directory"
        )
    _create(target, content)
    return KeyFacts(key.address, target, is_encrypted=True)


def _exists(path: Path) -> bool:
    # A dangling link counts too.
    return path.is_symlink() or path.exists()


def _create_if_missing(path: Path, content: bytes) -> None:
    try:
        # If another process was faster, its key is used.
        with suppress(FileExistsError):
            create_private(path, content)
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be written: {exc.strerror}") from exc


def _create(path: Path, content: bytes) -> None:
    try:
        create_private(path, content)
    except FileExistsError as exc:
        raise ConfigError(f"{path}: exists already, and is not overwritten") from exc
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be written: {exc.strerror}") from exc
