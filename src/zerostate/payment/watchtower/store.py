"""SQLite store for the watchtower.

It contains each channel's latest co-signed state and the event follower's checkpoints.
Each call is one transaction, durable on return.
"""

import sqlite3
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from enum import StrEnum
from pathlib import Path
from typing import Final, Self, TypeVar, final

import trio

from zerostate._base.sqlite import (
    Schema,
    open_database,
    transaction,
    translate_errors,
)
from zerostate.errors import StoreCorruptError
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.chain import BlockHash, BlockRef

MAX_CHECKPOINTS: Final = 512
"""Checkpoints retained for resuming after a reorg: about 90 minutes on Ethereum."""

_VERSION_1: Final = (
    """
    CREATE TABLE channels (
        channel_id TEXT PRIMARY KEY,
        payer TEXT NOT NULL,
        payee TEXT NOT NULL,
        nonce INTEGER NOT NULL,
        state BLOB NOT NULL,
        phase TEXT NOT NULL CHECK (phase IN ('open', 'closing', 'settled'))
    ) STRICT
    """,
    "CREATE INDEX channels_of_payer ON channels (payer)",
    "CREATE INDEX channels_of_payee ON channels (payee)",
    "CREATE INDEX channels_in_phase ON channels (phase)",
    "CREATE TABLE blocks (number INTEGER PRIMARY KEY, hash TEXT NOT NULL) STRICT",
)
SCHEMA: Final = Schema("watchtower store", (_VERSION_1,))

T = TypeVar("T")


class Phase(StrEnum):
    """Last observed on-chain status of a channel; may be stale."""

    OPEN = "open"
    CLOSING = "closing"
    SETTLED = "settled"


class Admission(StrEnum):
    """Result of admitting a channel: accepted, or the limit that was reached."""

    ADMITTED = "admitted"
    FULL = "full"
    OWNER_FULL = "owner_full"


@dataclass(frozen=True, slots=True)
class WatchedChannel:
    """The latest state of a watched channel."""

    channel_id: ChannelId
    payer: EthAddress
    payee: EthAddress
    nonce: int
    state: bytes
    """The encoded state, verified on submission."""

    phase: Phase


@final
class TowerStore:
    """The watchtower's database. I/O runs in a worker thread.

    On disk failure, every method raises StoreUnavailableError and has no effect.
    Cancellation: a call that has started runs to completion and takes effect.
    """

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()

    @classmethod
    async def open(cls, path: Path) -> Self:
        """Open the store at `path`; create it if it does not exist.

        Raises:
            ConfigError: The store was written by a newer version.
            StoreLockedError: Another watchtower has it open.
            StoreCorruptError: It is not a watchtower's store.
            StoreUnavailableError: The disk failed.
        """
        return cls(await trio.to_thread.run_sync(open_database, path, SCHEMA))

    async def close(self) -> None:
        with trio.CancelScope(shield=True):
            await self._run(lambda connection: connection.close())

    async def get(self, channel_id: ChannelId) -> WatchedChannel | None:
        query = (
            "SELECT channel_id, payer, payee, nonce, state, phase FROM channels "
            "WHERE channel_id = ?"
        )
        row = await self._run(
            lambda conn: conn.execute(query, (channel_id,)).fetchone()
        )
        return None if row is None else _row(row)

    async def in_phases(self, *phases: Phase) -> tuple[ChannelId, ...]:
        marks = ", ".join("?" * len(phases))
        query = f"SELECT channel_id FROM channels WHERE phase IN ({marks})"  # noqa: S608  # question marks
        rows = await self._run(lambda conn: conn.execute(query, phases).fetchall())
        return tuple(ChannelId(str(channel_id)) for (channel_id,) in rows)

    async def open_after(
        self, channel_id: ChannelId, *, limit: int
    ) -> tuple[ChannelId, ...]:
        """Return the next open channels after `channel_id`, ordered by id."""
        query = (
            "SELECT channel_id FROM channels WHERE channel_id > ? AND phase = 'open' "
            "ORDER BY channel_id LIMIT ?"
        )
        values = channel_id, limit
        rows = await self._run(lambda conn: conn.execute(query, values).fetchall())
        return tuple(ChannelId(str(row_id)) for (row_id,) in rows)

    async def count(self) -> int:
        query = "SELECT count(*) FROM channels"
        return int(await self._run(lambda conn: conn.execute(query).fetchone()[0]))

    async def upsert(
        self, watched: WatchedChannel, *, max_channels: int, max_per_owner: int
    ) -> Admission:
        """Save a state, replacing any older one for its channel.

        The limits apply to new channels, and are checked in the same transaction.
        """
        return await self._run(
            lambda conn: _upsert(conn, watched, max_channels, max_per_owner)
        )

    async def forget(self, channel_id: ChannelId) -> None:
        query = "DELETE FROM channels WHERE channel_id = ?"
        await self._run(lambda conn: conn.execute(query, (channel_id,)))

    async def set_phases(
        self, phases: Iterable[tuple[ChannelId, Phase]]
    ) -> frozenset[ChannelId]:
        """Update the phases of several channels, and return those that are watched."""
        seen = tuple(phases)
        if not seen:
            return frozenset()
        return await self._run(lambda conn: _set_phases(conn, seen))

    async def newest(self) -> BlockRef | None:
        """Return the latest checkpoint, or None on first start."""
        query = "SELECT number, hash FROM blocks ORDER BY number DESC LIMIT 1"
        row = await self._run(lambda conn: conn.execute(query).fetchone())
        return None if row is None else BlockRef(int(row[0]), BlockHash(str(row[1])))

    async def advance(self, block: BlockRef) -> None:
        await self._run(lambda conn: _advance(conn, block))

    async def rewind(self, blocks: int, /) -> None:
        """Discard the latest `blocks` checkpoints."""
        query = (
            "DELETE FROM blocks WHERE number IN "
            "(SELECT number FROM blocks ORDER BY number DESC LIMIT ?)"
        )
        await self._run(lambda conn: conn.execute(query, (blocks,)))

    async def _run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        def locked() -> T:
            with self._lock, translate_errors(SCHEMA.name):
                return work(self._connection)

        return await trio.to_thread.run_sync(locked)


def _upsert(
    connection: sqlite3.Connection,
    watched: WatchedChannel,
    max_channels: int,
    max_per_owner: int,
) -> Admission:
    with transaction(connection):
        updated = connection.execute(
            "UPDATE channels SET nonce = ?, state = ? "
            "WHERE channel_id = ? AND nonce < ?",
            (watched.nonce, watched.state, watched.channel_id, watched.nonce),
        )
        known = connection.execute(
            "SELECT 1 FROM channels WHERE channel_id = ?", (watched.channel_id,)
        )
        if updated.rowcount or known.fetchone():
            return Admission.ADMITTED
        ((total,),) = connection.execute("SELECT count(*) FROM channels")
        if total >= max_channels:
            return Admission.FULL
        for owner in (watched.payer, watched.payee):
            ((count,),) = connection.execute(
                "SELECT (SELECT count(*) FROM channels WHERE payer = ?1) "
                "+ (SELECT count(*) FROM channels WHERE payee = ?1)",
                (owner,),
            )
            if count >= max_per_owner:
                return Admission.OWNER_FULL
        connection.execute(
            "INSERT INTO channels VALUES (?, ?, ?, ?, ?, ?)",
            (
                watched.channel_id,
                watched.payer,
                watched.payee,
                watched.nonce,
                watched.state,
                watched.phase,
            ),
        )
    return Admission.ADMITTED


def _set_phases(
    connection: sqlite3.Connection, phases: tuple[tuple[ChannelId, Phase], ...]
) -> frozenset[ChannelId]:
    query = "UPDATE channels SET phase = ? WHERE channel_id = ?"
    with transaction(connection):
        return frozenset(
            channel_id
            for channel_id, phase in phases
            if connection.execute(query, (phase, channel_id)).rowcount
        )


def _advance(connection: sqlite3.Connection, block: BlockRef) -> None:
    with transaction(connection):
        connection.execute(
            "INSERT OR REPLACE INTO blocks VALUES (?, ?)", (block.number, block.hash)
        )
        connection.execute(
            "DELETE FROM blocks WHERE number NOT IN "
            "(SELECT number FROM blocks ORDER BY number DESC LIMIT ?)",
            (MAX_CHECKPOINTS,),
        )


def _row(row: tuple[object, ...]) -> WatchedChannel:
    channel_id, payer, payee, nonce, state, phase = row
    if not isinstance(state, bytes):
        raise StoreCorruptError(
            f"corrupt watchtower state: expected bytes, got {type(state).__name__}"
        )
    return WatchedChannel(
        ChannelId(str(channel_id)),
        EthAddress(str(payer)),
        EthAddress(str(payee)),
        int(str(nonce)),
        state,
        Phase(str(phase)),
    )
