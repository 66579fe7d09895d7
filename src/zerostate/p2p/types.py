"""Message dataclasses and message types.

A type becomes part of a span name (``p2p.message.<type>``), so peers must not be able
to invent one. Senders reject unregistered types, and receivers reject and count them.
"""

from dataclasses import dataclass
from typing import Final

from zerostate.errors import UnknownMessageTypeError
from zerostate.ids import MessageId, PeerId
from zerostate.semconv.message_types import TRACED_TYPES
from zerostate.telemetry.propagation import TraceCarrier

GUILD_ANNOUNCE: Final = "guild_announce"
GUILD_DISSOLVE: Final = "guild_dissolve"
GUILD_JOIN: Final = "guild_join"
GUILD_LEAVE: Final = "guild_leave"
GUILD_UPDATE: Final = "guild_update"
GUILD_HEARTBEAT: Final = "guild_heartbeat"
TASK_OFFER: Final = "task_offer"
TASK_BID: Final = "task_bid"
TASK_REQUEST: Final = "task_request"
TASK_ACCEPT: Final = "task_accept"
TASK_RESULT: Final = "task_result"
TASK_SPANS: Final = "task_spans"
TASK_CANCEL: Final = "task_cancel"
RECEIPT_WITNESS: Final = "receipt_witness"
CHANNEL_OPEN: Final = "channel_open"
PAYMENT_UPDATE: Final = "payment_update"
CHANNEL_FUNDED: Final = "channel_funded"
CHANNEL_CLOSE: Final = "channel_close"
CHANNEL_WITHDRAW: Final = "channel_withdraw"
CHANNEL_REQUEST: Final = "channel_request"
CHANNEL_SYNC: Final = "channel_sync"

REGISTERED_TYPES: Final = TRACED_TYPES | {TASK_SPANS}
"""The types in ``semconv/registry/p2p.yaml``, and the return of spans, which is not traced."""


@dataclass(frozen=True, slots=True)
class Message:
    """A verified incoming message."""

    id: MessageId
    """16 random bytes, unique for the author."""

    type: str
    """One of `REGISTERED_TYPES`."""

    author: PeerId
    """The signer; on a direct stream, also the sender."""

    to: PeerId | None
    """The recipient; None for a broadcast on the topic."""

    topic: str | None
    """Gossip topic; None for a direct message."""

    sent_unix_ns: int
    """Send time by the author's clock."""

    expires_unix_ns: int
    """Time after which the message must not be processed."""

    carrier: TraceCarrier
    """The author's trace context, covered by the signature."""

    body: bytes
    """The application payload."""

    sequence: int
    """Sequence number per author and topic, starting at 1; 0 for direct messages."""

    in_reply_to: MessageId | None = None
    """For a reply, the id of its request; otherwise None."""

    error_code: str = ""
    """For a reply: why the request failed, one of `ERROR_CODES`; empty on success."""

    error_message: str = ""
    """For a reply with an error code: a human-readable description."""

    keep_reply: bool = False
    """For a request: whether the receiver caches the reply, because it may be retried."""

    cancels: MessageId | None = None
    """For a cancellation, the author's earlier request; otherwise None."""

    dropped_headers: int = 0
    """Number of malformed trace headers that were omitted from `carrier`."""

    wants_spans: str = ""
    """The task for which the author requests the spans that this message causes."""

    shares_spans: bool = False
    """Whether the author returns the span in `carrier` to the requester of its task."""

    is_undecided: bool = False
    """Whether the outcome of its work decides on the export of the span in `carrier`."""

    shared_task: str = ""
    """The undecided task that caused the span in `carrier`, because tasks may share a trace."""


@dataclass(frozen=True, slots=True)
class Published:
    """A message that was published."""

    message_id: MessageId
    envelope: bytes
    """The signed envelope, identical for all recipients."""

    peers: int
    """Number of neighbours for which it was queued; receipt is not confirmed.

    It is 0 if none has subscribed yet or all queues are full.
    """

    message_type: str
    body_size: int


def require_registered(message_type: str) -> str:
    """Return `message_type`, or raise `UnknownMessageTypeError` if it is not registered."""
    if message_type not in REGISTERED_TYPES:
        known = ", ".join(sorted(REGISTERED_TYPES))
        raise UnknownMessageTypeError(
            f"unknown message type {message_type[:40]!r}; registered types: {known}"
        )
    return message_type
