"""Port reservation for servers whose address must be known before they start or restart."""

import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager


@contextmanager
def held_ports(count: int) -> Iterator[list[int]]:
    """Reserve loopback ports for the duration of the block.

    A port that is probed and released can be assigned to another process before the server
    starts, or while it restarts. Linux never assigns a bound port automatically, but a
    server with SO_REUSEADDR can still listen on it, because the reserving socket does not
    listen.
    """
    with ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket()) for _ in range(count)]
        for sock in sockets:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            sock.bind(("127.0.0.1", 0))
        yield [sock.getsockname()[1] for sock in sockets]
