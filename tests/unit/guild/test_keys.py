"""`guild.keys`: key wrapping, the key ring and secret handling."""

import copy
import logging
import pickle
import traceback

import pytest
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from kit.guild.parties import GUILD, OTHER_GUILD, KeyHolder, peer, ring_of
from zerostate.errors import GuildKeyError, OldEpochError, UnknownEpochError
from zerostate.guild.keys import (
    GRACE_S,
    KEY_BYTES,
    MAX_EPOCH,
    MAX_RETIRED_KEYS,
    WRAPPED_KEY_BYTES,
    EpochKey,
    KeyRing,
    MemberKey,
    bind,
    new_epoch_key,
    new_member_key,
    unwrap_key,
    wrap_key,
)
from zerostate.units import NS_PER_S

GRACE_NS = GRACE_S * NS_PER_S
SECRET = bytes(range(100, 132))

LOW_ORDER = [
    "00" * 32,
    "01" + "00" * 31,
    "e0eb7a7c3b41b8ae1656e3faf19fc46ada098deb9c32b1fd866205165f49b800",
    "5f9c95bca3508c24b1d0b1559c83ef5b04445cc4581c8e86d8224eddd09f1157",
    "ec" + "ff" * 30 + "7f",
    "ed" + "ff" * 30 + "7f",
    "ee" + "ff" * 30 + "7f",
]
"""Points of low order, as listed at cr.yp.to/ecdh.html under "contributory"."""


@pytest.fixture
def alice() -> KeyHolder:
    return KeyHolder(peer(2))


def test_wrapped_key_round_trips(alice):
    key = new_epoch_key(7)

    alice.receive(alice.wrapped(key))

    assert alice.ring.current == key
    assert alice.ring.current.epoch == 7


def test_wrapping_is_randomised(alice):
    key = new_epoch_key(7)

    wrappings = {alice.wrapped(key) for _ in range(8)}

    assert len(wrappings) == 8
    assert {len(wrapped) for wrapped in wrappings} == {WRAPPED_KEY_BYTES}


@pytest.mark.parametrize(
    "wrong",
    [
        {"guild_id": OTHER_GUILD},
        {"me": peer(3).peer_id},
        {"member_key": new_member_key()},
    ],
    ids=lambda wrong: next(iter(wrong)),
)
def test_wrapped_key_is_bound_to_guild_peer_and_member_key(alice, wrong):
    right = {
        "guild_id": GUILD,
        "me": alice.identity.peer_id,
        "member_key": alice.member_key,
    }
    wrapped = alice.wrapped(new_epoch_key(7))

    with pytest.raises(GuildKeyError) as caught:
        unwrap_key(wrapped, **(right | wrong))

    assert caught.value.reason == "authentication"


def test_any_modified_byte_fails_unwrapping(alice):
    wrapped = alice.wrapped(new_epoch_key(7))

    for position in range(len(wrapped)):
        changed = bytearray(wrapped)
        changed[position] ^= 1
        with pytest.raises(GuildKeyError):
            alice.receive(bytes(changed))

    with pytest.raises(GuildKeyError):
        _ = alice.ring.current


@pytest.mark.parametrize(
    "data",
    [
        b"",
        bytes(WRAPPED_KEY_BYTES),
        b"\x01" + bytes(WRAPPED_KEY_BYTES - 1),
        b"\x01" + b"\xff" * (WRAPPED_KEY_BYTES - 1),
        b"\x01" * (WRAPPED_KEY_BYTES - 1),
        b"\x01" * (WRAPPED_KEY_BYTES + 1),
    ],
    ids=["empty", "version", "epoch 0", "epoch too large", "short", "long"],
)
def test_invalid_wrapped_key_is_malformed(alice, data):
    with pytest.raises(GuildKeyError) as caught:
        alice.receive(data)

    assert caught.value.reason == "malformed"


@pytest.mark.parametrize("public", LOW_ORDER)
def test_low_order_public_key_is_rejected_on_both_sides(alice, public):
    wrapped = alice.wrapped(new_epoch_key(7))
    forced = wrapped[:9] + bytes.fromhex(public) + wrapped[41:]

    with pytest.raises(GuildKeyError) as sending:
        wrap_key(
            new_epoch_key(7),
            guild_id=GUILD,
            to=alice.identity.peer_id,
            member_public=bytes.fromhex(public),
        )
    with pytest.raises(GuildKeyError) as receiving:
        alice.receive(forced)

    assert sending.value.reason == receiving.value.reason == "public_key"


def test_wrap_key_requires_32_byte_public_key():
    with pytest.raises(GuildKeyError, match="public_key"):
        wrap_key(
            new_epoch_key(1), guild_id=GUILD, to=peer(2).peer_id, member_public=b"x"
        )


def test_context_is_unambiguous():
    assert bind(b"a", b"bc") != bind(b"ab", b"c") != bind(b"abc")
    assert bind(b"a", b"", b"b") != bind(b"a", b"b", b"")


@pytest.mark.parametrize("epoch", [0, -1, MAX_EPOCH + 1])
def test_epoch_out_of_range_is_rejected(epoch):
    with pytest.raises(ValueError, match="epoch"):
        new_epoch_key(epoch)


def test_epoch_key_requires_32_bytes():
    with pytest.raises(ValueError, match="32 bytes"):
        EpochKey(1, bytearray(31))


# The ring


def test_retired_key_is_usable_only_during_grace_period():
    ring = ring_of(1)
    first = ring.current
    ring.add(new_epoch_key(2), now_ns=100)

    assert ring.find(1, now_ns=100 + GRACE_NS - 1) is first
    with pytest.raises(OldEpochError) as caught:
        ring.find(1, now_ns=100 + GRACE_NS)
    assert caught.value.epoch == 1
    assert ring.find(2, now_ns=100 + GRACE_NS).epoch == 2


def test_expired_key_is_zeroed():
    ring = KeyRing()
    secret = bytearray(SECRET)
    ring.add(EpochKey(1, secret), now_ns=0)
    ring.add(new_epoch_key(2), now_ns=0)
    assert secret == SECRET

    ring.clear_expired_keys(now_ns=GRACE_NS)

    assert secret == bytes(KEY_BYTES)


def test_newer_epoch_is_unknown_until_key_is_added():
    ring = ring_of(1)

    with pytest.raises(UnknownEpochError) as caught:
        ring.find(2, now_ns=0)
    assert (caught.value.epoch, caught.value.retryable) == (2, True)

    ring.add(new_epoch_key(2), now_ns=0)
    assert ring.find(2, now_ns=0).epoch == 2


def test_epoch_before_join_is_old():
    with pytest.raises(OldEpochError):
        ring_of(5).find(4, now_ns=0)


def test_empty_ring_has_no_keys():
    with pytest.raises(UnknownEpochError):
        KeyRing().find(1, now_ns=0)
    with pytest.raises(GuildKeyError, match="no key"):
        _ = KeyRing().current


def test_ring_rejects_older_epoch():
    ring = ring_of(3)

    with pytest.raises(OldEpochError):
        ring.add(new_epoch_key(2), now_ns=0)

    assert ring.current.epoch == 3


def test_different_key_for_same_epoch_is_conflict():
    ring = ring_of(3)
    current = ring.current

    with pytest.raises(GuildKeyError) as caught:
        ring.add(new_epoch_key(3), now_ns=0)

    assert caught.value.reason == "conflict"
    assert ring.current is current


def test_adding_same_key_is_idempotent():
    ring = KeyRing()
    ring.add(EpochKey(3, bytearray(SECRET)), now_ns=0)
    copied = bytearray(SECRET)

    ring.add(EpochKey(3, copied), now_ns=1)
    ring.add(ring.current, now_ns=2)

    assert copied == bytes(KEY_BYTES)
    assert ring.current == EpochKey(3, bytearray(SECRET))


def test_retired_keys_are_bounded():
    newest = MAX_RETIRED_KEYS + 10
    ring = ring_of(*range(1, newest + 1))

    with pytest.raises(OldEpochError):
        ring.find(newest - MAX_RETIRED_KEYS - 1, now_ns=1)
    assert ring.find(newest - MAX_RETIRED_KEYS, now_ns=1)


def test_cleared_ring_is_empty_and_reusable():
    ring = KeyRing()
    secrets = [bytearray(SECRET), bytearray(SECRET)]
    for epoch, secret in enumerate(secrets, start=1):
        ring.add(EpochKey(epoch, secret), now_ns=0)

    ring.clear()

    assert secrets == [bytes(KEY_BYTES)] * 2
    with pytest.raises(UnknownEpochError):
        ring.find(1, now_ns=0)
    ring.add(new_epoch_key(1), now_ns=0)
    assert ring.current.epoch == 1


# Secrets


def test_cleared_key_cannot_encrypt_decrypt_or_be_wrapped(alice):
    key = new_epoch_key(1)
    sealed = key.encrypt(bytes(12), b"x", b"")
    key.clear()
    key.clear()

    for use in (
        lambda: key.encrypt(bytes(12), b"x", b""),
        lambda: key.decrypt(bytes(12), sealed, b""),
        lambda: alice.wrapped(key),
    ):
        with pytest.raises(GuildKeyError, match="cleared"):
            use()


def test_cleared_member_key_cannot_unwrap(alice):
    wrapped = alice.wrapped(new_epoch_key(1))
    alice.member_key.clear()
    alice.member_key.clear()

    with pytest.raises(GuildKeyError, match="cleared"):
        alice.receive(wrapped)


def secret_holders():
    ring = KeyRing()
    ring.add(EpochKey(4, bytearray(SECRET)), now_ns=0)
    member_key = MemberKey(X25519PrivateKey.from_private_bytes(SECRET))
    return [EpochKey(4, bytearray(SECRET)), member_key, ring]


@pytest.mark.parametrize("holder", secret_holders(), ids=lambda h: type(h).__name__)
def test_secrets_do_not_appear_in_repr_or_logs(holder, caplog):
    caplog.set_level(logging.INFO)
    logging.getLogger("test").info("%s %r %s", holder, holder, [holder])
    shown = caplog.text + f"{holder!s}{holder!r}{holder}"

    for form in (SECRET.hex(), repr(SECRET)[2:-1], str(list(SECRET))[1:-1]):
        assert form not in shown
        assert form[:16] not in shown


@pytest.mark.parametrize("holder", secret_holders(), ids=lambda h: type(h).__name__)
@pytest.mark.parametrize("take", [pickle.dumps, copy.copy, copy.deepcopy])
def test_secrets_are_neither_pickled_nor_copied(holder, take):
    with pytest.raises(TypeError, match="cannot be pickled or copied"):
        take(holder)


def test_secrets_are_not_in_errors(alice):
    key = EpochKey(4, bytearray(SECRET))
    ring = KeyRing()
    ring.add(key, now_ns=0)
    failures = (
        lambda: ring.add(new_epoch_key(4), now_ns=0),
        lambda: key.decrypt(bytes(12), bytes(40), b""),
        lambda: ring.find(3, now_ns=0),
        lambda: pickle.dumps(key),
        lambda: hash(key),
    )
    for fail in failures:
        with pytest.raises(Exception) as raised:  # noqa: PT011  # text matters, not type
            fail()
        text = "".join(traceback.format_exception(raised.value))
        assert SECRET.hex() not in text
        assert repr(SECRET) not in text


def test_keys_are_equal_by_epoch_and_secret():
    key = EpochKey(4, bytearray(SECRET))

    assert key == EpochKey(4, bytearray(SECRET))
    assert key != EpochKey(5, bytearray(SECRET))
    assert key != new_epoch_key(4)
    assert key != SECRET


def test_generated_keys_are_distinct():
    assert len({new_member_key().public for _ in range(8)}) == 8
    assert new_epoch_key(1) != new_epoch_key(1)
