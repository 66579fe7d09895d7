"""Loads web3 without eth_keyfile and aiohttp, which take half of its loading time.

eth_keyfile encrypts keys of accounts, and loads pairings of BLS12-381 for those of
validators. We do not use it: our keys are in `zerostate.evidence.ethereum`, and their
encryption in `zerostate.payment.keys.keystore`. web3 needs aiohttp for asynchronous
providers, and ours is synchronous.
"""

from typing import Literal, NoReturn

from zerostate._base.stub_imports import Unused, standing_in


def _not_ours(*_arguments: object, **_options: object) -> NoReturn:
    raise NotImplementedError(
        "web3 has no keys here; see zerostate.payment.keys.keystore"
    )


_KEYFILE = {
    "create_keyfile_json": _not_ours,
    "decode_keyfile_json": _not_ours,
    "KDFType": Literal["pbkdf2", "scrypt"],
}

_AIOHTTP = dict.fromkeys(
    ("ClientError", "ClientResponse", "ClientSession", "ClientTimeout", "TCPConnector"),
    Unused,
)

with standing_in(
    {
        "aiohttp": _AIOHTTP,
        "eth_keyfile": _KEYFILE,
        "eth_keyfile.keyfile": _KEYFILE,
    }
):
    import web3  # noqa: F401  # loaded for its submodules' importers
