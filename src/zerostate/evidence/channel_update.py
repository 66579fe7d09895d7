"""The signed contents of a payment channel state.

A state pays for one task, or for a batch of concurrent tasks under one pair of
signatures. Either way its payments are signed as a single EIP-712 struct, so the contract
handles both cases alike::

    Payment(string taskId,bytes32 receiptHash,uint256 amount)

For one task, the fields are its id, the SHA-256 of its receipt and its cumulative amount.
For a batch, `taskId` is the count (``"3 tasks"``, never a valid task id), `amount` is the
sum, and `receiptHash` is the SHA-256 of the concatenated payments. Each is encoded as the
length of the task id (two bytes), the id, the receipt's SHA-256 and the amount (eight
bytes), with big-endian integers.
"""

import hashlib
from dataclasses import dataclass
from typing import Final

from zerostate.errors import EvidenceError
from zerostate.evidence.ethereum import keccak256
from zerostate.ids import TaskId
from zerostate.units import Minor

MAX_AMOUNT: Final = (1 << 63) - 1
"""Maximum deposit, total and nonce: the largest integer in SQLite and in OTLP attributes.

The EIP-712 type is wider (int256), so raising the limit invalidates no signature.
"""

MAX_BATCH_TASKS: Final = 16
"""Maximum number of tasks per state. Each adds 85 bytes, and every task stores a copy."""

RECEIPT_HASH_BYTES: Final = 32

PAYMENT_FIELDS: Final = b"Payment(string taskId,bytes32 receiptHash,uint256 amount)"
"""The struct's EIP-712 type."""

_PAYMENT_TYPE: Final = keccak256(PAYMENT_FIELDS)
_WORD_BYTES: Final = 32
_ZERO: Final = Minor(0)


@dataclass(frozen=True, slots=True)
class TaskPayment:
    task_id: TaskId
    receipt_sha256: str
    """Hex SHA-256 of the task's signed receipt."""

    amount: Minor
    """Cumulative amount paid for the task, including this state."""


@dataclass(frozen=True, slots=True)
class ChannelUpdate:
    """The signed part of a channel state."""

    nonce: int
    """Sequence number: 0 for the opening state, incremented with each payment."""

    net: Minor
    """Cumulative amount paid on the channel, including this state."""

    task_id: TaskId | None = None
    """The task that this state pays for, or the first of a batch; None in state 0."""

    receipt_sha256: str = ""
    """Hex SHA-256 of the task's signed receipt; empty in state 0."""

    amount: Minor = _ZERO
    """Cumulative amount paid for that task, including this state; 0 in state 0."""

    others: tuple[TaskPayment, ...] = ()
    """The remaining payments of a batch; none of these tasks was paid before."""

    @property
    def payments(self) -> tuple[TaskPayment, ...]:
        """All payments in this state; empty in state 0."""
        if self.task_id is None:
            return ()
        first = TaskPayment(self.task_id, self.receipt_sha256, self.amount)
        return (first, *self.others)

    @property
    def total(self) -> Minor:
        """The sum of the cumulative amounts of this state's tasks."""
        if not self.others:
            return self.amount
        return Minor(self.amount + sum(payment.amount for payment in self.others))

    def payment_of(self, task_id: TaskId) -> TaskPayment | None:
        return next(
            (payment for payment in self.payments if payment.task_id == task_id), None
        )


OPENING: Final = ChannelUpdate(nonce=0, net=_ZERO)


def payment_hash(update: ChannelUpdate) -> bytes:
    """Return the 32-byte EIP-712 hash of the update's ``Payment`` struct."""
    name = str(update.task_id or "")
    receipt = bytes.fromhex(update.receipt_sha256) or bytes(_WORD_BYTES)
    if update.others:
        name = f"{len(update.payments)} tasks"
        receipt = _batch_sha256(update.payments)
    return keccak256(
        _PAYMENT_TYPE
        + keccak256(name.encode())
        + receipt
        + update.total.to_bytes(_WORD_BYTES)
    )


def check_update(update: ChannelUpdate) -> None:
    """Raise `EvidenceError` unless the update is internally consistent."""
    # Amounts are checked to be positive below, so limiting the sum limits each of them.
    if max(update.nonce, update.net, update.total) > MAX_AMOUNT:
        raise EvidenceError("channel state value exceeds 2^63 - 1")
    if update.nonce == 0:
        if update != OPENING:
            raise EvidenceError("state 0 opens a channel and cannot pay")
        return
    payments = update.payments
    if not payments or update.total > update.net:
        raise EvidenceError(
            "a state with a non-zero nonce must pay for a task, and its payments "
            "must not exceed its net amount"
        )
    if len(payments) > MAX_BATCH_TASKS:
        raise EvidenceError(
            f"the state pays for {len(payments)} tasks; at most {MAX_BATCH_TASKS} are allowed"
        )
    if len({payment.task_id for payment in payments}) < len(payments):
        raise EvidenceError("duplicate task in the state's payments")
    for payment in payments:
        if payment.amount <= 0:
            raise EvidenceError("each payment in a state must have a positive amount")
        if len(payment.receipt_sha256) != 2 * RECEIPT_HASH_BYTES:
            raise EvidenceError("missing or malformed receipt hash in the state")


def _batch_sha256(payments: tuple[TaskPayment, ...]) -> bytes:
    parts: list[bytes] = []
    for payment in payments:
        name = payment.task_id.encode()
        parts += (len(name).to_bytes(2), name, bytes.fromhex(payment.receipt_sha256))
        parts.append(payment.amount.to_bytes(8))
    return hashlib.sha256(b"".join(parts)).digest()
