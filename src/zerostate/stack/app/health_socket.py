"""The socket on which the image's health check, deployments/healthcheck.py, asks the stack.

A port would not do: its number, its TLS settings and its credentials depend on options
and files that the health check cannot see.
"""

import logging
import socket
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

_log: Final = logging.getLogger(__name__)


@contextmanager
def open_health_socket() -> Iterator[socket.socket | None]:
    """Yield the listening socket, or log a warning and yield None.

    Its name is abstract, so it needs no writable directory and cannot become stale. It
    includes the PID namespace, because containers may share a network.
    """
    with ExitStack() as opened:
        try:
            listening = _listen(opened)
        except OSError as error:
            # A second stack in the container, as for a backup, must still start.
            _log.warning("--health-socket: cannot listen (%s); ignoring it", error)
            listening = None
        yield listening


def _listen(opened: ExitStack) -> socket.socket:
    if sys.platform == "linux":
        namespace = Path("/proc/self/ns/pid").stat().st_ino
        listening = opened.enter_context(socket.socket(socket.AF_UNIX))
        listening.bind(f"\0zerostate-health-{namespace}")
        listening.listen()
        listening.setblocking(False)
        return listening
    raise OSError("it requires Linux")
