"""Backup and restore of the channel store.

A backup is stale as soon as it is made. Signing from a stale state would produce two
states with the same nonce, and the counterparty could use either. A restored store
therefore rejects new signatures on each channel until the counterparty has reported its
latest state (`channel_sync`).
"""

import os
import shutil
import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from typing import Final

from zerostate._base.files import create_sibling_draft, publish
from zerostate._base.sqlite import open_database, transaction, translate_errors
from zerostate.errors import ConfigError, EvidenceError, StoreCorruptError
from zerostate.evidence.channel import open_terms
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import PeerId
from zerostate.payment.config import STORE_FILE
from zerostate.payment.store.schema import SCHEMA

LOCK_WAIT_S: Final = 1.0

_SIDE_FILES: Final = ("", "-wal", "-shm", "-journal")


def back_up_store(data_dir: Path, target: Path) -> int:
    """Atomically copy a peer's channel store to a private file.

    No node may be running in the directory. An older store is migrated first.

    Returns:
        The number of channels in it.

    Raises:
        ConfigError: There is no store, a newer version wrote it, or `target` exists or
            cannot be written.
        StoreLockedError: A node is running there.
        StoreError: The store cannot be read.
    """
    path = data_dir / STORE_FILE
    if not path.is_file():
        raise ConfigError(f"{path}: channel store does not exist")
    try:
        with closing(open_database(path, SCHEMA, lock_wait_s=LOCK_WAIT_S)) as source:
            draft = create_sibling_draft(target)
            try:
                with translate_errors(SCHEMA.name, path):
                    _copy(source, draft)
                    count = _count(source)
                publish(draft, target)
            finally:
                draft.unlink(missing_ok=True)
    except FileExistsError as exc:
        raise ConfigError(
            f"{target}: already exists and will not be overwritten"
        ) from exc
    except OSError as exc:
        raise ConfigError(f"{target}: cannot be written: {exc.strerror}") from exc
    return count


def restore_store(
    source: Path, data_dir: Path, *, address: EthAddress, peer_id: PeerId | None
) -> int:
    """Restore a peer's channel store from a backup, and mark its channels as unsynced.

    No node may be running in the directory. `source` is not modified.

    Args:
        address: The peer's payment address, which must be a party to every channel.
        peer_id: The peer's id, which must also match; None if it has no identity yet.

    Returns:
        The number of restored channels.

    Raises:
        ConfigError: `source` is missing, belongs to another peer or is from a newer
            version; the peer already has a channel store; or the write failed. Nothing
            was changed.
        StoreCorruptError: `source` is corrupt or is not a channel store.
        StoreError: `source` cannot be read.
    """
    path = data_dir / STORE_FILE
    check_no_store(data_dir)
    if not source.is_file():
        raise ConfigError(f"{source}: no such file")
    try:
        folder = Path(tempfile.mkdtemp(prefix=".restore-", dir=data_dir))
        try:
            draft = create_sibling_draft(folder / STORE_FILE)
            with translate_errors(SCHEMA.name, source):
                _copy_from(source, draft)
            count = _prepare(draft, source, address=address, peer_id=peer_id)
            publish(draft, path)
        finally:
            shutil.rmtree(folder, ignore_errors=True)
    except OSError as exc:
        raise ConfigError(f"{path}: cannot be written: {exc.strerror}") from exc
    return count


def check_no_store(data_dir: Path) -> None:
    """Raise `ConfigError` if a channel store or one of its sidecar files exists."""
    for suffix in _SIDE_FILES:
        path = data_dir / f"{STORE_FILE}{suffix}"
        if os.path.lexists(path):
            raise ConfigError(
                f"{path}: this peer already has channels, which are newer than any "
                "backup; move the file to a safe location or use another directory"
            )


def _copy(source: sqlite3.Connection, draft: Path) -> None:
    with closing(sqlite3.connect(draft, isolation_level=None)) as target:
        source.backup(target)
        # Produce a single file; sidecar files are easily lost.
        target.execute("PRAGMA journal_mode = DELETE")


def _copy_from(source: Path, draft: Path) -> None:
    location = f"{source.absolute().as_uri()}?mode=ro"
    with closing(sqlite3.connect(location, uri=True, timeout=LOCK_WAIT_S)) as opened:
        _copy(opened, draft)


def _prepare(
    draft: Path, source: Path, *, address: EthAddress, peer_id: PeerId | None
) -> int:
    """Validate the copy, mark it as unsynced, and return its channel count."""
    with (
        translate_errors(SCHEMA.name, source),
        closing(sqlite3.connect(draft, isolation_level=None)) as copied,
    ):
        ((verdict,),) = copied.execute("PRAGMA quick_check(1)")
        tables = {name for (name,) in copied.execute("SELECT name FROM sqlite_schema")}
    if verdict != "ok":
        raise StoreCorruptError(f"{source}: database is corrupt: {verdict}")
    if not {"channels", "payments"} <= tables:
        raise StoreCorruptError(f"{source}: not a channel store")
    with (
        closing(open_database(draft, SCHEMA)) as connection,
        translate_errors(SCHEMA.name, source),
    ):
        _check_owner(connection, source, address=address, peer_id=peer_id)
        with transaction(connection):
            connection.execute("UPDATE channels SET unsynced = 1")
        connection.execute("PRAGMA journal_mode = DELETE")
        return _count(connection)


def _check_owner(
    connection: sqlite3.Connection,
    source: Path,
    *,
    address: EthAddress,
    peer_id: PeerId | None,
) -> None:
    for channel_id, role, encoded in connection.execute(
        "SELECT channel_id, role, terms FROM channels"
    ):
        try:
            terms = open_terms(encoded)
        except EvidenceError as exc:
            raise StoreCorruptError(f"{source}: channel {channel_id}: {exc}") from exc
        is_payer = role == "payer"
        owner_address = terms.payer_address if is_payer else terms.payee_address
        # The terms lack the payee's address until the payee has responded.
        if owner_address not in {address, None}:
            raise ConfigError(
                f"{source}: holds channels of {owner_address}, but the key belongs to {address}"
            )
        owner_id = terms.payer if is_payer else terms.payee
        if peer_id not in {owner_id, None}:
            raise ConfigError(
                f"{source}: holds channels of peer {owner_id}, but this is {peer_id}; "
                "restore that peer's identity.key first"
            )


def _count(connection: sqlite3.Connection) -> int:
    ((count,),) = connection.execute("SELECT count(*) FROM channels")
    return int(count)
