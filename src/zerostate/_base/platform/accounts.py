"""The identity of the current account and machine, for files that only it may use."""

# ruff: noqa: RET505  # mypy understands platform checks only with both branches

import os
import socket
import stat
import sys
from pathlib import Path

from zerostate._base.platform.files import is_private


def account_label() -> str:
    """Return a label that differs between the users and machines that share a directory."""
    if sys.platform == "win32":
        return socket.gethostname()  # Each user has a temporary directory.
    elif sys.platform == "darwin":
        return str(os.geteuid())  # The host name changes with the network.
    else:
        return f"{os.geteuid()}-{socket.gethostname()}"


def is_own_private_directory(path: Path) -> bool:
    """Return whether no other user can have created, or can read, the files in `path`.

    Raises:
        OSError: `path` is missing or inaccessible.
    """
    status = path.lstat()
    if sys.platform != "win32" and status.st_uid != os.geteuid():
        return False
    return stat.S_ISDIR(status.st_mode) and is_private(path)
