"""Keystores with a low scrypt cost."""

from pathlib import Path

from zerostate.evidence.ethereum import EthKey
from zerostate.payment.keys.keystore import Passphrase, seal_key


def seal_cheaply(keystore: Path, key: EthKey, passphrase: Passphrase) -> None:
    """Re-encrypt `key` cheaply; the default cost takes 0.3 s of CPU per decryption."""
    keystore.write_bytes(seal_key(key, passphrase, scrypt_n=1 << 10))
