"""Write-ahead journal of signed transactions.

A signed transaction can be mined at any time, so each is persisted before it is sent
and is resent after a crash.
"""

import sqlite3
from dataclasses import dataclass
from enum import Enum
from pathlib import Path
from typing import Final, final

from zerostate._base.sqlite import (
    Schema,
    open_database,
    transaction,
    translate_errors,
)
from zerostate.errors import StoreCorruptError
from zerostate.evidence.ethereum import EthAddress
from zerostate.payment.chain.model import BlockHash, BlockRef, TxHash
from zerostate.payment.chain.transactions import Fees, TxRequest

RETAINED_TRANSACTIONS: Final = 10_000
"""Confirmed transactions to retain: about 10 MB, far more than a reorg can drop."""

LOCK_WAIT_S: Final = 2.0

_VERSION_1: Final = """
CREATE TABLE transactions (
    tx_hash TEXT PRIMARY KEY,
    first_hash TEXT NOT NULL,
    chain TEXT NOT NULL,
    sender TEXT NOT NULL,
    nonce INTEGER NOT NULL,
    receiver TEXT,
    value_wei TEXT NOT NULL,
    data BLOB NOT NULL,
    gas INTEGER NOT NULL,
    max_wei TEXT NOT NULL,
    tip_wei TEXT NOT NULL,
    raw BLOB NOT NULL,
    status TEXT NOT NULL,
    block_number INTEGER,
    block_hash TEXT
)
"""
SCHEMA: Final = Schema("transaction journal", ((_VERSION_1,),))

_COLUMNS: Final = (
    "tx_hash, first_hash, nonce, receiver, value_wei, data, gas, max_wei, tip_wei, "
    "raw, status, block_number, block_hash"
)


class TxStatus(Enum):
    PENDING = "pending"
    CONFIRMED = "confirmed"
    LOST = "lost"
    """Another transaction with the same nonce was mined."""


@dataclass(frozen=True, slots=True)
class SentTx:
    """A signed transaction, which may or may not have been sent."""

    tx_hash: TxHash
    first_hash: TxHash
    """Hash of the original transaction; it and its replacements share a nonce (a family)."""

    nonce: int
    request: TxRequest
    gas: int
    fees: Fees
    raw: bytes
    status: TxStatus = TxStatus.PENDING
    block: BlockRef | None = None
    """The block in which the transaction was confirmed."""


@final
class Journal:
    """Journal of one account on one chain. Not thread-safe.

    Writes are durable on return, and raise StoreUnavailableError on disk failure.
    """

    def __init__(
        self, connection: sqlite3.Connection, chain: str, sender: EthAddress
    ) -> None:
        self._connection = connection
        self._scope = (chain, sender)

    @classmethod
    def open(cls, path: Path, *, chain: str, sender: EthAddress) -> "Journal":
        """Open and lock the journal at `path`, creating it if necessary.

        `chain` must be unique even among chains that reuse a chain id.

        Raises:
            ConfigError: The journal was written by a newer version.
            StoreLockedError: Another process has it open and would reuse our nonces.
            StoreCorruptError: It is not a journal.
            StoreUnavailableError: It cannot be opened or created.
        """
        connection = open_database(path, SCHEMA, lock_wait_s=LOCK_WAIT_S)
        return cls(connection, chain, sender)

    def close(self) -> None:
        self._connection.close()

    def add(self, tx: SentTx) -> None:
        """Persist a transaction; call this before sending it."""
        self._execute(
            "INSERT INTO transactions VALUES (?,?,?,?,?,?,?,?,?,?,?,?,?,?,?)",
            tx.tx_hash,
            tx.first_hash,
            *self._scope,
            tx.nonce,
            tx.request.to,
            str(tx.request.value_wei),
            tx.request.data,
            tx.gas,
            str(tx.fees.max_wei),
            str(tx.fees.tip_wei),
            tx.raw,
            tx.status.value,
            None,
            None,
        )

    def forget(self, tx_hash: TxHash) -> None:
        """Delete a transaction that the node permanently rejected."""
        self._execute("DELETE FROM transactions WHERE tx_hash = ?", tx_hash)

    def family(self, first_hash: TxHash) -> tuple[SentTx, ...]:
        """Return a transaction and its replacements, oldest first."""
        return self._select("first_hash = ? ORDER BY rowid", first_hash)

    def of(self, tx_hash: TxHash) -> tuple[SentTx, ...]:
        """Return the family of `tx_hash`, or an empty tuple if it is unknown."""
        rows = self._select("tx_hash = ?", tx_hash)
        return self.family(rows[0].first_hash) if rows else ()

    def confirmed(self, tx: SentTx, block: BlockRef) -> None:
        """Mark `tx` as confirmed and the rest of its family as lost."""
        with translate_errors(SCHEMA.name), transaction(self._connection):
            self._connection.execute(
                "UPDATE transactions SET status = 'lost' WHERE first_hash = ?",
                (tx.first_hash,),
            )
            self._connection.execute(
                "UPDATE transactions SET status = 'confirmed', block_number = ?, "
                "block_hash = ? WHERE tx_hash = ?",
                (block.number, block.hash, tx.tx_hash),
            )
            self._connection.execute(
                "DELETE FROM transactions WHERE status != 'pending' AND rowid <= "
                "(SELECT max(rowid) FROM transactions) - ?",
                (RETAINED_TRANSACTIONS,),
            )

    def mark_pending(self, first_hash: TxHash) -> None:
        """Mark a family as pending after a reorg dropped it."""
        self._execute(
            "UPDATE transactions SET status = 'pending', block_number = NULL, "
            "block_hash = NULL WHERE first_hash = ?",
            first_hash,
        )

    def lost(self, first_hash: TxHash) -> None:
        """Mark a family as lost because another transaction used its nonce."""
        self._execute(
            "UPDATE transactions SET status = 'lost' WHERE first_hash = ?", first_hash
        )

    def pending(self) -> tuple[SentTx, ...]:
        """Return the latest member of each pending family, ordered by nonce."""
        return _newest(self._select("status = 'pending' ORDER BY nonce, rowid"))

    def signed_from(self, nonce: int) -> tuple[SentTx, ...]:
        """Return the latest transaction of each pending or confirmed family, starting at `nonce`."""
        return _newest(
            self._select("status != 'lost' AND nonce >= ? ORDER BY nonce, rowid", nonce)
        )

    def highest_nonce(self, request: TxRequest) -> int | None:
        """Return the highest nonce used for `request`, ignoring lost transactions."""
        with translate_errors(SCHEMA.name):
            row = self._connection.execute(
                "SELECT max(nonce) FROM transactions "
                "WHERE chain = ? AND sender = ? AND status != 'lost' "
                "AND receiver IS ? AND value_wei = ? AND data = ?",
                (*self._scope, request.to, str(request.value_wei), request.data),
            ).fetchone()
        return None if row[0] is None else int(row[0])

    def confirmed_since(self, number: int) -> tuple[SentTx, ...]:
        """Return transactions that were confirmed in block `number` or later, by nonce."""
        return self._select(
            "status = 'confirmed' AND block_number >= ? ORDER BY nonce", number
        )

    def next_nonce(self) -> int:
        """Return the highest used nonce plus one, or 0 if the journal is empty."""
        with translate_errors(SCHEMA.name):
            row = self._connection.execute(
                "SELECT max(nonce) FROM transactions "
                "WHERE chain = ? AND sender = ? AND status != 'lost'",
                self._scope,
            ).fetchone()
        return 0 if row[0] is None else int(row[0]) + 1

    def _execute(self, statement: str, *values: object) -> None:
        # Outside BEGIN, each statement autocommits.
        with translate_errors(SCHEMA.name):
            self._connection.execute(statement, values)

    def _select(self, where: str, *values: object) -> tuple[SentTx, ...]:
        statement = (
            f"SELECT {_COLUMNS} FROM transactions "  # noqa: S608  # both are constants of this module
            f"WHERE chain = ? AND sender = ? AND {where}"
        )
        with translate_errors(SCHEMA.name):
            rows = self._connection.execute(
                statement, (*self._scope, *values)
            ).fetchall()
        return tuple(map(_from_row, rows))


def _newest(transactions: tuple[SentTx, ...]) -> tuple[SentTx, ...]:
    newest: dict[TxHash, SentTx] = {}
    for tx in transactions:
        newest[tx.first_hash] = tx
    return tuple(newest.values())


def _from_row(row: tuple[object, ...]) -> SentTx:
    (tx_hash, first, nonce, to, value, data, gas, max_fee, tip, raw, status, *block) = (
        row
    )
    number, block_hash = block
    return SentTx(
        tx_hash=TxHash(str(tx_hash)),
        first_hash=TxHash(str(first)),
        nonce=int(str(nonce)),
        request=TxRequest(
            EthAddress(str(to)) if to is not None else None,
            int(str(value)),
            _bytes(data),
        ),
        gas=int(str(gas)),
        fees=Fees(int(str(max_fee)), int(str(tip))),
        raw=_bytes(raw),
        status=TxStatus(status),
        block=None
        if number is None
        else BlockRef(int(str(number)), BlockHash(str(block_hash))),
    )


def _bytes(value: object) -> bytes:
    if not isinstance(value, bytes):
        raise StoreCorruptError(
            f"corrupt transaction journal: expected bytes, got {type(value).__name__}"
        )
    return value
