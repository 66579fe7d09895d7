"""Message decoding, rejection reasons and the replay cache."""

from dataclasses import dataclass, replace

import pytest

from zerostate.errors import MessageRefusedError, UnknownMessageTypeError
from zerostate.evidence.envelope import seal
from zerostate.evidence.identity import Identity
from zerostate.ids import MessageId, PeerId
from zerostate.p2p import wire_pb2 as pb
from zerostate.p2p.messages.codec import ReplayCache
from zerostate.p2p.messages.message import (
    DOMAIN,
    MAX_CLOCK_SKEW_S,
    PAYLOAD_TYPE,
    decode_message,
    encode_message,
)
from zerostate.p2p.types import Message
from zerostate.telemetry import TraceCarrier
from zerostate.units import NS_PER_S

NOW = 1_800_000_000 * NS_PER_S
ALICE = Identity(b"a" * 32)
BOB = Identity(b"b" * 32)
TRACEPARENT = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01"


def encoded(**changes) -> bytes:
    fields = {
        "message_type": "guild_join",
        "body": b"body",
        "sent_unix_ns": NOW,
        "expires_unix_ns": NOW + 10 * NS_PER_S,
        "carrier": TraceCarrier(TRACEPARENT),
        "to": BOB.peer_id,
    }
    return encode_message(ALICE, **(fields | changes))


def signed(**fields) -> bytes:
    """Return a message with arbitrary fields, validly signed by Alice."""
    defaults = {
        "id": b"i" * 16,
        "type": "guild_join",
        "from": ALICE.peer_id,
        "to": BOB.peer_id,
        "sent_unix_ns": NOW,
        "expires_unix_ns": NOW + NS_PER_S,
    }
    payload = pb.Message(**(defaults | fields)).SerializeToString()
    return seal(ALICE, domain=DOMAIN, payload_type=PAYLOAD_TYPE, payload=payload)


def decoded(data: bytes, *, now: int = NOW, remote: PeerId = ALICE.peer_id) -> Message:
    return decode_message(data, now_unix_ns=now, me=BOB.peer_id, remote=remote)


def test_message_round_trips():
    message = decoded(encoded(message_id=MessageId(b"m" * 16)))

    assert message == Message(
        id=MessageId(b"m" * 16),
        type="guild_join",
        author=ALICE.peer_id,
        to=BOB.peer_id,
        topic=None,
        sent_unix_ns=NOW,
        expires_unix_ns=NOW + 10 * NS_PER_S,
        carrier=TraceCarrier(TRACEPARENT),
        body=b"body",
        sequence=0,
    )


def test_malformed_trace_header_is_dropped_without_rejecting_message():
    data = signed(headers={"traceparent": "garbage", "baggage": "a=1"})

    assert decoded(data).carrier == TraceCarrier(baggage="a=1")


@dataclass
class Rejection:
    reason: str
    data: bytes
    now: int = NOW
    remote: PeerId = ALICE.peer_id


def last_bit_flipped(data):
    return data[:-1] + bytes([data[-1] ^ 1])


SKEW_NS = MAX_CLOCK_SKEW_S * NS_PER_S

REJECTIONS = [
    Rejection("bad_envelope", b"not an envelope"),
    Rejection("bad_envelope", last_bit_flipped(encoded())),
    Rejection("malformed", signed(id=b"short")),
    Rejection("malformed", signed(in_reply_to=b"short")),
    Rejection("malformed", signed(cancels=b"short")),
    Rejection("malformed", signed(topic="t" * 129)),
    Rejection("malformed", signed(error_code="c" * 65)),
    Rejection("author_mismatch", signed(**{"from": BOB.peer_id})),
    Rejection("unknown_type", signed(type="coffee_request")),
    Rejection("peer_mismatch", encoded(), remote=BOB.peer_id),
    Rejection("not_addressed", encoded(to=ALICE.peer_id)),
    Rejection("not_addressed", encoded(to=None)),
    Rejection("expired", encoded(expires_unix_ns=NOW)),
    Rejection("clock_skew", encoded(), now=NOW + SKEW_NS + 1),
    Rejection("clock_skew", encoded(), now=NOW - SKEW_NS - 1),
]


@pytest.mark.parametrize("case", REJECTIONS, ids=lambda case: case.reason)
def test_invalid_message_is_rejected_with_reason(case):
    with pytest.raises(MessageRefusedError) as caught:
        decoded(case.data, now=case.now, remote=case.remote)

    assert caught.value.reason == case.reason


def test_maximum_clock_skew_is_accepted():
    late = encoded(expires_unix_ns=NOW + 2 * SKEW_NS)

    assert decoded(late, now=NOW + SKEW_NS).body == b"body"
    assert decoded(late, now=NOW - SKEW_NS).body == b"body"


def test_broadcast_gossip_is_accepted_on_stream():
    assert decoded(encoded(to=None, topic="t")).topic == "t"


def test_gossip_on_wrong_topic_is_rejected():
    data = encoded(to=None, topic="t")

    with pytest.raises(MessageRefusedError, match="topic_mismatch"):
        decode_message(data, now_unix_ns=NOW, topic="u")


def test_reply_over_gossip_is_rejected():
    data = encoded(to=None, topic="t", in_reply_to=MessageId(b"m" * 16))

    with pytest.raises(MessageRefusedError, match="malformed"):
        decode_message(data, now_unix_ns=NOW, topic="t")


def test_encode_rejects_unregistered_type():
    with pytest.raises(UnknownMessageTypeError, match="coffee_request"):
        encoded(message_type="coffee_request")


def numbered(number: int, *, sent: int = NOW) -> Message:
    message = decoded(encoded(expires_unix_ns=NOW + 2 * SKEW_NS))
    return replace(message, id=MessageId(number.to_bytes(16, "big")), sent_unix_ns=sent)


def test_replayed_message_is_rejected():
    seen = ReplayCache()
    seen.add(numbered(1), now_unix_ns=NOW)

    with pytest.raises(MessageRefusedError, match="replayed"):
        seen.add(numbered(1), now_unix_ns=NOW + SKEW_NS)

    assert numbered(1) in seen
    assert numbered(2) not in seen


def test_id_is_evicted_only_after_skew_window():
    seen = ReplayCache()
    from_the_future = numbered(1, sent=NOW + SKEW_NS)
    seen.add(from_the_future, now_unix_ns=NOW)

    seen.add(numbered(2), now_unix_ns=NOW + 2 * SKEW_NS)
    assert from_the_future in seen

    seen.add(numbered(3), now_unix_ns=NOW + 2 * SKEW_NS + 1)
    assert from_the_future not in seen


def test_full_replay_cache_rejects_instead_of_evicting():
    seen = ReplayCache(limit=2)
    seen.add(numbered(1), now_unix_ns=NOW)
    seen.add(numbered(2), now_unix_ns=NOW)

    with pytest.raises(MessageRefusedError, match="seen_full"):
        seen.add(numbered(3), now_unix_ns=NOW)

    assert numbered(1) in seen
    assert len(seen) == 2


def test_replay_cache_is_limited_per_author():
    seen = ReplayCache(author_limit=1)
    seen.add(numbered(1), now_unix_ns=NOW)
    with pytest.raises(MessageRefusedError, match="seen_full"):
        seen.add(numbered(2), now_unix_ns=NOW)

    seen.add(replace(numbered(2), author=BOB.peer_id), now_unix_ns=NOW)
