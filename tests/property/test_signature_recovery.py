"""The pure-Python recovery used on Python 3.14 and later agrees with libsecp256k1."""

from coincurve import PrivateKey, PublicKey
from hypothesis import example, given
from hypothesis import strategies as st

from zerostate.evidence.ethereum import recover_point_in_python

ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141
GENERATOR_X = 0x79BE667EF9DCBBAC55A06295CE870B07029BFCDB2DCE28D959F2815B16F81798
WORDS = st.integers(0, 2**256 - 1) | st.integers(ORDER - 4, ORDER + 4)


def outcome(recover, digest, compact):
    try:
        return recover(digest, compact)
    except ValueError:
        return "rejected"


def recover_point_in_c(digest, compact):
    key = PublicKey.from_signature_and_message(compact, digest, hasher=None)
    return key.format(compressed=False)[1:]


@given(st.integers(1, ORDER - 1), st.binary(min_size=32, max_size=32))
def test_python_recovery_returns_the_signer(secret, digest):
    key = PrivateKey.from_int(secret)

    point = recover_point_in_python(digest, key.sign_recoverable(digest, hasher=None))

    assert point == key.public_key.format(compressed=False)[1:]


@given(WORDS, WORDS, WORDS, st.integers(0, 1))
@example(1, 0, 1, 0)
@example(1, 1, 0, 0)
@example(0, 1, 1, 0)
@example(1, ORDER + 2, 1, 0)  # on the curve, but not below the order
@example(1, GENERATOR_X, 1, 0)  # recovers the point at infinity
def test_both_backends_agree_on_arbitrary_signatures(digest, r, s, parity):
    arguments = digest.to_bytes(32), r.to_bytes(32) + s.to_bytes(32) + bytes([parity])

    assert outcome(recover_point_in_python, *arguments) == outcome(
        recover_point_in_c, *arguments
    )
