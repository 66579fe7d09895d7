"""Import web3 with eth_keyfile and aiohttp stubbed out, which halves its import time.

eth_keyfile encrypts account keys and loads BLS12-381 pairings for validator keys; we
use `zerostate.evidence.ethereum` and `zerostate.payment.keys.keystore` instead. web3
needs aiohttp only for asynchronous providers, and ours is synchronous.
"""

from typing import Literal, NoReturn

from zerostate._base.stub_imports import Stub, stub_modules


def _unsupported(*_arguments: object, **_options: object) -> NoReturn:
    raise NotImplementedError(
        "eth_keyfile is stubbed out; use zerostate.payment.keys.keystore"
    )


_KEYFILE = {
    "create_keyfile_json": _unsupported,
    "decode_keyfile_json": _unsupported,
    "KDFType": Literal["pbkdf2", "scrypt"],
}

_AIOHTTP = dict.fromkeys(
    ("ClientError", "ClientResponse", "ClientSession", "ClientTimeout", "TCPConnector"),
    Stub,
)

with stub_modules(
    {
        "aiohttp": _AIOHTTP,
        "eth_keyfile": _KEYFILE,
        "eth_keyfile.keyfile": _KEYFILE,
    }
):
    import web3  # noqa: F401  # loaded for its submodules' importers
