"""Message bodies of the channel protocol. Decoders raise `WireError` on malformed input."""

from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, Protocol, TypeVar

from google.protobuf.message import DecodeError

from zerostate.errors import WireError
from zerostate.evidence.channel import MAX_STATE_BYTES
from zerostate.evidence.channel_update import MAX_AMOUNT, MAX_BATCH_TASKS
from zerostate.ids import ChannelId
from zerostate.payment import messages_pb2 as pb
from zerostate.payment.contract.signing import channel_id_bytes
from zerostate.payment.lifecycle import (
    SignedFinal,
    SignedWithdrawal,
    final_message,
    final_of,
    withdrawal_message,
    withdrawal_of,
)
from zerostate.units import Minor

CHANNEL_OPEN: Final = "channel_open"

PAYMENT_UPDATE: Final = "payment_update"

CHANNEL_FUNDED: Final = "channel_funded"

CHANNEL_CLOSE: Final = "channel_close"

CHANNEL_WITHDRAW: Final = "channel_withdraw"

CHANNEL_REQUEST: Final = "channel_request"

CHANNEL_SYNC: Final = "channel_sync"

CHANNEL_ID_BYTES: Final = 32

MAX_BODY_BYTES: Final = MAX_STATE_BYTES + 64 * MAX_BATCH_TASKS
"""Maximum body size: one state plus, for payments, a trace context per task."""


@dataclass(frozen=True, slots=True)
class ChannelProposal:
    """The proposal in ``channel_open``."""

    proposal: bytes
    """State 0, signed by the payer."""

    deposit_payee: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    window_s: int = 0
    """Challenge window in seconds; 0 for an unfunded channel."""

    expires_unix_s: int = 0


class RequestKind(IntEnum):
    CLOSE = 1
    WITHDRAW = 2


@dataclass(frozen=True, slots=True)
class ChannelRequest:
    channel_id: ChannelId
    kind: RequestKind
    to_payer: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int
    to_payee: Minor = Minor(0)  # noqa: RUF009  # a NewType of an int


_REQUEST_KINDS: Final = {
    RequestKind.CLOSE: pb.ChannelRequest.WISH_CLOSE,
    RequestKind.WITHDRAW: pb.ChannelRequest.WISH_WITHDRAW,
}


class _Message(Protocol):
    @classmethod
    def FromString(cls, s: bytes, /) -> "_Message": ...  # noqa: N802  # protobuf's name


M = TypeVar("M", bound=_Message)


def encode_channel_open(opening: ChannelProposal) -> bytes:
    return pb.ChannelOpen(
        proposal=opening.proposal,
        deposit_payee=opening.deposit_payee,
        window_s=opening.window_s,
        expires_unix_s=opening.expires_unix_s,
    ).SerializeToString()


def decode_channel_open(body: bytes) -> ChannelProposal:
    message = _parse(pb.ChannelOpen, body)
    return ChannelProposal(
        message.proposal,
        Minor(message.deposit_payee),
        message.window_s,
        message.expires_unix_s,
    )


def encode_channel_opened(state: bytes) -> bytes:
    return pb.ChannelOpened(state=state).SerializeToString()


def decode_channel_opened(body: bytes) -> bytes:
    return _parse(pb.ChannelOpened, body).state


def encode_payment_update(proposal: bytes, traceparents: Sequence[str] = ()) -> bytes:
    """Encode a ``payment_update`` body.

    `traceparents` has one entry per task in a batch, empty if that task is not traced.
    """
    return pb.PaymentUpdate(
        proposal=proposal, traceparents=traceparents
    ).SerializeToString()


def decode_payment_update(body: bytes) -> bytes:
    return _parse(pb.PaymentUpdate, body).proposal


def traceparents_of(body: bytes) -> tuple[str, ...]:
    """Return the ``traceparent`` of each task that a ``payment_update`` pays for.

    Only the size of the body is checked.
    """
    return tuple(_parse(pb.PaymentUpdate, body).traceparents)


def encode_payment_accepted(state: bytes) -> bytes:
    return pb.PaymentAccepted(state=state).SerializeToString()


def decode_payment_accepted(body: bytes) -> bytes:
    return _parse(pb.PaymentAccepted, body).state


def encode_channel_funded(channel_id: ChannelId) -> bytes:
    return pb.ChannelFunded(channel_id=channel_id_bytes(channel_id)).SerializeToString()


def decode_channel_funded(body: bytes) -> ChannelId:
    return _channel_id(_parse(pb.ChannelFunded, body).channel_id)


def encode_funded_seen(channel_id: ChannelId) -> bytes:
    return pb.ChannelFundedSeen(
        channel_id=channel_id_bytes(channel_id)
    ).SerializeToString()


def decode_funded_seen(body: bytes) -> ChannelId:
    return _channel_id(_parse(pb.ChannelFundedSeen, body).channel_id)


def encode_channel_close(channel_id: ChannelId, proposal: SignedFinal) -> bytes:
    return pb.ChannelClose(
        channel_id=channel_id_bytes(channel_id), proposal=final_message(proposal)
    ).SerializeToString()


def decode_channel_close(body: bytes) -> tuple[ChannelId, SignedFinal]:
    message = _parse(pb.ChannelClose, body)
    proposal = final_of(message.proposal)
    _check_nonce(proposal.final.nonce)
    return _channel_id(message.channel_id), proposal


def encode_channel_closed(final: SignedFinal) -> bytes:
    return pb.ChannelClosed(final=final_message(final)).SerializeToString()


def decode_channel_closed(body: bytes) -> SignedFinal:
    return final_of(_parse(pb.ChannelClosed, body).final)


def encode_channel_withdraw(channel_id: ChannelId, signed: SignedWithdrawal) -> bytes:
    return pb.ChannelWithdraw(
        channel_id=channel_id_bytes(channel_id), proposal=withdrawal_message(signed)
    ).SerializeToString()


def decode_channel_withdraw(body: bytes) -> tuple[ChannelId, SignedWithdrawal]:
    message = _parse(pb.ChannelWithdraw, body)
    proposal = withdrawal_of(message.proposal)
    _check_nonce(proposal.withdrawal.nonce)
    return _channel_id(message.channel_id), proposal


def encode_channel_withdrawn(signed: SignedWithdrawal) -> bytes:
    message = withdrawal_message(signed)
    return pb.ChannelWithdrawn(withdrawal=message).SerializeToString()


def decode_channel_withdrawn(body: bytes) -> SignedWithdrawal:
    return withdrawal_of(_parse(pb.ChannelWithdrawn, body).withdrawal)


def encode_channel_request(request: ChannelRequest) -> bytes:
    return pb.ChannelRequest(
        channel_id=channel_id_bytes(request.channel_id),
        wish=_REQUEST_KINDS[request.kind],
        to_payer=request.to_payer,
        to_payee=request.to_payee,
    ).SerializeToString()


def decode_channel_request(body: bytes) -> ChannelRequest:
    message = _parse(pb.ChannelRequest, body)
    try:
        kind = RequestKind(message.wish)
    except ValueError as exc:
        raise WireError(f"unknown channel request kind {message.wish}") from exc
    return ChannelRequest(
        _channel_id(message.channel_id),
        kind,
        Minor(message.to_payer),
        Minor(message.to_payee),
    )


def encode_channel_requested(channel_id: ChannelId) -> bytes:
    return pb.ChannelRequested(
        channel_id=channel_id_bytes(channel_id)
    ).SerializeToString()


def encode_channel_sync(channel_id: ChannelId, state: bytes) -> bytes:
    return pb.ChannelSync(
        channel_id=channel_id_bytes(channel_id), state=state
    ).SerializeToString()


def decode_channel_sync(body: bytes) -> tuple[ChannelId, bytes]:
    """Return the channel id and the payer's latest state."""
    message = _parse(pb.ChannelSync, body)
    return _channel_id(message.channel_id), message.state


def encode_channel_synced(state: bytes, *, ending: bool) -> bytes:
    return pb.ChannelSynced(state=state, ending=ending).SerializeToString()


def decode_channel_synced(body: bytes) -> tuple[bytes, bool]:
    """Return the payee's latest state, and whether the payee has stopped signing."""
    message = _parse(pb.ChannelSynced, body)
    return message.state, message.ending


def _check_nonce(nonce: int) -> None:
    # The contract stores 64-bit nonces, but SQLite and span attributes allow only 63.
    if nonce > MAX_AMOUNT:
        raise WireError(f"nonce must be at most {MAX_AMOUNT}, got {nonce}")


def _channel_id(raw: bytes) -> ChannelId:
    if len(raw) != CHANNEL_ID_BYTES:
        raise WireError(f"channel id must be {CHANNEL_ID_BYTES} bytes, got {len(raw)}")
    return ChannelId("0x" + raw.hex())


def _parse(kind: type[M], body: bytes) -> M:
    name = kind.__name__
    if len(body) > MAX_BODY_BYTES:
        raise WireError(f"{name} has {len(body)} bytes; the limit is {MAX_BODY_BYTES}")
    try:
        message = kind.FromString(body)
    except DecodeError as exc:
        raise WireError(f"cannot decode {name} message") from exc
    if not isinstance(message, kind):
        raise TypeError(f"expected {kind}, got {type(message)}")
    return message
