"""Creation, encryption, backup and restore of payment key files."""

import json
import os
import stat

import pytest

from kit.payment.cheap_key import CHEAP_N, lower_default_cost
from zerostate.errors import ConfigError
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.config import KEY_FILE, KEYSTORE_FILE
from zerostate.payment.keys.key_file import (
    back_up_key,
    encrypt_key,
    key_of,
    load_or_create_key,
    read_key_info,
    restore_key,
)
from zerostate.payment.keys.keystore import Passphrase, seal_key

PASSPHRASE = Passphrase(b"correct horse", "the test")
OTHER = Passphrase(b"battery staple", "the other")


@pytest.fixture
def data_dir(tmp_path, monkeypatch):
    lower_default_cost(monkeypatch)
    path = tmp_path / "data"
    path.mkdir()
    return path


def put_sealed(data_dir, key, passphrase=PASSPHRASE, name=KEYSTORE_FILE):
    path = data_dir / name
    path.touch(mode=0o600)
    path.write_bytes(seal_key(key, passphrase, scrypt_n=CHEAP_N))
    return path


def content_of(folder):
    """Return the contents of a folder's files, by name."""
    return {path.name: path.read_bytes() for path in folder.iterdir()}


def mode_of(path):
    return stat.S_IMODE(path.stat().st_mode)


def test_plain_key_is_created_once_without_passphrase(data_dir):
    key = key_of(data_dir, None)
    assert key_of(data_dir, None).address == key.address
    assert list(content_of(data_dir)) == [KEY_FILE]
    assert mode_of(data_dir / KEY_FILE) == 0o600


def test_encrypted_key_is_created_once_with_passphrase(data_dir):
    key = key_of(data_dir, PASSPHRASE)
    assert key_of(data_dir, PASSPHRASE).address == key.address
    assert list(content_of(data_dir)) == [KEYSTORE_FILE]
    assert mode_of(data_dir / KEYSTORE_FILE) == 0o600
    assert key.secret.hex() not in (data_dir / KEYSTORE_FILE).read_text()


def test_encrypted_key_has_recommended_cost_by_default(tmp_path):
    key = key_of(tmp_path, PASSPHRASE)

    keystore = json.loads((tmp_path / KEYSTORE_FILE).read_text())
    assert keystore["crypto"]["kdfparams"]["n"] == 2**17
    assert key_of(tmp_path, PASSPHRASE).address == key.address


def test_encrypted_key_requires_correct_passphrase(data_dir):
    put_sealed(data_dir, EthKey.generate())
    before = content_of(data_dir)
    with pytest.raises(ConfigError, match="payment_passphrase_file"):
        key_of(data_dir, None)
    with pytest.raises(ConfigError, match=r"wrong passphrase \(from the other\)"):
        key_of(data_dir, OTHER)
    assert content_of(data_dir) == before


def test_plain_key_is_rejected_when_passphrase_is_set(data_dir):
    key_of(data_dir, None)
    before = content_of(data_dir)
    with pytest.raises(ConfigError, match="run: zerostate key encrypt"):
        key_of(data_dir, PASSPHRASE)
    assert content_of(data_dir) == before


def test_both_key_files_present_is_an_error(data_dir):
    key_of(data_dir, None)
    put_sealed(data_dir, EthKey.generate())
    before = content_of(data_dir)
    for passphrase in (None, PASSPHRASE):
        with pytest.raises(ConfigError, match="has both"):
            key_of(data_dir, passphrase)
    assert content_of(data_dir) == before


@pytest.mark.parametrize("name", [KEY_FILE, KEYSTORE_FILE])
def test_symlinked_key_file_is_rejected(data_dir, tmp_path, name):
    target = tmp_path / "away"
    load_or_create_key(target)
    (data_dir / name).symlink_to(target)
    passphrase = PASSPHRASE if name == KEYSTORE_FILE else None
    with pytest.raises(ConfigError, match="is a link"):
        key_of(data_dir, passphrase)
    with pytest.raises(ConfigError, match="is a link"):
        read_key_info(data_dir)


def test_dangling_symlink_is_not_written_through(data_dir, tmp_path):
    (data_dir / KEY_FILE).symlink_to(tmp_path / "nothing")
    with pytest.raises(ConfigError, match="is a link"):
        key_of(data_dir, None)
    assert not (tmp_path / "nothing").exists()


def test_world_readable_keystore_is_rejected(data_dir):
    put_sealed(data_dir, EthKey.generate()).chmod(0o644)
    with pytest.raises(ConfigError, match="mode 0644"):
        key_of(data_dir, PASSPHRASE)


def test_fifo_key_file_is_rejected(data_dir):
    os.mkfifo(data_dir / KEY_FILE, 0o600)
    with pytest.raises(ConfigError, match="not a regular file"):
        key_of(data_dir, None)


def test_key_info_needs_no_passphrase(data_dir):
    with pytest.raises(ConfigError, match="has neither"):
        read_key_info(data_dir)
    key = key_of(data_dir, None)
    info = read_key_info(data_dir)
    assert (info.address, info.is_encrypted) == (key.address, False)
    (data_dir / KEY_FILE).unlink()
    put_sealed(data_dir, key)
    info = read_key_info(data_dir)
    assert (info.address, info.is_encrypted) == (key.address, True)


def test_encrypt_key_removes_plain_key(data_dir):
    key = key_of(data_dir, None)
    info = encrypt_key(data_dir, PASSPHRASE)
    assert (info.address, info.path.name) == (key.address, KEYSTORE_FILE)
    assert list(content_of(data_dir)) == [KEYSTORE_FILE]
    assert key_of(data_dir, PASSPHRASE).secret == key.secret


def test_encrypt_key_resumes_after_crash(data_dir):
    key = key_of(data_dir, None)
    put_sealed(data_dir, key)
    encrypt_key(data_dir, PASSPHRASE)
    assert list(content_of(data_dir)) == [KEYSTORE_FILE]
    with pytest.raises(ConfigError, match="is already encrypted"):
        encrypt_key(data_dir, PASSPHRASE)


@pytest.mark.parametrize(
    ("sealed_with", "message"),
    [(PASSPHRASE, "holds the key of 0x"), (OTHER, "wrong passphrase")],
)
def test_encrypt_key_preserves_plain_key_on_keystore_mismatch(
    data_dir, sealed_with, message
):
    key_of(data_dir, None)
    put_sealed(data_dir, EthKey.generate(), sealed_with)
    before = content_of(data_dir)
    with pytest.raises(ConfigError, match=message):
        encrypt_key(data_dir, PASSPHRASE)
    assert content_of(data_dir) == before


def test_short_passphrase_is_rejected_without_changes(data_dir, tmp_path):
    key_of(data_dir, None)
    before = content_of(data_dir)
    weak = Passphrase(b"1234567", "the test")
    with pytest.raises(ConfigError, match="at least 8 characters"):
        encrypt_key(data_dir, weak)
    with pytest.raises(ConfigError, match="at least 8 characters"):
        back_up_key(data_dir, tmp_path / "backup", weak)
    assert content_of(data_dir) == before
    assert not (tmp_path / "backup").exists()


def test_backup_of_plain_key_is_encrypted_and_restorable(data_dir, tmp_path):
    key = key_of(data_dir, None)
    backup = tmp_path / "backup.json"
    info = back_up_key(data_dir, backup, PASSPHRASE)
    assert (info.address, info.is_encrypted) == (key.address, True)
    assert mode_of(backup) == 0o600
    assert key.secret.hex() not in backup.read_text()

    elsewhere = tmp_path / "elsewhere"
    elsewhere.mkdir()
    assert restore_key(backup, elsewhere, PASSPHRASE).address == key.address
    assert key_of(elsewhere, PASSPHRASE).secret == key.secret
    assert mode_of(elsewhere / KEYSTORE_FILE) == 0o600
    assert backup.exists()


def test_backup_of_encrypted_key_requires_passphrase(data_dir, tmp_path):
    put_sealed(data_dir, EthKey.generate())
    backup = tmp_path / "backup.json"
    with pytest.raises(ConfigError, match="wrong passphrase"):
        back_up_key(data_dir, backup, OTHER)
    assert not backup.exists()
    back_up_key(data_dir, backup, PASSPHRASE)
    assert backup.read_bytes() == (data_dir / KEYSTORE_FILE).read_bytes()


@pytest.mark.parametrize("kind", ["file", "link", "link to nothing"])
def test_backup_does_not_overwrite_target(data_dir, tmp_path, kind):
    put_sealed(data_dir, EthKey.generate())
    backup, other = tmp_path / "backup.json", tmp_path / "other"
    if kind == "file":
        backup.write_text("precious")
    else:
        backup.symlink_to(other)
    if kind == "link":
        other.write_text("precious")
    with pytest.raises(ConfigError, match="will not be overwritten"):
        back_up_key(data_dir, backup, PASSPHRASE)
    assert kind == "link to nothing" or backup.read_text() == "precious"
    assert kind != "link to nothing" or not other.exists()
    assert not list(tmp_path.glob(".*"))


def test_unwritable_backup_target_is_reported(data_dir, tmp_path):
    put_sealed(data_dir, EthKey.generate())
    with pytest.raises(ConfigError, match="cannot be written: No such file"):
        back_up_key(data_dir, tmp_path / "none" / "backup", PASSPHRASE)


@pytest.mark.parametrize("is_encrypted", [True, False])
def test_restore_does_not_replace_existing_key(data_dir, tmp_path, is_encrypted):
    backup = put_sealed(tmp_path, EthKey.generate(), name="backup.json")
    if is_encrypted:
        put_sealed(data_dir, EthKey.generate())
    else:
        key_of(data_dir, None)
    before = content_of(data_dir)
    with pytest.raises(ConfigError, match="this peer already has a key"):
        restore_key(backup, data_dir, PASSPHRASE)
    assert content_of(data_dir) == before


def test_restore_is_idempotent(data_dir, tmp_path):
    key = EthKey.generate()
    backup = put_sealed(tmp_path, key, name="backup.json")
    restore_key(backup, data_dir, PASSPHRASE)
    before = content_of(data_dir)
    assert restore_key(backup, data_dir, PASSPHRASE).address == key.address
    assert content_of(data_dir) == before


@pytest.mark.parametrize("content", [None, b"", b"junk", b'{"version": 3}'])
def test_restore_from_invalid_backup_changes_nothing(data_dir, tmp_path, content):
    backup = tmp_path / "backup.json"
    if content is not None:
        backup.write_bytes(content)
    with pytest.raises(ConfigError, match=r"backup\.json"):
        restore_key(backup, data_dir, PASSPHRASE)
    assert content_of(data_dir) == {}


def test_restore_with_wrong_passphrase_changes_nothing(data_dir, tmp_path):
    backup = put_sealed(tmp_path, EthKey.generate(), name="backup.json")
    with pytest.raises(ConfigError, match="wrong passphrase"):
        restore_key(backup, data_dir, OTHER)
    assert content_of(data_dir) == {}
