"""The states that a watchtower holds, in SQLite.

It has the newest co-signed state of each channel, and the blocks whose events were
handled. Each call is one transaction, and on disk when it returns.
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
    mapped_errors,
    open_database,
    transaction,
)
from zerostate.errors import StoreCorruptError
from zerostate.evidence.ethereum import EthAddress
from zerostate.ids import ChannelId
from zerostate.payment.chain import BlockHash, BlockRef

KEPT_BLOCKS: Final = 512
"""Blocks that are remembered, to continue from after a reorganisation: an hour and a half
of Ethereum."""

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
SCHEMA: Final = Schema("watchtower's states", (_VERSION_1,))
"""The file's schema."""

T = TypeVar("T")


class Phase(StrEnum):
    """The status of a channel when it was last seen on the chain; only a hint."""

    OPEN = "open"
    CLOSING = "closing"
    SETTLED = "settled"


class Admission(StrEnum):
    """Whether a channel is watched, or which limit prevents it."""

    ADMITTED = "admitted"
    FULL = "full"
    OWNER_FULL = "owner_full"


@dataclass(frozen=True, slots=True)
class WatchedChannel:
    """The newest state of one channel."""

    channel_id: ChannelId
    payer: EthAddress
    payee: EthAddress
    nonce: int
    state: bytes
    """As it was submitted, and verified then."""

    phase: Phase


@final
class TowerStore:
    """The watchtower's file. Every method runs in a worker thread.

    If the disk fails, every method raises StoreUnavailableError and changes nothing.
    Cancellation: a call that has started is finished, and its effect stays.
    """

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._lock = threading.Lock()

    @classmethod
    async def open(cls, path: Path) -> Self:
        """Open the store at `path`; create it if it does not exist.

        Raises:
            ConfigError: A newer version of this program wrote it.
            StoreLockedError: Another watchtower has it open.
            StoreCorruptError: It is not a watchtower's store.
            StoreUnavailableError: The disk failed.
        """
        return cls(await trio.to_thread.run_sync(open_database, path, SCHEMA))

    async def close(self) -> None:
        """Close the store; calling this again does nothing."""
        with trio.CancelScope(shield=True):
            await self._run(lambda connection: connection.close())

    async def get(self, channel_id: ChannelId) -> WatchedChannel | None:
        """Return the newest state of a channel, if there is one."""
        query = (
            "SELECT channel_id, payer, payee, nonce, state, phase FROM channels "
            "WHERE channel_id = ?"
        )
        row = await self._run(
            lambda conn: conn.execute(query, (channel_id,)).fetchone()
        )
        return None if row is None else _row(row)

    async def in_phases(self, *phases: Phase) -> tuple[ChannelId, ...]:
        """Return the channels in one of `phases`."""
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
        return tuple(ChannelId(str(found)) for (found,) in rows)

    async def count(self) -> int:
        """Return the number of watched channels."""
        query = "SELECT count(*) FROM channels"
        return int(await self._run(lambda conn: conn.execute(query).fetchone()[0]))

    async def keep(
        self, watched: WatchedChannel, *, max_channels: int, max_per_owner: int
    ) -> Admission:
        """Save a state, which replaces an older one of its channel.

        The limits apply to new channels, and are checked in the same transaction.
        """
        return await self._run(
            lambda conn: _keep(conn, watched, max_channels, max_per_owner)
        )

    async def forget(self, channel_id: ChannelId) -> None:
        """Stop watching a channel."""
        query = "DELETE FROM channels WHERE channel_id = ?"
        await self._run(lambda conn: conn.execute(query, (channel_id,)))

    async def set_phases(
        self, phases: Iterable[tuple[ChannelId, Phase]]
    ) -> frozenset[ChannelId]:
        """Save the status of several channels; return those of them that are watched."""
        seen = tuple(phases)
        if not seen:
            return frozenset()
        return await self._run(lambda conn: _set_phases(conn, seen))

    async def newest(self) -> BlockRef | None:
        """Return the newest block whose events were handled; None at the first start."""
        query = "SELECT number, hash FROM blocks ORDER BY number DESC LIMIT 1"
        row = await self._run(lambda conn: conn.execute(query).fetchone())
        return None if row is None else BlockRef(int(row[0]), BlockHash(str(row[1])))

    async def advance(self, block: BlockRef) -> None:
        """Add `block`, which becomes the newest."""
        await self._run(lambda conn: _advance(conn, block))

    async def rewind(self, blocks: int, /) -> None:
        """Forget the newest `blocks`."""
        query = (
            "DELETE FROM blocks WHERE number IN "
            "(SELECT number FROM blocks ORDER BY number DESC LIMIT ?)"
        )
        await self._run(lambda conn: conn.execute(query, (blocks,)))

    async def _run(self, work: Callable[[sqlite3.Connection], T]) -> T:
        def locked() -> T:
            with self._lock, mapped_errors(SCHEMA.name):
                return work(self._connection)

        return await trio.to_thread.run_sync(locked)


def _keep(
    connection: sqlite3.Connection,
    watched: WatchedChannel,
    max_channels: int,
    max_per_owner: int,
) -> Admission:
    with transaction(connection):
        done = connection.execute(
            "UPDATE channels SET nonce = ?, state = ? "
            "WHERE channel_id = ? AND nonce < ?",
            (watched.nonce, watched.state, watched.channel_id, watched.nonce),
        )
        known = connection.execute(
            "SELECT 1 FROM channels WHERE channel_id = ?", (watched.channel_id,)
        )
        if done.rowcount or known.fetchone():
            return Admission.ADMITTED
        ((in_all,),) = connection.execute("SELECT count(*) FROM channels")
        if in_all >= max_channels:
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
            (KEPT_BLOCKS,),
        )


def _row(row: tuple[object, ...]) -> WatchedChannel:
    channel_id, payer, payee, nonce, state, phase = row
    if not isinstance(state, bytes):
        raise StoreCorruptError(
            "a state in the watchtower's store is not a byte string"
        )
    return WatchedChannel(
        ChannelId(str(channel_id)),
        EthAddress(str(payer)),
        EthAddress(str(payee)),
        int(str(nonce)),
        state,
        Phase(str(phase)),
    )
