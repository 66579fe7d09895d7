"""JSON-RPC chain backend; the only package that imports web3.

The import takes up to two seconds, so `zerostate.payment.chain.account` defers it until
a chain is first used.
"""

from zerostate.payment.chain._web3 import _library as _library
from zerostate.payment.chain._web3.chain import open_node_chain as open_node_chain

__all__ = ["open_node_chain"]
