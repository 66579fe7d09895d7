"""Backup and restore of the channel store; a restored store is frozen until synced."""

import shutil
import sqlite3
import stat
from contextlib import closing

import pytest

from kit.payment.parties import PAYEE, PAYER, STRANGER, open_pair
from zerostate._base.sqlite import open_database
from zerostate.errors import (
    ChannelFrozenError,
    ConfigError,
    StaleStateError,
    StoreCorruptError,
    StoreLockedError,
    ZeroStateError,
)
from zerostate.evidence.ethereum import EthKey
from zerostate.payment.keys.key_file import read_key_info
from zerostate.payment.store.backup import back_up_store, restore_store
from zerostate.payment.store.schema import SCHEMA
from zerostate.units import Minor

STORE = "payments.db"


@pytest.fixture
async def backed_up(tmp_path):
    """Back up a payer's store after one payment, then delete the original.

    Returns the backup and the payer's directory, which contains only its key.
    """
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        task_id, receipt = pair.issue(7)
        await pair.payer.pay(channel_id, Minor(7), task_id=task_id, receipt=receipt)
    data_dir, backup = tmp_path / "payer", tmp_path / "backup.db"
    assert back_up_store(data_dir, backup) == 1
    (data_dir / STORE).unlink()
    return backup, data_dir


def restore(backed_up, **changes):
    backup, data_dir = backed_up
    owner = {"address": read_key_info(data_dir).address, "peer_id": PAYER.peer_id}
    return restore_store(backup, data_dir, **(owner | changes))


def snapshot(folder):
    return {
        path.relative_to(folder): path.read_bytes() if path.is_file() else None
        for path in folder.rglob("*")
    }


def rows(path, query):
    with closing(sqlite3.connect(path)) as connection:
        return connection.execute(query).fetchall()


async def test_backup_is_single_private_file(backed_up, tmp_path):
    backup, _ = backed_up
    assert stat.S_IMODE(backup.stat().st_mode) == 0o600
    assert [path.name for path in tmp_path.iterdir() if path.is_file()] == [backup.name]
    assert rows(backup, "SELECT unsynced FROM channels") == [(0,)]
    assert rows(backup, "PRAGMA journal_mode") == [("delete",)]


async def test_restored_payer_has_channels_but_signs_nothing(backed_up, tmp_path):
    before = backed_up[0].read_bytes()
    assert restore(backed_up) == 1
    assert backed_up[0].read_bytes() == before
    assert stat.S_IMODE((backed_up[1] / STORE).stat().st_mode) == 0o600
    assert {path.name for path in backed_up[1].iterdir()} == {"payment.key", STORE}

    async with open_pair(tmp_path) as pair:
        (channel,) = await pair.payer.list()
        assert (channel.nonce, channel.balance_payee) == (1, 7)
        task_id, receipt = pair.issue(5)
        pair.network.sent.clear()
        with pytest.raises(ChannelFrozenError, match="from a backup"):
            await pair.payer.pay(
                channel.channel_id, Minor(5), task_id=task_id, receipt=receipt
            )
        assert pair.network.sent == []


async def test_restored_payee_countersigns_nothing(tmp_path):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
    data_dir, backup = tmp_path / "payee", tmp_path / "backup.db"
    back_up_store(data_dir, backup)
    (data_dir / STORE).unlink()
    address = read_key_info(data_dir).address
    restore_store(backup, data_dir, address=address, peer_id=PAYEE.peer_id)

    async with open_pair(tmp_path) as pair:
        task_id, receipt = pair.issue(5)
        with pytest.raises(ZeroStateError, match="from a backup"):
            await pair.payer.pay(channel_id, Minor(5), task_id=task_id, receipt=receipt)
        assert (await pair.payee.get(channel_id)).nonce == 0


async def pay(pair, channel_id, amount):
    task_id, receipt = pair.issue(amount)
    payment = await pair.payer.pay(
        channel_id, Minor(amount), task_id=task_id, receipt=receipt
    )
    return payment.nonce


@pytest.mark.parametrize("behind", ["payer", "payee"])
async def test_restored_party_adopts_latest_state_and_resumes(tmp_path, behind):
    data_dir, backup = tmp_path / behind, tmp_path / "backup.db"
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        assert await pay(pair, channel_id, 7) == 1
    back_up_store(data_dir, backup)
    async with open_pair(tmp_path) as pair:
        assert await pay(pair, channel_id, 5) == 2
    (data_dir / STORE).unlink()
    identity = PAYER if behind == "payer" else PAYEE
    address = read_key_info(data_dir).address
    restore_store(backup, data_dir, address=address, peer_id=identity.peer_id)

    async with open_pair(tmp_path) as pair:
        restored_manager = getattr(pair, behind)
        assert (await restored_manager.get(channel_id)).nonce == 1
        await pair.payer.synchronise(PAYEE.peer_id)
        assert (await restored_manager.get(channel_id)).nonce == 2
        assert await pay(pair, channel_id, 3) == 3
        for manager in (pair.payer, pair.payee):
            assert (await manager.get(channel_id)).balance_payee == 15


@pytest.mark.parametrize("behind", ["payer", "payee"])
async def test_payment_succeeds_once_after_a_stale_copy_takes_over(tmp_path, behind):
    async with open_pair(tmp_path) as pair:
        channel_id = await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
    shutil.copytree(tmp_path / behind, tmp_path / "copy")
    async with open_pair(tmp_path) as pair:
        await pay(pair, channel_id, 5)
    shutil.rmtree(tmp_path / behind)
    shutil.move(tmp_path / "copy", tmp_path / behind)

    async with open_pair(tmp_path) as pair:
        task_id, receipt = pair.issue(3)
        task = {"task_id": task_id, "receipt": receipt}
        if behind == "payer":
            with pytest.raises(StaleStateError, match="retry"):
                await pair.payer.pay(channel_id, Minor(3), **task)
        await pair.payer.pay(channel_id, Minor(3), **task)

        for manager in (pair.payer, pair.payee):
            assert (await manager.get(channel_id)).balance_payee == 8


async def test_restore_does_not_replace_existing_store(backed_up):
    restore(backed_up)
    before = snapshot(backed_up[1])
    with pytest.raises(ConfigError, match="newer than any backup"):
        restore(backed_up)
    assert snapshot(backed_up[1]) == before


@pytest.mark.parametrize("name", ["payments.db-wal", "payments.db-shm", STORE])
async def test_restore_rejects_leftover_sqlite_files(backed_up, tmp_path, name):
    (backed_up[1] / name).symlink_to(tmp_path / "nothing")
    before = snapshot(backed_up[1])
    with pytest.raises(ConfigError, match=f"{name}: this peer already has channels"):
        restore(backed_up)
    assert snapshot(backed_up[1]) == before


async def test_restore_rejects_backup_of_another_key_or_peer(backed_up):
    before = snapshot(backed_up[1])
    with pytest.raises(ConfigError, match="but the key belongs to"):
        restore(backed_up, address=EthKey.generate().address)
    with pytest.raises(ConfigError, match=f"but this is {STRANGER.peer_id}"):
        restore(backed_up, peer_id=STRANGER.peer_id)
    assert snapshot(backed_up[1]) == before
    assert restore(backed_up, peer_id=None) == 1


async def test_restore_from_invalid_file_changes_nothing(backed_up, tmp_path):
    before = snapshot(backed_up[1])
    backup, data_dir = backed_up
    with pytest.raises(ConfigError, match="no such file"):
        restore((tmp_path / "none.db", data_dir))
    empty = tmp_path / "empty.db"
    empty.touch()
    with pytest.raises(StoreCorruptError, match="not a channel store"):
        restore((empty, data_dir))
    half = tmp_path / "half.db"
    half.write_bytes(backup.read_bytes()[: backup.stat().st_size // 2])
    with pytest.raises(StoreCorruptError, match=r"half\.db"):
        restore((half, data_dir))
    junk = tmp_path / "junk.db"
    junk.write_bytes(b"no database at all, but long enough to look at" * 40)
    with pytest.raises(StoreCorruptError, match=r"junk\.db"):
        restore((junk, data_dir))
    newer = tmp_path / "newer.db"
    shutil.copy(backup, newer)
    with closing(sqlite3.connect(newer)) as connection:
        connection.execute("PRAGMA user_version = 99")
    with pytest.raises(ConfigError, match="schema 99"):
        restore((newer, data_dir))
    assert snapshot(data_dir) == before


async def test_restore_rejects_tampered_terms(backed_up):
    with closing(sqlite3.connect(backed_up[0])) as connection:
        connection.execute("UPDATE channels SET terms = x'00'")
        connection.commit()
    with pytest.raises(StoreCorruptError, match=r"backup\.db: channel"):
        restore(backed_up)
    assert not (backed_up[1] / STORE).exists()


async def test_restore_migrates_version_1_backup(backed_up, tmp_path):
    old = tmp_path / "old.db"
    with closing(sqlite3.connect(old)) as connection:
        for statement in SCHEMA.migrations[0]:
            connection.execute(statement)
        connection.execute("ATTACH ? AS now", (str(backed_up[0]),))
        connection.execute(
            "INSERT INTO channels SELECT channel_id, peer_id, role, terms, agreed, "
            "proposed, created_unix_ns FROM now.channels"
        )
        connection.commit()
    assert restore((old, backed_up[1])) == 1
    assert rows(backed_up[1] / STORE, "SELECT unsynced FROM channels") == [(1,)]
    assert {path.name for path in backed_up[1].iterdir()} == {"payment.key", STORE}


async def test_backup_fails_while_store_is_open(tmp_path):
    async with open_pair(tmp_path):
        with pytest.raises(StoreLockedError, match="another process has it open"):
            back_up_store(tmp_path / "payer", tmp_path / "backup.db")
    assert not (tmp_path / "backup.db").exists()


async def test_backup_does_not_overwrite_target(backed_up, tmp_path):
    restore(backed_up)
    names, content = set(snapshot(tmp_path)), backed_up[0].read_bytes()
    with pytest.raises(ConfigError, match="will not be overwritten"):
        back_up_store(backed_up[1], backed_up[0])
    with pytest.raises(ConfigError, match="cannot be written"):
        back_up_store(backed_up[1], tmp_path / "none" / "backup.db")
    assert backed_up[0].read_bytes() == content
    assert set(snapshot(tmp_path)) == names


def test_backup_fails_without_store(tmp_path):
    with pytest.raises(ConfigError, match="channel store does not exist"):
        back_up_store(tmp_path, tmp_path / "backup.db")


async def test_backup_includes_wal_left_by_crash(tmp_path):
    async with open_pair(tmp_path) as pair:
        await pair.payer.open_channel(PAYEE.peer_id, Minor(1000))
        crashed = tmp_path / "crashed"
        shutil.copytree(tmp_path / "payer", crashed)
    assert (crashed / f"{STORE}-wal").stat().st_size > 0
    assert back_up_store(crashed, tmp_path / "backup.db") == 1
    with closing(open_database(crashed / STORE, SCHEMA)) as connection:
        assert connection.execute("SELECT count(*) FROM channels").fetchone() == (1,)


async def test_unwritable_restore_directory_is_reported(backed_up, tmp_path):
    with pytest.raises(ConfigError, match="cannot be written"):
        restore_store(
            backed_up[0],
            tmp_path / "none",
            address=EthKey.generate().address,
            peer_id=None,
        )
