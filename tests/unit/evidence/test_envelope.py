"""Signed envelopes and identities."""

import pytest
from hypothesis import given
from hypothesis import strategies as st
from nacl.signing import SigningKey

from zerostate.errors import EnvelopeError
from zerostate.evidence import envelope_pb2 as pb
from zerostate.evidence.envelope import MAX_ENVELOPE_BYTES, seal, unseal
from zerostate.evidence.identity import (
    _LARGE_DATA_BYTES,
    Identity,
    parse_peer_id,
    verify_signature,
)

IDENTITY = Identity(bytes(range(32)))
DOMAIN = "zerostate-test"
TYPE = b"/zerostate/test/1"


def sealed(payload=b"payload"):
    return seal(IDENTITY, domain=DOMAIN, payload_type=TYPE, payload=payload)


@given(st.binary(max_size=300))
def test_envelope_round_trips_payload_and_author(payload):
    opened = unseal(sealed(payload), domain=DOMAIN, payload_type=TYPE)

    assert opened.payload == payload
    assert opened.author == IDENTITY.peer_id


@given(st.data())
def test_modified_envelope_never_yields_different_payload(data):
    original = bytearray(sealed())
    position = data.draw(st.integers(0, len(original) - 1))
    original[position] ^= data.draw(st.integers(1, 255))

    try:
        opened = unseal(bytes(original), domain=DOMAIN, payload_type=TYPE)
    except EnvelopeError:
        return
    # Changes to unknown fields are harmless, as long as the signed fields are intact.
    assert (opened.author, opened.payload) == (IDENTITY.peer_id, b"payload")


@given(st.binary(max_size=200))
def test_garbage_is_rejected(data):
    with pytest.raises(EnvelopeError):
        unseal(data, domain=DOMAIN, payload_type=TYPE)


def test_signature_from_another_domain_is_rejected():
    with pytest.raises(EnvelopeError, match="signature"):
        unseal(sealed(), domain="zerostate-other", payload_type=TYPE)


def test_wrong_payload_type_is_rejected():
    with pytest.raises(EnvelopeError, match="payload type"):
        unseal(sealed(), domain=DOMAIN, payload_type=b"/other/1")


def test_non_ed25519_key_is_rejected():
    envelope = pb.Envelope.FromString(sealed())
    envelope.public_key.type = 2

    with pytest.raises(EnvelopeError, match="key type 2"):
        unseal(envelope.SerializeToString(), domain=DOMAIN, payload_type=TYPE)


def test_oversized_envelope_is_rejected_before_parsing():
    with pytest.raises(EnvelopeError, match="exceeds the limit of"):
        unseal(bytes(MAX_ENVELOPE_BYTES + 1), domain=DOMAIN, payload_type=TYPE)


def test_identity_repr_hides_seed():
    assert IDENTITY.seed.hex() not in repr(IDENTITY)


@pytest.mark.parametrize("text", ["", "0OIl", "12D3KooW", "Qm" + "a" * 44, "x" * 65])
def test_malformed_peer_id_is_rejected(text):
    with pytest.raises(
        ValueError, match=r"not a peer id|not the peer id|base58|Invalid"
    ):
        parse_peer_id(text)


def test_valid_peer_id_is_accepted():
    assert parse_peer_id(IDENTITY.peer_id) == IDENTITY.peer_id


@pytest.mark.parametrize("size_bytes", [0, 127, 128, _LARGE_DATA_BYTES])
def test_envelope_has_the_encoding_of_protobuf(size_bytes):
    data = sealed(bytes(size_bytes))
    assert pb.Envelope.FromString(data).SerializeToString(deterministic=True) == data


def test_large_data_has_the_signature_of_libsodium():
    data = bytes(_LARGE_DATA_BYTES)
    signature = IDENTITY.sign(data)
    assert signature == SigningKey(IDENTITY.seed).sign(data).signature
    verify_signature(IDENTITY.public_key, signature, data)
    for wrong in ((signature, data + b"x"), (signature[:40], data), (b"", data)):
        with pytest.raises(EnvelopeError):
            verify_signature(IDENTITY.public_key, *wrong)


def test_large_data_signed_with_a_key_of_small_order_is_rejected():
    neutral = (1).to_bytes(32, "little")
    with pytest.raises(EnvelopeError):
        verify_signature(neutral, neutral + bytes(32), bytes(_LARGE_DATA_BYTES))
