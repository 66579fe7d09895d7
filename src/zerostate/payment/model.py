"""Public data types of the payment layer."""

import json
from collections.abc import Callable
from dataclasses import dataclass
from typing import Protocol

from zerostate.errors import StoreCorruptError
from zerostate.ids import ChannelId, PeerId, TaskId
from zerostate.units import Minor


class Counterparty(Protocol):
    """Transport for requests to counterparties; implemented by the node."""

    async def request(self, peer_id: PeerId, message_type: str, body: bytes) -> bytes:
        """Send a request and return the body of the reply.

        Raises:
            P2PError: There was no response, or it was an error (`RemoteError`).
        """


@dataclass(frozen=True, slots=True)
class Payment:
    """A payment that both parties signed."""

    channel_id: ChannelId
    amount: Minor
    nonce: int
    task_id: TaskId
    state: bytes
    """The co-signed state, which proves the other fields (`verify_cosigned`)."""


@dataclass(frozen=True, slots=True)
class Settlement:
    """A channel's on-chain settlement and this peer's share."""

    channel_id: ChannelId
    tx_hash: str
    """The transaction that settled the channel, from either party."""

    block_number: int
    gas_used: int
    """Gas used by the settlement transaction."""

    cooperative: bool
    """True for a co-signed final state, False for a unilateral close."""

    net: Minor
    """Total paid on the channel."""

    claimed: Minor
    """This peer's share of the settlement in wei, or 0 if the claim had to be retried later."""

    trace_id: str
    """Id of the settlement's trace; empty if it was not traced."""

    span_id: str


def decode_settlement(stored: str) -> Settlement:
    try:
        return Settlement(**json.loads(stored))
    except (TypeError, ValueError) as exc:
        raise StoreCorruptError(f"corrupt settlement record: {exc}") from exc


@dataclass(frozen=True, slots=True)
class ChannelView:
    channel_id: ChannelId
    peer_id: PeerId
    """The counterparty."""

    role: str
    """The role of this peer: ``payer`` or ``payee``."""

    phase: str
    """``opening``, ``open``, ``closing``, ``disputed`` or ``settled``."""

    funded: bool
    """Whether the deposit is on a chain."""

    deposit: Minor

    deposit_payee: Minor
    paid: Minor
    """Total paid to the payee in the latest co-signed state."""

    withdrawn_payer: Minor
    withdrawn_payee: Minor
    nonce: int
    """Nonce of the latest co-signed state; -1 while the channel is only proposed."""

    window_s: int
    """Challenge window. This and the following times are 0 for an unfunded channel."""

    expires_unix_s: int
    deadline_s: int
    """During a dispute, the end of the challenge window in chain time."""

    tx_hash: str
    """The channel's latest known transaction; empty if there is none."""

    settlement: Settlement | None
    in_flight: Minor
    """Amount proposed by the payer but not yet countersigned, or 0.

    It blocks other payments until it is countersigned, the channel closes, or a
    withdrawal supersedes it.
    """

    is_compared: bool
    """Whether the channel is synced. After a restore, nothing is signed until it is."""


@dataclass(frozen=True, slots=True)
class PaymentVerdict:
    """The result of checking a payment and its receipt against each other."""

    receipt_verified: bool
    """Whether the executor signed the receipt, and its task, requester and price match."""

    payment_verified: bool
    """Whether both parties signed a state that pays the executor for the receipt."""

    problems: tuple[str, ...]
    """All verification failures; empty if both are verified."""


@dataclass(frozen=True, slots=True)
class ExpectedPayment:
    """The exact payment that a payee accepts for a task."""

    receipt_sha256: str
    """SHA-256 of the sealed receipt that the payee issued, in hex."""

    price: Minor
    """The receipt's price."""


Expects = Callable[[TaskId], ExpectedPayment | None]
"""Hook that returns the expected payment for a task, or None if nothing is owed."""


@dataclass(frozen=True, slots=True)
class ExpectedStream:
    """Payment terms of a task that is paid incrementally while it runs."""

    manifest_sha256: str
    """Hex SHA-256 of the signed manifest, which payments reference until there is a receipt."""

    max_total: Minor
    """Maximum amount payable before the receipt determines the price."""


ExpectsStream = Callable[[TaskId], ExpectedStream | None]
"""Hook that returns the streaming terms of a running task, or None.

It must continue to return them for a while after the task ends: payments signed earlier
may still arrive, and rejecting one blocks its channel permanently.
"""
