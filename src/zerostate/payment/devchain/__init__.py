"""Development blockchain for the demo and tests: py-evm on SQLite, served over JSON-RPC.

It runs as a separate process (``python -m zerostate.payment.devchain``). It offers no
security, because the owner of the database can forge any block. Importing this package
loads py-evm, which takes about a second.
"""

from zerostate.payment.devchain import _evm as _evm
from zerostate.payment.devchain.server import (
    run_until_signalled as run_until_signalled,
)
from zerostate.payment.devchain.server import serve_devchain as serve_devchain

__all__ = [
    "run_until_signalled",
    "serve_devchain",
]
