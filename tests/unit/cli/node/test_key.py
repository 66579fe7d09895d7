"""``zerostate key``: output, and protection of the key and passphrase."""

import json
import sqlite3
import stat
from contextlib import closing

import pytest
import trio

from kit.payment.cheap_key import lower_default_cost, seal_cheaply
from kit.payment.parties import PAYEE, PAYER, STRANGER, open_pair
from zerostate.cli.main import main
from zerostate.evidence.ethereum import EthKey
from zerostate.node.storage.data_dir import lock_data_dir
from zerostate.payment.keys.key_file import load_or_create_key, load_plain
from zerostate.payment.keys.keystore import Passphrase
from zerostate.units import Minor

PASSPHRASE = "correct horse"


@pytest.fixture
def workdir(tmp_path, monkeypatch):
    """Create a directory with a node's settings, passphrase and key, and change into it."""
    lower_default_cost(monkeypatch)
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("ZEROSTATE_NODE", raising=False)
    monkeypatch.delenv("ZEROSTATE_PAYMENT_PASSPHRASE", raising=False)
    (tmp_path / "data").mkdir()
    write_private("passphrase", PASSPHRASE + "\n", tmp_path)
    settings = {
        "service_name": "alice",
        "data_dir": "data",
        "payment_passphrase_file": "passphrase",
    }
    write_private("alice.json", json.dumps(settings), tmp_path)
    load_or_create_key(tmp_path / "data" / "payment.key")
    return tmp_path


def write_private(name, text, folder):
    path = folder / name
    path.touch(mode=0o600)
    path.write_text(text)
    return path


@pytest.fixture
def key(workdir, capsys):
    """Run the command; return its exit code, output and errors."""

    def run(*args, node="alice.json"):
        code = main(["key", *args, "--node", node])
        captured = capsys.readouterr()
        assert secret_of(workdir) not in captured.out + captured.err
        assert PASSPHRASE not in captured.out + captured.err
        return code, captured.out, captured.err

    return run


SECRETS = {}


def secret_of(workdir):
    """Return the original private key in hex."""
    path = workdir / "data" / "payment.key"
    if workdir not in SECRETS:
        SECRETS[workdir] = path.read_text().strip()
    return SECRETS[workdir]


def address_of(workdir):
    return EthKey(bytes.fromhex(secret_of(workdir))).address


def test_show_prints_address_but_not_key(workdir, key):
    code, output, errors = key("show")
    assert (code, errors) == (0, "")
    assert output == (
        f"Address   {address_of(workdir)}\n"
        "Key       data/payment.key\n"
        "Storage   unencrypted, mode 0600\n"
    )
    _, output, _ = key("show", "--json", node="data")
    assert json.loads(output) == {
        "address": address_of(workdir),
        "path": "data/payment.key",
        "encrypted": False,
    }


def test_key_round_trips_through_encrypt_backup_and_restore(workdir, key):
    secret = secret_of(workdir)
    code, output, _ = key("encrypt")
    assert code == 0
    assert "Storage   encrypted" in output
    assert [path.name for path in (workdir / "data").glob("payment.*")] == [
        "payment.keystore.json"
    ]
    assert key("backup", "backup.json")[0] == 0
    assert stat.S_IMODE((workdir / "backup.json").stat().st_mode) == 0o600
    document = json.loads((workdir / "backup.json").read_text())
    import eth_keyfile  # slow import

    opened = eth_keyfile.decode_keyfile_json(document, PASSPHRASE.encode())
    assert opened.hex() == secret

    elsewhere = {"data_dir": "elsewhere", "payment_passphrase_file": "passphrase"}
    write_private("bob.json", json.dumps(elsewhere), workdir)
    code, output, _ = key("restore", "backup.json", node="bob.json")
    assert code == 0
    assert address_of(workdir) in output
    assert key("show", node="bob.json")[1] == output


def test_channels_are_backed_up_and_marked_on_restore(workdir, key):
    async def make():
        async with open_pair(workdir) as pair:
            await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))

    trio.run(make)
    code, output, _ = key(
        *("backup", "backup.json", "--channels", "backup.db"),
        *("--passphrase-file", "passphrase"),
        node="payer",
    )
    assert code == 0
    assert "Channels  backup.db (1)" in output
    paying = load_plain(workdir / "payer" / "payment.key")
    passphrase = Passphrase(PASSPHRASE.encode(), "the test")
    seal_cheaply(workdir / "backup.json", paying, passphrase)
    (workdir / "new").mkdir()
    write_private("identity.key", PAYER.seed.hex(), workdir / "new")
    args = ["restore", "backup.json", "--channels", "backup.db", "--json"]
    passphrase = ["--passphrase-file", "passphrase"]
    code, output, _ = key(*args, *passphrase, node="new")
    assert code == 0
    assert json.loads(output)["channels"] == {"path": "new/payments.db", "count": 1}
    with closing(sqlite3.connect(workdir / "new" / "payments.db")) as connection:
        assert connection.execute("SELECT unsynced FROM channels").fetchall() == [(1,)]

    (workdir / "other").mkdir()
    # Without its identity key, a node would generate a new one and lose the channels.
    code, output, errors = key(*args, *passphrase, node="other")
    assert code == 2
    assert "other/identity.key: not found" in errors
    assert not list((workdir / "other").glob("payment*"))

    write_private("identity.key", STRANGER.seed.hex(), workdir / "other")
    code, output, errors = key(*args, *passphrase, node="other")
    assert code == 2
    assert "restore that peer's identity.key first" in errors
    assert not (workdir / "other" / "payments.db").exists()


def test_commands_reject_running_node(workdir, key):
    before = (workdir / "data" / "payment.key").read_bytes()
    with lock_data_dir(workdir / "data"):
        assert key("show")[0] == 0
        assert key("backup", "backup.json")[0] == 0
        for args in (
            ["encrypt"],
            ["restore", "backup.json"],
            ["backup", "other.json", "--channels", "backup.db"],
        ):
            code, output, errors = key(*args, "--json")
            assert code == 3
            assert json.loads(output)["error"]["code"] == "store_locked"
            assert "another node is running in data" in errors
            assert (workdir / "data" / "payment.key").read_bytes() == before
    assert not (workdir / "other.json").exists()


def test_passphrase_is_read_from_environment(workdir, key, monkeypatch):
    code, _, errors = key("encrypt", node="data")
    assert code == 2
    assert "--passphrase-file: no passphrase provided" in errors
    monkeypatch.setenv("ZEROSTATE_PAYMENT_PASSPHRASE", PASSPHRASE)
    assert key("encrypt", node="data")[0] == 0


def test_passphrase_cannot_be_passed_as_option(workdir, key):
    code, _, errors = key("encrypt", "--passphrase", "x")
    assert code == 2
    assert "No such option" in errors


def test_world_readable_passphrase_file_is_rejected(workdir, key):
    (workdir / "passphrase").chmod(0o644)
    code, _, errors = key("encrypt")
    assert code == 2
    assert "passphrase: mode 0644 gives other users access to the passphrase" in errors
    assert (workdir / "data" / "payment.key").exists()


@pytest.mark.parametrize(
    ("args", "message"),
    [
        (["backup", "alice.json"], "alice.json: already exists"),
        (
            ["backup", "new.json", "--channels", "alice.json"],
            "alice.json: already exists",
        ),
        (
            ["backup", "new.json", "--channels", "new.db"],
            "data/payments.db: channel store does not exist",
        ),
        (["restore", "none.json"], "none.json: no such file"),
        (["restore", "alice.json"], "alice.json: not a version 3 keystore"),
    ],
)
def test_invalid_request_exits_2(workdir, key, args, message):
    before = {path.name: path.read_bytes() for path in workdir.glob("*.*")}
    code, output, errors = key(*args)
    assert (code, output) == (2, "")
    assert message in errors
    after = {path.name: path.read_bytes() for path in workdir.glob("*.*")}
    assert after.items() >= before.items()
    assert key("show")[0] == 0


@pytest.mark.parametrize("args", [["show"], ["encrypt"], ["backup", "new.json"]])
def test_missing_key_is_reported(workdir, key, args):
    (workdir / "empty").mkdir()
    code, _, errors = key(*args, node="empty")
    assert code == 2
    assert errors.startswith("error: ")


def test_missing_data_directory_is_reported(workdir, key):
    write_private("bob.json", json.dumps({"data_dir": "none"}), workdir)
    args = ["encrypt", "--passphrase-file", "passphrase"]
    code, _, errors = key(*args, node="bob.json")
    assert code == 2
    assert "none: no such directory" in errors
    assert not (workdir / "none").exists()
