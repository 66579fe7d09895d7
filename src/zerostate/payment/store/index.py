"""In-memory indexes of paid tasks and in-flight payments."""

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
"""Bloom filter size (2 MiB).

The false positive rate is 1 in 70 at a million entries, and 1 in 5 at five million.
"""

_MASK: Final = FILTER_BITS - 1
_SHIFT: Final = 24


@final
class BloomFilter:
    """A fixed-size probabilistic set of strings, with no false negatives."""

    def __init__(self) -> None:
        self._bits = bytearray(FILTER_BITS // 8)

    def add(self, key: str) -> None:
        first, second = _bit_positions(key)
        self._bits[first >> 3] |= 1 << (first & 7)
        self._bits[second >> 3] |= 1 << (second & 7)

    def maybe(self, key: str) -> bool:
        first, second = _bit_positions(key)
        first_bit = self._bits[first >> 3] >> (first & 7)
        second_bit = self._bits[second >> 3] >> (second & 7)
        return bool(first_bit & second_bit & 1)


@final
class InFlightIndex:
    """Index of in-flight payments by task; each channel has at most one in-flight state.

    The channel row fully describes these payments. Separate rows would be written
    twice, on proposal and on countersignature, which would dominate a payment's disk
    cost. Only rejected payments and those of running tasks get a row while in flight.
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
            StoreCorruptError: A row is corrupt.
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
                    payment
                    for payment in _payments(channel, contexts[channel.channel_id])
                    if connection.execute(with_rows, (payment.task_id,)).fetchone()
                    is None
                ],
                (),
            )
        return tuple(self._rows)

    def has(self, payment: PaymentRow) -> bool:
        """Return whether `payment` is in flight and has no row."""
        known = self._rows.get(payment.task_id)
        return (
            known is not None
            and is_implied_by_channel_row(payment)
            and known.state == payment.state
        )

    def note(
        self,
        channel: ChannelRow,
        payments: Sequence[PaymentRow],
        written: Sequence[PaymentRow],
    ) -> None:
        """Update the index after a channel was saved.

        Args:
            payments: The payments in the channel's latest update.
            written: The subset that now has a row.
        """
        if channel.proposed is not None and not payments:
            return  # the write did not change the in-flight state
        for task_id in self._tasks_on.pop(channel.channel_id, ()):
            known = self._rows.get(task_id)
            if known is not None and known.channel_id == channel.channel_id:
                del self._rows[task_id]
        with_rows = {payment.task_id for payment in written}
        without_rows = [
            payment for payment in payments if payment.task_id not in with_rows
        ]
        if without_rows:
            self._tasks_on[channel.channel_id] = tuple(
                payment.task_id for payment in without_rows
            )
            self._rows.update((payment.task_id, payment) for payment in without_rows)


def is_implied_by_channel_row(payment: PaymentRow) -> bool:
    """Return whether the channel row fully describes `payment`."""
    return (
        payment.status is PaymentStatus.PROPOSED
        and not payment.interim
        and payment.paid == 0
    )


def traceparents(payments: Sequence[PaymentRow]) -> str | None:
    """Encode the trace contexts of `payments` for the channel row."""
    contexts = [payment.trace_context or "" for payment in payments]
    return _SEPARATOR.join(contexts) if any(contexts) else None


def _bit_positions(key: str) -> tuple[int, int]:
    # String hashes are randomised per process, so an attacker cannot choose keys that
    # saturate the filter.
    mixed = hash(key)
    return mixed & _MASK, mixed >> _SHIFT & _MASK


def _payments(channel: ChannelRow, contexts: str | None) -> list[PaymentRow]:
    if channel.proposed is None:
        return []
    try:
        update = decode_state(channel.proposed).update
    except EvidenceError as exc:
        raise StoreCorruptError(f"channel {channel.channel_id}: {exc}") from exc
    headers = (contexts or "").split(_SEPARATOR)
    headers += [""] * (len(update.payments) - len(headers))
    return [
        PaymentRow(
            payment.task_id,
            channel.channel_id,
            update.nonce,
            channel.proposed,
            PaymentStatus.PROPOSED,
            context or None,
        )
        for payment, context in zip(update.payments, headers, strict=False)
    ]
