"""An index in memory: tasks with payments, and payments in flight."""

import sqlite3
from collections.abc import Sequence
from typing import Final, final

from zerostate.errors import EvidenceError, StoreCorruptError
from zerostate.evidence.channel import decode_state
from zerostate.ids import ChannelId, TaskId
from zerostate.payment.store.rows import (
    CHANNELS,
    ChannelRow,
    PaymentRow,
    PaymentStatus,
    channel_row,
)

_SEPARATOR: Final = "\n"

FILTER_BITS: Final = 1 << 24
"""Size of the filter: 2 MiB. With a million entries, one in 70 positive answers is
wrong; with five million, one in five."""

_MASK: Final = FILTER_BITS - 1
_SHIFT: Final = 24


@final
class BloomFilter:
    """A set of strings in constant memory.

    A negative answer is always right. A positive one may be wrong.
    """

    def __init__(self) -> None:
        self._bits = bytearray(FILTER_BITS // 8)

    def add(self, key: str) -> None:
        """Add `key`."""
        one, other = _places(key)
        self._bits[one >> 3] |= 1 << (one & 7)
        self._bits[other >> 3] |= 1 << (other & 7)

    def maybe(self, key: str) -> bool:
        """Return whether `key` may be in the set."""
        one, other = _places(key)
        in_one = self._bits[one >> 3] >> (one & 7)
        in_other = self._bits[other >> 3] >> (other & 7)
        return bool(in_one & in_other & 1)


@final
class InFlight:
    """Payments in flight, by task; there is one state in flight per channel at most.

    The row of their channel contains everything about them. Rows of their own would be
    written now, and again when the payee has signed, which is most of what a payment
    costs the disk. Only refused payments, and those of running tasks, have their own
    row.
    """

    def __init__(self) -> None:
        self._rows: Final[dict[TaskId, PaymentRow]] = {}
        self._tasks_on: Final[dict[ChannelId, tuple[TaskId, ...]]] = {}

    def get(self, task_id: TaskId) -> PaymentRow | None:
        """Return the payment in flight for a task, unless it has its own row."""
        return self._rows.get(task_id)

    def load(self, connection: sqlite3.Connection) -> tuple[TaskId, ...]:
        """Load the payments in flight from disk, and return their tasks.

        Raises:
            StoreCorruptError: A row is not what was written.
        """
        with_rows = "SELECT 1 FROM payments WHERE task_id = ?"
        contexts = dict(
            connection.execute("SELECT channel_id, traceparents FROM channels")
        )
        for row in connection.execute(f"{CHANNELS} WHERE proposed IS NOT NULL"):
            channel = channel_row(row)
            self.note(
                channel,
                [
                    one
                    for one in _payments(channel, contexts[channel.channel_id])
                    if connection.execute(with_rows, (one.task_id,)).fetchone() is None
                ],
                (),
            )
        return tuple(self._rows)

    def has(self, payment: PaymentRow) -> bool:
        """Whether `payment` is in flight without a row of its own."""
        known = self._rows.get(payment.task_id)
        return (
            known is not None and needs_no_row(payment) and known.state == payment.state
        )

    def note(
        self,
        channel: ChannelRow,
        payments: Sequence[PaymentRow],
        written: Sequence[PaymentRow],
    ) -> None:
        """Update the index after a channel was saved.

        Args:
            channel: The channel.
            payments: The payments in its newest update.
            written: Those of them that now have a row of their own.
        """
        if channel.proposed is not None and not payments:
            return  # saved for something else
        for task_id in self._tasks_on.pop(channel.channel_id, ()):
            known = self._rows.get(task_id)
            if known is not None and known.channel_id == channel.channel_id:
                del self._rows[task_id]
        with_rows = {one.task_id for one in written}
        without_rows = [one for one in payments if one.task_id not in with_rows]
        if without_rows:
            self._tasks_on[channel.channel_id] = tuple(
                one.task_id for one in without_rows
            )
            self._rows.update((one.task_id, one) for one in without_rows)


def needs_no_row(payment: PaymentRow) -> bool:
    """Whether a payment needs no row of its own."""
    return (
        payment.status is PaymentStatus.PROPOSED
        and not payment.interim
        and payment.paid == 0
    )


def traceparents(payments: Sequence[PaymentRow]) -> str | None:
    """Return the trace contexts of `payments` as their channel's row has them."""
    contexts = [one.trace_context or "" for one in payments]
    return _SEPARATOR.join(contexts) if any(contexts) else None


def _places(key: str) -> tuple[int, int]:
    # Python hashes strings with a new key in each process, so nobody can choose entries
    # that fill the filter.
    mixed = hash(key)
    return mixed & _MASK, mixed >> _SHIFT & _MASK


def _payments(channel: ChannelRow, contexts: str | None) -> list[PaymentRow]:
    if channel.proposed is None:
        return []
    try:
        update = decode_state(channel.proposed).update
    except EvidenceError as exc:
        raise StoreCorruptError(f"channel {channel.channel_id}: {exc}") from exc
    named = (contexts or "").split(_SEPARATOR)
    named += [""] * (len(update.payments) - len(named))
    return [
        PaymentRow(
            one.task_id,
            channel.channel_id,
            update.nonce,
            channel.proposed,
            PaymentStatus.PROPOSED,
            context or None,
        )
        for one, context in zip(update.payments, named, strict=False)
    ]
