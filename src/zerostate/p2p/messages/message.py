"""Stateless encoding, signing and verification of messages.

Replay detection is in `zerostate.p2p.messages.codec`.
"""

import re
from collections.abc import Mapping
from typing import Final, TypedDict, Unpack

from google.protobuf.message import DecodeError

from zerostate.errors import EnvelopeError, MessageRefusedError
from zerostate.evidence.envelope import seal, unseal
from zerostate.evidence.identity import Identity
from zerostate.evidence.protobuf_fields import with_field
from zerostate.ids import MESSAGE_ID_BYTES, MessageId, PeerId, new_message_id
from zerostate.p2p import wire_pb2 as pb
from zerostate.p2p.types import REGISTERED_TYPES, Message, require_registered
from zerostate.telemetry.propagation import (
    BAGGAGE,
    TRACEPARENT,
    TRACESTATE,
    TraceCarrier,
)
from zerostate.units import NS_PER_S

DOMAIN: Final = "zerostate-message"
"""Signing domain, which prevents reuse of a message's signature in other protocols."""

PAYLOAD_TYPE: Final = b"/zerostate/message/1"

MAX_CLOCK_SKEW_S: Final = 120
"""Maximum difference between a message's ``sent`` time and the local clock.

Peers' clocks are not synchronised. This also bounds the retention of the replay cache.
"""

MAX_TOPIC_CHARS: Final = 128
MAX_ERROR_CHARS: Final = 1024
TRACE_HEADERS: Final = frozenset({TRACEPARENT, TRACESTATE, BAGGAGE})
_MAX_CODE_CHARS: Final = 64
_MAX_TASK_ID_CHARS: Final = 128

_AFTER_BODY: Final = frozenset(
    field.name
    for field in pb.Message.DESCRIPTOR.fields
    if field.number > pb.Message.BODY_FIELD_NUMBER
)

_CANONICAL_PARENT: Final = re.compile(
    "00-(?!0{32})[0-9a-f]{32}-(?!0{16})[0-9a-f]{16}-0[0-3]"
)
"""A traceparent in the canonical form that ZeroState peers send.

It enables a fast path: most messages have no other header, and full header parsing
takes longer than decoding the rest of the message.
"""


class Fields(TypedDict, total=False):
    """Optional message fields; see `zerostate.p2p.Message`."""

    message_id: MessageId
    to: PeerId | None
    topic: str | None
    sequence: int
    in_reply_to: MessageId
    error_code: str
    error_message: str
    keep_reply: bool
    cancels: MessageId
    wants_spans: str
    shares_spans: bool
    is_undecided: bool
    shared_task: str


def encode_message(
    identity: Identity,
    *,
    message_type: str,
    body: bytes,
    sent_unix_ns: int,
    expires_unix_ns: int,
    carrier: TraceCarrier,
    **fields: Unpack[Fields],
) -> bytes:
    """Return the message in an envelope signed by `identity`.

    Raises:
        UnknownMessageTypeError: `message_type` is not registered; nothing was signed.
    """
    wire: dict[str, object] = {
        **fields,
        "type": require_registered(message_type),
        "from": identity.peer_id,
        "sent_unix_ns": sent_unix_ns,
        "expires_unix_ns": expires_unix_ns,
        "headers": carrier.headers(),
        "error_message": fields.get("error_message", "")[:MAX_ERROR_CHARS],
    }
    wire["id"] = wire.pop("message_id", None) or new_message_id()
    tail = {name: wire.pop(name) for name in _AFTER_BODY.intersection(wire)}
    number = pb.Message.BODY_FIELD_NUMBER
    payload = with_field(_serialise(wire), number, body, _serialise(tail))
    return seal(identity, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def _serialise(fields: Mapping[str, object]) -> bytes:
    return pb.Message(**fields).SerializeToString(deterministic=True)  # type: ignore[arg-type]  # "from" is a keyword, so the fields go in as a mapping


def decode_message(
    data: bytes,
    *,
    now_unix_ns: int,
    me: PeerId | None = None,
    remote: PeerId | None = None,
    topic: str | None = None,
) -> Message:
    """Decode and verify a message, or raise `MessageRefusedError`. Does not detect replays.

    Pass `me` and `remote` for a message from a direct stream, and `topic` for gossip.
    """
    message = open_message(data)
    if me is not None and remote is not None:
        check_on_stream(message, me=me, remote=remote)
    if topic is not None:
        check_on_topic(message, topic)
    check_times(message, now_unix_ns)
    return message


def open_message(data: bytes) -> Message:
    """Verify a message's signature, author, structure and type.

    Raises:
        MessageRefusedError: ``bad_envelope``, ``malformed``, ``author_mismatch`` or
            ``unknown_type``.
    """
    try:
        envelope = unseal(data, domain=DOMAIN, payload_type=PAYLOAD_TYPE)
    except EnvelopeError as exc:
        raise MessageRefusedError("bad_envelope", str(exc)) from exc
    try:
        wire = pb.Message.FromString(envelope.payload)
    except DecodeError as exc:
        raise MessageRefusedError("malformed", "payload is not a message") from exc
    if getattr(wire, "from") != envelope.author:
        raise MessageRefusedError("author_mismatch", "not signed by its author")
    _check_shape(wire)
    return _to_message(wire, envelope.author)


def check_on_stream(message: Message, *, me: PeerId, remote: PeerId) -> None:
    """Check the author and recipient of a message from a direct stream.

    Args:
        message: The message.
        me: The local peer id. The message must be addressed to it, or be a broadcast
            that its author resends directly.
        remote: The stream's authenticated remote peer, which must be the author.

    Raises:
        MessageRefusedError: ``peer_mismatch`` or ``not_addressed``.
    """
    if message.author != remote:
        raise MessageRefusedError("peer_mismatch", f"sent by {remote}")
    if message.to != me and (message.to is not None or message.topic is None):
        raise MessageRefusedError("not_addressed", f"addressed to {message.to}")


def check_on_topic(message: Message, topic: str) -> None:
    """Check that a gossip message was signed for the topic on which it arrived.

    Raises:
        MessageRefusedError: ``topic_mismatch`` or ``malformed``; it must not be
            forwarded either.
    """
    if message.topic != topic:
        raise MessageRefusedError("topic_mismatch", f"signed for {message.topic!r}")
    if message.in_reply_to is not None or message.cancels is not None:
        raise MessageRefusedError(
            "malformed", "replies and cancellations are not allowed over gossip"
        )


def check_times(message: Message, now_unix_ns: int) -> None:
    """Check a message's timestamps against the local clock.

    Raises:
        MessageRefusedError: ``clock_skew`` or ``expired``.
    """
    skew_ns = now_unix_ns - message.sent_unix_ns
    if abs(skew_ns) > MAX_CLOCK_SKEW_S * NS_PER_S:
        raise MessageRefusedError(
            "clock_skew",
            f"message age is {skew_ns / NS_PER_S:.0f} s by the local clock, but "
            f"at most {MAX_CLOCK_SKEW_S} s of skew is allowed; check both clocks",
        )
    if now_unix_ns >= message.expires_unix_ns:
        raise MessageRefusedError("expired", "if this recurs, check both clocks")


def _check_shape(wire: pb.Message) -> None:
    if len(wire.id) != MESSAGE_ID_BYTES:
        raise MessageRefusedError(
            "malformed", f"invalid message id length: {len(wire.id)} bytes"
        )
    if wire.in_reply_to and len(wire.in_reply_to) != MESSAGE_ID_BYTES:
        raise MessageRefusedError("malformed", "in_reply_to is not a message id")
    if wire.cancels and len(wire.cancels) != MESSAGE_ID_BYTES:
        raise MessageRefusedError("malformed", "cancels is not a message id")
    if len(wire.topic) > MAX_TOPIC_CHARS:
        raise MessageRefusedError("malformed", "topic too long")
    if len(wire.error_code) > _MAX_CODE_CHARS:
        raise MessageRefusedError("malformed", "error code too long")
    if len(wire.wants_spans) > _MAX_TASK_ID_CHARS:
        raise MessageRefusedError("malformed", "wants_spans is not a task id")
    if len(wire.shared_task) > _MAX_TASK_ID_CHARS:
        raise MessageRefusedError("malformed", "shared_task is not a task id")
    if wire.type not in REGISTERED_TYPES:
        raise MessageRefusedError("unknown_type", repr(wire.type[:40]))


def _to_message(wire: pb.Message, author: PeerId) -> Message:
    carrier, dropped_headers = _read_headers(wire.headers)
    return Message(
        id=MessageId(wire.id),
        type=wire.type,
        author=author,
        to=PeerId(wire.to) if wire.to else None,
        topic=wire.topic or None,
        sent_unix_ns=wire.sent_unix_ns,
        expires_unix_ns=wire.expires_unix_ns,
        carrier=carrier,
        body=wire.body,
        sequence=wire.sequence,
        in_reply_to=MessageId(wire.in_reply_to) if wire.in_reply_to else None,
        error_code=wire.error_code,
        error_message=wire.error_message[:MAX_ERROR_CHARS],
        keep_reply=wire.keep_reply,
        cancels=MessageId(wire.cancels) if wire.cancels else None,
        dropped_headers=dropped_headers,
        wants_spans=wire.wants_spans,
        shares_spans=wire.shares_spans,
        is_undecided=wire.is_undecided,
        shared_task=wire.shared_task,
    )


def _read_headers(headers: Mapping[str, str]) -> tuple[TraceCarrier, int]:
    """Return the trace context in `headers`, and the number of malformed ones."""
    if not headers:
        return TraceCarrier(), 0
    if len(headers) == 1 and _CANONICAL_PARENT.fullmatch(headers.get(TRACEPARENT, "")):
        return TraceCarrier(headers[TRACEPARENT]), 0
    header_dict = dict(headers)
    carrier = TraceCarrier.from_headers(header_dict)
    return carrier, _count_dropped(header_dict, carrier)


def _count_dropped(headers: Mapping[str, str], carrier: TraceCarrier) -> int:
    """Return the number of malformed trace headers in `headers`.

    These are absent from `carrier`. A tracestate that is dropped only because the
    traceparent is malformed is not counted.
    """
    parsed = carrier.headers()
    present = {name.lower() for name, value in headers.items() if value}
    dropped = present & TRACE_HEADERS - parsed.keys()
    return len(dropped - {TRACESTATE} if TRACEPARENT in dropped else dropped)
