"""The image's health check: exit with 0 if the container's stack can do its work.

It asks over the socket of ``zerostate up --health-socket``, so it is independent of ports,
TLS and tokens. It imports only the standard library, because it runs every few seconds.
"""

# ruff: noqa: INP001  # a script

import socket
import sys
from itertools import pairwise
from pathlib import Path
from typing import Final

TIMEOUT_S: Final = 8
"""Less than the Dockerfile's timeout, so that `docker inspect` shows a reason."""


def problem() -> str:
    """Return why the container is unhealthy, or an empty string."""
    namespace = Path("/proc/self/ns/pid").stat().st_ino
    with socket.socket(socket.AF_UNIX) as stack:
        stack.settimeout(TIMEOUT_S)
        try:
            stack.connect(f"\0zerostate-health-{namespace}")
            stack.sendall(b"GET / HTTP/1.0\r\n\r\n")
            with stack.makefile("rb") as response:
                is_ready = response.readline().startswith(b"HTTP/1.1 200 ")
        except ConnectionRefusedError:
            # Other commands, such as `demo` and `node`, are healthy while they run.
            command = Path("/proc/1/cmdline").read_bytes().replace(b"\0", b" ").split()
            return "the stack has not started" if runs_stack(command) else ""
        except OSError as error:
            return f"the stack does not respond: {error}"
    return "" if is_ready else "the stack cannot store spans; see /readyz and its log"


def runs_stack(command: list[bytes]) -> bool:
    """Return whether `command` has ``zerostate up``, possibly behind an init or a shell."""
    return any(
        program.endswith(b"zerostate") and argument == b"up"
        for program, argument in pairwise(command)
    )


if __name__ == "__main__":
    sys.exit(problem() or 0)
