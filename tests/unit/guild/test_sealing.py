"""`guild.messaging`: message encryption and its associated data."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from kit.guild.parties import GUILD, OTHER_GUILD, peer, ring_of
from zerostate.errors import (
    GuildKeyError,
    MessageTooLargeError,
    OldEpochError,
    UnknownEpochError,
)
from zerostate.guild.keys import GRACE_S, KeyRing, epoch_bytes, new_epoch_key
from zerostate.guild.messaging import (
    MAX_SEALED_BYTES,
    DecryptedMessage,
    open_body,
    seal_body,
)
from zerostate.telemetry.propagation import TraceCarrier
from zerostate.units import NS_PER_S

AUTHOR = peer(2).peer_id
BINDING = {"guild_id": GUILD, "author": AUTHOR, "message_type": "task_request"}
CARRIER = TraceCarrier(
    "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "v=1", "task.id=7"
)


@pytest.fixture
def ring() -> KeyRing:
    return ring_of(3)


def seal(ring: KeyRing, body: bytes = b"the body", carrier=CARRIER) -> bytes:
    return seal_body(ring.current, **BINDING, body=body, carrier=carrier)


def test_sealed_message_round_trips(ring):
    opened = open_body(ring, seal(ring), **BINDING, now_ns=0)

    assert opened == DecryptedMessage(b"the body", "v=1", "task.id=7", 3)


def test_traceparent_is_not_sealed(ring):
    opened = open_body(ring, seal(ring), **BINDING, now_ns=0)

    assert CARRIER.traceparent not in repr(opened)


def test_ciphertext_contains_no_plaintext(ring):
    sealed = seal(ring, body=b"a secret body" * 9)

    for word in (b"secret", b"task.id", b"v=1"):
        assert word not in sealed


def test_opened_repr_hides_body(ring):
    assert "the body" not in repr(open_body(ring, seal(ring), **BINDING, now_ns=0))


def test_sealing_is_randomised(ring):
    assert len({seal(ring) for _ in range(8)}) == 8


@pytest.mark.parametrize(
    "wrong",
    [
        {"guild_id": OTHER_GUILD},
        {"author": peer(3).peer_id},
        {"message_type": "task_accept"},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_sealed_message_is_bound_to_guild_author_and_type(ring, wrong):
    with pytest.raises(GuildKeyError) as caught:
        open_body(ring, seal(ring), **(BINDING | wrong), now_ns=0)

    assert caught.value.reason == "authentication"


def test_sealed_message_is_bound_to_epoch():
    ring = ring_of(3, 4)
    sealed = seal(ring)
    moved = sealed[:1] + epoch_bytes(3) + sealed[9:]

    with pytest.raises(GuildKeyError, match="authentication"):
        open_body(ring, moved, **BINDING, now_ns=0)


def test_any_modified_byte_fails_decryption(ring):
    sealed = seal(ring)

    for position in range(len(sealed)):
        changed = bytearray(sealed)
        changed[position] ^= 1
        with pytest.raises((GuildKeyError, OldEpochError, UnknownEpochError)):
            open_body(ring, bytes(changed), **BINDING, now_ns=0)


def test_truncated_message_is_rejected(ring):
    sealed = seal(ring)

    for length in range(len(sealed)):
        with pytest.raises(GuildKeyError):
            open_body(ring, sealed[:length], **BINDING, now_ns=0)


def test_in_flight_message_opens_only_during_grace_period(ring):
    sealed = seal(ring)
    ring.add(new_epoch_key(4), now_ns=0)

    assert open_body(ring, sealed, **BINDING, now_ns=GRACE_S * NS_PER_S - 1).epoch == 3
    with pytest.raises(OldEpochError):
        open_body(ring, sealed, **BINDING, now_ns=GRACE_S * NS_PER_S)


def test_message_ahead_of_its_key_opens_once_key_arrives(ring):
    newer = KeyRing()
    wrapped_later = new_epoch_key(4)
    newer.add(wrapped_later, now_ns=0)
    sealed = seal(newer)

    with pytest.raises(UnknownEpochError):
        open_body(ring, sealed, **BINDING, now_ns=0)
    ring.add(wrapped_later, now_ns=1)
    assert open_body(ring, sealed, **BINDING, now_ns=1).epoch == 4


@pytest.mark.parametrize(
    ("data", "detail"),
    [
        (b"", "0 bytes"),
        (b"\x01" * 36, "36 bytes"),
        (b"\x02" * 37, "version 2"),
        (bytes(MAX_SEALED_BYTES + 1), f"{MAX_SEALED_BYTES + 1} bytes"),
    ],
    ids=["empty", "short", "version", "long"],
)
def test_invalid_sealed_message_is_malformed(ring, data, detail):
    with pytest.raises(GuildKeyError, match=detail) as caught:
        open_body(ring, data, **BINDING, now_ns=0)

    assert caught.value.reason == "malformed"


def test_invalid_plaintext_is_malformed(ring):
    header = b"\x01" + epoch_bytes(3) + bytes(12)
    data = header + ring.current.encrypt(bytes(12), b"\xff\xff", associated_data())

    with pytest.raises(GuildKeyError, match="malformed"):
        open_body(ring, data, **BINDING, now_ns=0)


def associated_data() -> bytes:
    parts = (
        b"zerostate/guild/1/message",
        GUILD.encode(),
        epoch_bytes(3),
        AUTHOR.encode(),
        b"task_request",
    )
    return b"".join(len(part).to_bytes(2) + part for part in parts)


def test_sealed_size_limit_is_enforced(ring):
    overhead = len(seal(ring, b"x" * (1 << 20), TraceCarrier())) - (1 << 20)
    largest = bytes(MAX_SEALED_BYTES - overhead - 1)

    sealed = seal(ring, largest, TraceCarrier())
    assert len(sealed) <= MAX_SEALED_BYTES
    assert open_body(ring, sealed, **BINDING, now_ns=0).body == largest

    with pytest.raises(MessageTooLargeError, match="the limit is"):
        seal(ring, bytes(MAX_SEALED_BYTES), TraceCarrier())


@given(st.binary(max_size=300), st.text(max_size=40), st.text(max_size=40))
def test_arbitrary_body_and_headers_round_trip(body, tracestate, baggage):
    ring = ring_of(1)
    sealed = seal(ring, body, TraceCarrier("", tracestate, baggage))

    opened = open_body(ring, sealed, **BINDING, now_ns=0)

    assert opened.body == body
    assert opened.tracestate == tracestate.encode("latin-1", "replace").decode(
        "latin-1"
    )
    assert opened.baggage == baggage.encode("latin-1", "replace").decode("latin-1")


@given(st.binary(max_size=200))
def test_random_bytes_raise_guild_error(noise):
    with pytest.raises((GuildKeyError, OldEpochError, UnknownEpochError)):
        open_body(ring_of(1), noise, **BINDING, now_ns=0)
