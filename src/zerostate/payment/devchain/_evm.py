"""Import py-evm without its side effects and unused precompiles.

py-evm raises the recursion limit a hundredfold to support call depths of 1,000. With
that limit, a deeply nested JSON request would crash the interpreter instead of raising
RecursionError.

It also loads precompiles for forks that this chain does not run. Prague's BLS12-381
pairings account for half of the import time.
"""

import sys
from typing import NoReturn

from zerostate._base.stub_imports import stub_modules

_BLS12: tuple[str, ...] = (
    "bls12_g1_add",
    "bls12_g1_msm",
    "bls12_map_fp_to_g1",
    "bls12_g2_add",
    "bls12_g2_msm",
    "bls12_map_fp2_to_g2",
    "bls12_pairing_check",
)
_RECURSION_LIMIT = sys.getrecursionlimit()


def _unsupported(_computation: object) -> NoReturn:
    raise NotImplementedError("BLS12-381 requires Prague, but this chain runs Cancun")


with stub_modules({"eth.precompiles.bls12_381": dict.fromkeys(_BLS12, _unsupported)}):
    import eth  # noqa: F401  # the limit must be read first

sys.setrecursionlimit(_RECURSION_LIMIT)
