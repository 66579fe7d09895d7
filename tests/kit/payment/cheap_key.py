"""Keystores with a low scrypt cost."""

from pathlib import Path

import pytest

from zerostate.evidence.ethereum import EthKey
from zerostate.payment.keys.keystore import Passphrase, seal_key

CHEAP_N = 1 << 10


def seal_cheaply(keystore: Path, key: EthKey, passphrase: Passphrase) -> None:
    """Re-encrypt `key` cheaply; the default cost takes 0.3 s of CPU per decryption."""
    keystore.write_bytes(seal_key(key, passphrase, scrypt_n=CHEAP_N))


def lower_default_cost(monkeypatch: pytest.MonkeyPatch) -> None:
    """Make the keystores that the product writes during a test cheap too."""
    monkeypatch.setitem(seal_key.__kwdefaults__, "scrypt_n", CHEAP_N)
