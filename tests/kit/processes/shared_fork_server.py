"""Starts one fork server for all task runners in a test session.

Import it in the process that preloads ZeroState; its forked children inherit the server.
"""

from types import SimpleNamespace

from zerostate.execution import runner
from zerostate.execution.fork_server import ForkServer

_server = ForkServer()
_server.start()
# A runner closes its fork server on exit, but this one must outlive it.
# Its workers retain the normal priority, or concurrent tests would starve them.
runner.ForkServer = lambda _nice: SimpleNamespace(fork=_server.fork, close=lambda: None)


def close() -> None:
    """Stop the fork server. Call it from the process that imported this module."""
    _server.close()
