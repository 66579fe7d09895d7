"""Private equality test of two low-entropy strings.

This is a Diffie-Hellman exchange whose generator is derived from the string, as in SPEKE.
Its messages cannot be searched offline: each exchange lets either side test one guess.
"""

import secrets
from hashlib import sha256
from typing import Final, final

from nacl import bindings
from nacl.exceptions import CryptoError

from zerostate.errors import WireError
from zerostate.ids import PeerId

_LABEL: Final = "zerostate/backend/1"
_POINT_BYTES: Final = 32


@final
class EqualityTest:
    """One side of one exchange, in which the member learns the result.

    Attributes:
        point: The public value, which is the member's request.
    """

    def __init__(self, value: str, *, member: PeerId, requester: PeerId) -> None:
        digest = sha256(f"{_LABEL} {member} {requester} {value}".encode()).digest()
        self._scalar = bindings.crypto_core_ed25519_scalar_reduce(
            secrets.token_bytes(bindings.crypto_core_ed25519_NONREDUCEDSCALARBYTES)
        )
        generator = bindings.crypto_core_ed25519_from_uniform(digest)
        self.point: Final = self._multiply(generator)

    def respond(self, request: bytes) -> bytes:
        """Return the requester's response, or raise `WireError`."""
        proof = sha256(self._multiply(request) + request + self.point).digest()
        return self.point + proof

    def is_equal(self, response: bytes) -> bool:
        """Return whether the requester has the same string, or raise `WireError`."""
        point, proof = response[:_POINT_BYTES], response[_POINT_BYTES:]
        expected = sha256(self._multiply(point) + self.point + point).digest()
        return secrets.compare_digest(proof, expected)

    def _multiply(self, point: bytes) -> bytes:
        try:
            return bindings.crypto_scalarmult_ed25519_noclamp(self._scalar, point)
        except CryptoError as exc:
            raise WireError(
                "backend comparison: expected a point in Ed25519's prime-order subgroup"
            ) from exc
