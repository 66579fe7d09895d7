"""The ways in which a process is asked to stop."""

# ruff: noqa: RET505  # mypy understands platform checks only with both branches

import os
import select
import signal
import sys
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Final

if sys.platform == "win32":
    from zerostate._base.platform import windows

STOP_SIGNALS: Final = tuple(
    number
    for number in signal.Signals
    if number.name in {"SIGINT", "SIGTERM", "SIGBREAK"}
)
"""Ctrl-C, the request of a supervisor, and Ctrl-Break on Windows."""

HANGUP_SIGNALS: Final = tuple(n for n in signal.Signals if n.name == "SIGHUP")
"""The signal for a closed terminal, which Windows lacks."""


def discard_closed_output() -> bool:
    """Redirect a standard output or error that has lost its terminal or reader to nowhere.

    Returns whether there was one. On Windows, only a write can find out.
    """
    if sys.platform == "win32":
        return False
    else:
        poll, lost = select.poll(), select.POLLERR | select.POLLHUP
        for descriptor in (1, 2):
            poll.register(descriptor, lost)
        closed = [descriptor for descriptor, events in poll.poll(0) if events & lost]
        for descriptor in closed:
            with open(os.devnull, "wb") as devnull:  # noqa: PTH123  # not a path of ours
                os.dup2(devnull.fileno(), descriptor)
        return bool(closed)


def on_console_close(callback: Callable[[], object]) -> AbstractContextManager[None]:
    """Call `callback` on a new thread if the Windows console is closed during the block.

    The process is killed when the callback returns, or after 5 seconds. Other systems
    send SIGHUP instead.
    """
    if sys.platform == "win32":
        return windows.on_console_close(callback)
    else:
        return nullcontext()
