"""Row mapping and batched writes for channels and payments.

Rows are written with multi-row statements, because each statement releases and
reacquires the GIL, which takes much longer than writing a row.
"""

import sqlite3
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache
from itertools import groupby
from typing import Any, Final, TypeVar

from zerostate._base.group_commit import Change
from zerostate.errors import InternalError, StoreCorruptError
from zerostate.evidence.channel import with_terms, without_terms
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.payment.lifecycle import Lifecycle, Phase, decode_pending, encode_pending
from zerostate.units import Minor

LIFECYCLE_COLUMNS: Final = (
    "phase, window_s, expires_unix_s, deposit_payee, withdrawn_payer, "
    "withdrawn_payee, base_nonce, pending, deadline_s, tx_hash, settlement"
)

CHANNEL_COLUMNS: Final = "channel_id, peer_id, role, terms, agreed, proposed"

CHANNELS: Final = (
    f"SELECT {CHANNEL_COLUMNS}, unsynced, {LIFECYCLE_COLUMNS} FROM channels "  # noqa: S608  # constants
    "LEFT JOIN lifecycle USING (channel_id)"
)
"""Selects the columns that `channel_row` expects."""

PAYMENT_COLUMNS: Final = (
    "task_id, channel_id, nonce, state, status, trace_context, interim, paid"
)

_SHARED_STATE: Final = (
    "(SELECT other.state FROM payments AS other WHERE other.nonce = payments.nonce "
    "AND other.channel_id = payments.channel_id AND other.state IS NOT NULL)"
)

PAYMENTS: Final = (
    "SELECT task_id, channel_id, nonce, "  # noqa: S608  # constants
    f"ifnull(state, {_SHARED_STATE}), status, trace_context, interim, paid, terms "
    "FROM payments JOIN channels USING (channel_id)"
)
"""Selects the columns that `payment_row` expects."""

UNFUNDED_TTL_S: Final = 3600
"""Time after which a payee abandons an unfunded proposal, so peers cannot fill the store."""


MAX_ROWS: Final = 64
"""Maximum rows per statement; a power of two.

SQLite accepts 32,766 parameters, and each distinct statement is cached.
"""

T = TypeVar("T")

_CHANNEL_VALUES: Final = "(?, ?, ?, ?, ?, ?, ?, ?)"
_PAYMENT_VALUES: Final = "(?, ?, ?, ?, ?, ?, ?, ?, ?)"


def lifecycle_of(row: tuple[object, ...]) -> Lifecycle | None:
    """Decode `LIFECYCLE_COLUMNS`, or return None for an unfunded channel.

    Raises:
        StoreCorruptError: The row is corrupt.
    """
    phase, *numbers, pending, deadline_s, tx_hash, settlement = row
    if phase is None:
        return None
    try:
        window_s, expires_unix_s, deposit_payee, *withdrawn, base_nonce = (
            int(str(number)) for number in numbers
        )
        # `deadline_s` stores either time; the send time is irrelevant in a dispute.
        is_disputed = phase == Phase.DISPUTED
        end_s = None if deadline_s is None else int(str(deadline_s))
        return Lifecycle(
            phase=Phase(str(phase)),
            window_s=window_s,
            expires_unix_s=expires_unix_s,
            deposit_payee=Minor(deposit_payee),
            withdrawn_payer=Minor(withdrawn[0]),
            withdrawn_payee=Minor(withdrawn[1]),
            base_nonce=base_nonce,
            pending=decode_pending(pending if isinstance(pending, bytes) else None),
            send_unix_s=None if is_disputed else end_s,
            window_end_s=end_s if is_disputed else None,
            tx_hash=None if tx_hash is None else str(tx_hash),
            settlement=None if settlement is None else str(settlement),
        )
    except ValueError as exc:
        raise StoreCorruptError(f"corrupt channel lifecycle: {exc}") from exc


def save_lifecycle(
    connection: sqlite3.Connection, channel_id: ChannelId, life: Lifecycle
) -> None:
    connection.execute(
        f"INSERT OR REPLACE INTO lifecycle (channel_id, {LIFECYCLE_COLUMNS}) "  # noqa: S608  # a constant
        "VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        (
            channel_id,
            life.phase,
            life.window_s,
            life.expires_unix_s,
            life.deposit_payee,
            life.withdrawn_payer,
            life.withdrawn_payee,
            life.base_nonce,
            encode_pending(life.pending),
            life.window_end_s if life.phase is Phase.DISPUTED else life.send_unix_s,
            life.tx_hash,
            life.settlement,
        ),
    )


def count_live(connection: sqlite3.Connection, peer_id: PeerId) -> tuple[int, int]:
    """Count the unsettled channels, in total and with `peer_id`."""
    ((total, with_peer),) = connection.execute(
        "SELECT count(*), count(CASE WHEN peer_id = ? THEN 1 END) FROM channels "
        "LEFT JOIN lifecycle USING (channel_id) WHERE phase IS NOT 'settled'",
        (peer_id,),
    )
    return int(total), int(with_peer)


def due_channels(
    connection: sqlite3.Connection, now_unix_s: int, *, limit: int, skip: int = 0
) -> tuple[ChannelId, ...]:
    """Return channels that may need maintenance, by urgency and age.

    Includes channels that are closing, have a pending proposal, need a deposit, have
    expired, or were proposed to this peer `UNFUNDED_TTL_S` ago and never funded.
    `limit` and `skip` paginate the result.
    """
    rows = connection.execute(
        "SELECT channel_id FROM lifecycle JOIN channels USING (channel_id) "
        "WHERE phase IN ('closing', 'disputed') "
        "OR (phase = 'open' AND (pending IS NOT NULL OR expires_unix_s <= :now_s "
        "OR (deposit_payee > 0 AND role = 'payee'))) "
        "OR (phase = 'opening' AND (expires_unix_s <= :now_s OR (role = 'payee' "
        "AND created_unix_ns <= (:now_s - :kept_s) * 1000000000))) "
        "ORDER BY phase != 'disputed', phase = 'opening', created_unix_ns, channel_id "
        "LIMIT :limit OFFSET :skip",
        {
            "now_s": now_unix_s,
            "kept_s": UNFUNDED_TTL_S,
            "limit": limit,
            "skip": skip,
        },
    )
    return tuple(ChannelId(channel_id) for (channel_id,) in rows)


def open_channel_ids(connection: sqlite3.Connection) -> tuple[ChannelId, ...]:
    """Return the funded channels that are not known to be closing."""
    rows = connection.execute(
        "SELECT channel_id FROM lifecycle WHERE phase IN ('opening', 'open')"
    )
    return tuple(ChannelId(channel_id) for (channel_id,) in rows)


def payable_channel_ids(
    connection: sqlite3.Connection, peer_id: PeerId
) -> list[ChannelId]:
    """Return this peer's opening and open channels to the payee `peer_id`, oldest first."""
    rows = connection.execute(
        "SELECT channel_id FROM channels LEFT JOIN lifecycle USING (channel_id) "
        "WHERE peer_id = ? AND role = 'payer' "
        "AND ifnull(phase, 'open') IN ('opening', 'open') "
        "ORDER BY created_unix_ns, channel_id",
        (peer_id,),
    )
    return [ChannelId(channel_id) for (channel_id,) in rows]


def latest_channels(
    connection: sqlite3.Connection, max_settled: int
) -> tuple[list["ChannelRow"], int]:
    """Return the unsettled and the newest settled channels, oldest first, and count the rest."""
    rows = connection.execute(
        f"{CHANNELS} WHERE phase IS NOT 'settled' OR channel_id IN ("  # noqa: S608  # a constant
        "SELECT channel_id FROM channels JOIN lifecycle USING (channel_id) "
        "WHERE phase = 'settled' ORDER BY created_unix_ns DESC, channel_id DESC LIMIT ?"
        ") ORDER BY created_unix_ns, channel_id",
        (max_settled,),
    ).fetchall()
    ((total,),) = connection.execute("SELECT count(*) FROM channels")
    return [channel_row(row) for row in rows], total - len(rows)


def counterparty_ids(connection: sqlite3.Connection) -> set[PeerId]:
    """Return the peers of the agreed channels, except those that lack their deposit."""
    rows = connection.execute(
        "SELECT DISTINCT peer_id FROM channels LEFT JOIN lifecycle USING (channel_id) "
        "WHERE agreed IS NOT NULL AND (phase IS NULL OR settlement IS NOT NULL "
        "OR phase NOT IN ('opening', 'settled'))"
    )
    return {PeerId(peer_id) for (peer_id,) in rows}


def has_running_task(connection: sqlite3.Connection, channel_id: ChannelId) -> bool:
    """Return whether a task has only interim payments on the channel."""
    ((exists,),) = connection.execute(
        "SELECT EXISTS (SELECT 1 FROM payments WHERE channel_id = ? AND interim)",
        (channel_id,),
    )
    return bool(exists)


def any_live(connection: sqlite3.Connection) -> bool:
    """Return whether there is a funded channel that is not settled."""
    ((exists,),) = connection.execute(
        "SELECT EXISTS (SELECT 1 FROM lifecycle WHERE phase != 'settled')"
    )
    return bool(exists)


class Role(StrEnum):
    PAYER = "payer"
    PAYEE = "payee"


class PaymentStatus(StrEnum):
    PROPOSED = "proposed"
    """Signed by the payer. The payee may or may not have received it."""

    REFUSED = "refused"
    """Rejected by the payee, which still holds our signature, so the nonce stays in flight."""

    AGREED = "agreed"
    """Signed by both parties."""


@dataclass(frozen=True, slots=True)
class ChannelRow:
    channel_id: ChannelId
    peer_id: PeerId
    """The counterparty."""

    role: Role

    terms: bytes
    agreed: bytes | None
    """The latest co-signed state."""

    proposed: bytes | None
    """The update in flight."""

    life: Lifecycle | None = None
    """Lifecycle of a funded channel. Saving None leaves the stored value unchanged."""

    unsynced: bool = False
    """Whether the channel was restored from a backup and is not synced yet. Ignored on save."""


@dataclass(frozen=True, slots=True)
class PaymentRow:
    task_id: TaskId
    channel_id: ChannelId
    nonce: int
    state: bytes
    """The proposal, or the co-signed state once agreed."""

    status: PaymentStatus
    trace_context: str | None = None
    """W3C ``traceparent`` of the payment's span. Saving None leaves the stored value unchanged."""

    interim: bool = False
    """Whether the task is still running, so that later states may pay more."""

    paid: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    """Amount that earlier states paid for the task."""


def channel_row(row: tuple[object, ...]) -> ChannelRow:
    channel_id, peer_id, role, stored_terms, agreed, proposed, unsynced, *life = row
    terms = _blob(stored_terms)
    return ChannelRow(
        ChannelId(str(channel_id)),
        PeerId(str(peer_id)),
        Role(str(role)),
        terms,
        None if agreed is None else with_terms(_blob(agreed), terms),
        None if proposed is None else with_terms(_blob(proposed), terms),
        lifecycle_of(tuple(life)),
        bool(unsynced),
    )


def payment_row(row: tuple[object, ...]) -> PaymentRow:
    task_id, channel_id, nonce, state, status, trace_context, interim, paid, terms = row
    return PaymentRow(
        TaskId(str(task_id)),
        ChannelId(str(channel_id)),
        int(str(nonce)),
        with_terms(_blob(state), _blob(terms)),
        PaymentStatus(str(status)),
        None if trace_context is None else str(trace_context),
        bool(interim),
        Minor(int(str(paid))),
    )


@dataclass(frozen=True, slots=True)
class Save:
    """An atomic write of a channel and its latest payments."""

    channel: ChannelRow
    payments: Sequence[PaymentRow]
    now_unix_ns: int
    with_life: bool = True
    traceparents: str | None = None
    """The trace contexts of payments in flight; see `zerostate.payment.store.index`."""

    def __call__(self, connection: sqlite3.Connection) -> None:
        """Execute the write; raise `InternalError` if another state already paid a task."""
        _save_all(connection, (self,))
        # Write this last, because a frozen phase makes the trigger reject new states.
        if self.channel.life is not None and self.with_life:
            save_lifecycle(connection, self.channel.channel_id, self.channel.life)


def apply_all(
    connection: sqlite3.Connection, changes: Sequence[Change[Any]]
) -> Sequence[Any]:
    """Apply `changes` in order, merging consecutive saves, and return their results."""
    results: list[Any] = []
    for is_only_rows, run in groupby(changes, _is_only_rows):
        if is_only_rows:
            saves = [save for save in run if isinstance(save, Save)]
            _save_all(connection, saves)
            results += [None] * len(saves)
        else:
            results += [change(connection) for change in run]
    return results


def rows_of(change: Change[Any]) -> int:
    """Estimate the number of rows that a change writes."""
    return 1 + len(change.payments) if isinstance(change, Save) else 1


def _blob(value: object) -> bytes:
    if not isinstance(value, bytes):
        raise StoreCorruptError(f"expected bytes, got {type(value).__name__}")
    return value


def _is_only_rows(change: Change[Any]) -> bool:
    return isinstance(change, Save) and not (
        change.with_life and change.channel.life is not None
    )


def _save_all(connection: sqlite3.Connection, saves: Sequence[Save]) -> None:
    for batch in _batches(saves):
        _save_channels(connection, batch)
    payments = [(save, paid) for save in saves for paid in save.payments]
    for run in _batches(payments):
        _save_payments(connection, run)


def _batches(rows: Sequence[T]) -> Iterator[Sequence[T]]:
    start = 0
    while start < len(rows):
        size = min(MAX_ROWS, 1 << (len(rows) - start).bit_length() - 1)
        yield rows[start : start + size]
        start += size


def _save_channels(connection: sqlite3.Connection, saves: Sequence[Save]) -> None:
    values: list[object] = []
    for save in saves:
        row = save.channel
        values += (row.channel_id, row.peer_id, row.role, row.terms)
        values += (_strip_terms(row.agreed, row), _strip_terms(row.proposed, row))
        values += (save.traceparents, save.now_unix_ns)
    connection.execute(_channels_statement(len(saves)), values)


def _save_payments(
    connection: sqlite3.Connection, payments: Sequence[tuple[Save, PaymentRow]]
) -> None:
    values: list[object] = []
    for save, paid in payments:
        values += (paid.task_id, paid.channel_id, paid.nonce)
        is_shared = _shares_state(paid, save.payments[0])
        values.append(None if is_shared else _strip_terms(paid.state, save.channel))
        values += (paid.status, paid.trace_context, paid.interim, paid.paid)
        values.append(save.now_unix_ns)
    cursor = connection.execute(_payments_statement(len(payments)), values)
    if cursor.rowcount != len(payments):
        tasks = ", ".join(paid.task_id for _, paid in payments)
        raise InternalError(f"{tasks} would be paid a second time")


def _shares_state(payment: PaymentRow, first: PaymentRow) -> bool:
    """Return whether `payment` can reference the state stored in `first`'s row.

    This requires that neither payment can move to another state later.
    """
    return (
        payment is not first
        and payment.state == first.state
        and payment.status is first.status is PaymentStatus.AGREED
        and not first.interim
    )


def _strip_terms(state: bytes | None, channel: ChannelRow) -> bytes | None:
    return None if state is None else without_terms(state, channel.terms)


@lru_cache(maxsize=MAX_ROWS)
def _channels_statement(rows: int) -> str:
    return (
        f"INSERT INTO channels ({CHANNEL_COLUMNS}, traceparents, created_unix_ns) "  # noqa: S608  # constants
        f"VALUES {', '.join([_CHANNEL_VALUES] * rows)} "
        "ON CONFLICT (channel_id) DO UPDATE SET terms = excluded.terms, "
        "agreed = excluded.agreed, traceparents = CASE WHEN excluded.proposed IS "
        "proposed THEN traceparents ELSE excluded.traceparents END, "
        "proposed = excluded.proposed"
    )


@lru_cache(maxsize=MAX_ROWS)
def _payments_statement(rows: int) -> str:
    return (
        f"INSERT INTO payments ({PAYMENT_COLUMNS}, created_unix_ns) "  # noqa: S608  # constants
        f"VALUES {', '.join([_PAYMENT_VALUES] * rows)} "
        "ON CONFLICT (task_id) DO UPDATE SET state = excluded.state, "
        "status = excluded.status, nonce = excluded.nonce, "
        "interim = excluded.interim, paid = excluded.paid, "
        "trace_context = ifnull(excluded.trace_context, trace_context) "
        "WHERE channel_id = excluded.channel_id AND (nonce = excluded.nonce "
        "OR ((interim OR status != 'agreed') AND excluded.nonce > nonce))"
    )
