"""Keystore encryption, validation and interoperability."""

import json

import pytest

from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.keys.keystore import (
    MAX_KEYSTORE_BYTES,
    MAX_SCRYPT_BYTES,
    Passphrase,
    claimed_address,
    open_key,
    seal_key,
)

PASSPHRASE = Passphrase("correct häuser".encode(), "the test")
KEY = EthKey(b"\x07" * 32)
CHEAP_N = 1 << 10
SEALED = seal_key(KEY, PASSPHRASE, scrypt_n=CHEAP_N)

# "Test Vectors" of the Web3 Secret Storage Definition.
VECTOR_SECRET = "7a28b5ba57c53603b0b07b56bba752f7784bf506fa95edc395f5cf6c7514fe9d"
VECTORS = {
    "pbkdf2": {
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {"iv": "6087dab2f9fdbbfaddc31a909735c1e6"},
            "ciphertext": (
                "5318b4d5bcd28de64ee5559e671353e16f075ecae9f99c7a79a38af5f869aa46"
            ),
            "kdf": "pbkdf2",
            "kdfparams": {
                "c": 262144,
                "dklen": 32,
                "prf": "hmac-sha256",
                "salt": (
                    "ae3cd4e7013836a3df6bd7241b12db061dbe2c6785853cce422d148a624ce0bd"
                ),
            },
            "mac": "517ead924a9d0dc3124507e3393d175ce3ff7c1e96529c6c555ce9e51205e9b2",
        },
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6",
        "version": 3,
    },
    "scrypt": {
        "crypto": {
            "cipher": "aes-128-ctr",
            "cipherparams": {"iv": "83dbcc02d8ccb40e466191a123791e0e"},
            "ciphertext": (
                "d172bf743a674da9cdad04534d56926ef8358534d458fffccd4e6ad2fbde479c"
            ),
            "kdf": "scrypt",
            "kdfparams": {
                "dklen": 32,
                "n": 262144,
                "p": 8,
                "r": 1,
                "salt": (
                    "ab0c7876052600dd703518d6fc3fe8984592145b591fc8fb5c6d43190334ba19"
                ),
            },
            "mac": "2103ac29920d71da29f15d75b4a16dbe95cfd7ff8faea1056c33131d846e3097",
        },
        "id": "3198bc9c-6672-5ab3-d995-4942343ae5b6",
        "version": 3,
    },
}


def changed(**crypto):
    """Return the sealed key with some of its parameters replaced."""
    document = json.loads(SEALED)
    for name, value in crypto.items():
        for part in (document["crypto"], *document["crypto"].values()):
            if isinstance(part, dict) and name in part:
                part[name] = value
    return json.dumps(document).encode()


def opened(content, passphrase=PASSPHRASE):
    return open_key(content, passphrase, name="key.json")


def test_seal_and_open_round_trip():
    assert opened(SEALED).secret == KEY.secret
    assert claimed_address(SEALED, name="key.json") == KEY.address


def test_keystore_does_not_contain_secret():
    assert KEY.secret.hex() not in SEALED.decode()
    assert KEY.secret not in SEALED


def test_each_keystore_uses_fresh_salt_and_iv():
    first, second = (json.loads(content)["crypto"] for content in (SEALED, _again()))
    for field in ("ciphertext", "mac", "cipherparams"):
        assert first[field] != second[field]
    assert first["kdfparams"]["salt"] != second["kdfparams"]["salt"]


def _again():
    return seal_key(KEY, PASSPHRASE, scrypt_n=CHEAP_N)


@pytest.fixture
def eth_keyfile():
    """Import eth_keyfile lazily, because that takes a second."""
    import eth_keyfile

    return eth_keyfile


def test_eth_keyfile_decrypts_our_keystore(eth_keyfile):
    secret = eth_keyfile.decode_keyfile_json(json.loads(SEALED), PASSPHRASE.secret)
    assert secret == KEY.secret


@pytest.mark.parametrize(("kdf", "cost"), [("scrypt", 1024), ("pbkdf2", 1000)])
def test_open_key_decrypts_eth_keyfile_keystore(eth_keyfile, kdf, cost):
    document = eth_keyfile.create_keyfile_json(
        KEY.secret, PASSPHRASE.secret, kdf=kdf, iterations=cost
    )
    assert opened(json.dumps(document).encode()).secret == KEY.secret


@pytest.mark.parametrize("kdf", sorted(VECTORS))
def test_specification_vectors_decrypt(kdf):
    passphrase = Passphrase(b"testpassword", "the definition")
    key = opened(json.dumps(VECTORS[kdf]).encode(), passphrase)
    assert key.secret.hex() == VECTOR_SECRET


def test_field_names_are_case_insensitive():
    document = json.loads(SEALED)
    document["Crypto"] = document.pop("crypto")
    assert opened(json.dumps(document).encode()).address == KEY.address


def test_wrong_passphrase_error_does_not_leak_it():
    other = Passphrase(b"Correct horse", "secret.txt")
    with pytest.raises(ConfigError) as caught:
        opened(SEALED, other)
    assert str(caught.value) == "key.json: wrong passphrase (from secret.txt)"


def test_seal_key_rejects_short_passphrase():
    with pytest.raises(ConfigError, match="at least 8 characters"):
        seal_key(KEY, Passphrase("ümläuts".encode(), "the test"), scrypt_n=CHEAP_N)


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (b"", "not JSON"),
        (b"[" * 5000, "not JSON"),
        (b"[]", "not a JSON object"),
        (b"{}", "version 3"),
        (b'{"version": 4}', "version 3"),
        (b'{"version": 3}', "no crypto"),
        (b" " * (MAX_KEYSTORE_BYTES + 1), "longer than"),
        (changed(kdf="argon2"), "must be scrypt or pbkdf2"),
        (changed(cipher="aes-256-gcm"), "cipher"),
        (changed(kdfparams={}), "salt"),
        (changed(salt=""), "salt"),
        (changed(salt="00" * 257), "salt"),
        (changed(salt=7), "salt"),
        (changed(dklen=64), "dklen"),
        (changed(n="1024"), "n: must be an integer"),
        (changed(n=True), "n: must be an integer"),
        (changed(n=0), "n: must be between .* got 0"),
        (changed(n=1000), "invalid scrypt parameters"),
        (changed(n=MAX_SCRYPT_BYTES), "exceed the limit"),
        (changed(n=1 << 20), "exceed the limit"),
        (changed(n=1 << 18, p=5), "exceed the limit"),
        (changed(p=10**9), "p: must be between .* got 1000000000"),
        (changed(ciphertext="00" * 31), "ciphertext: must be 32 hex"),
        (changed(ciphertext="zz" * 32), "ciphertext: must be 32 hex"),
        (changed(ciphertext="00" * 32), "wrong passphrase .from the test"),
        (changed(mac="00" * 32), "wrong passphrase .from the test"),
        (changed(mac=None), "mac: must be 32 hex"),
        (changed(iv="00" * 15), "iv: must be 16 hex"),
    ],
)
def test_invalid_keystore_is_rejected_with_reason(content, message):
    with pytest.raises(ConfigError, match=message):
        opened(content)


def test_pbkdf2_rounds_are_limited():
    document = json.loads(json.dumps(VECTORS["pbkdf2"]))
    document["crypto"]["kdfparams"]["c"] = 10**12
    with pytest.raises(ConfigError, match=r"c: must be between .* got 1000000000000"):
        opened(json.dumps(document).encode())


def test_tampered_iv_is_detected_by_address_mismatch():
    with pytest.raises(ConfigError, match="address field differs"):
        opened(changed(iv="00" * 16))


@pytest.mark.parametrize("address", [None, 7, "", "zz" * 20])
def test_claimed_address_rejects_invalid_address_field(address):
    content = json.dumps(json.loads(SEALED) | {"address": address}).encode()
    with pytest.raises(ConfigError, match="address field is missing or invalid"):
        claimed_address(content, name="key.json")
