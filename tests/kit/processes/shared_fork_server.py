"""Starts one fork server for all task runners in a test session.

Import it in the process that preloads ZeroState; its forked children inherit the server.
"""

from zerostate.execution.fork_server import open_fork_server, share_fork_server

share_fork_server()


def close() -> None:
    """Stop the fork server. Call it from the process that imported this module."""
    with open_fork_server() as server:
        server.close()
