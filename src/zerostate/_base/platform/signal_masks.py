"""Signal masks of threads. The functions do nothing on Windows, which has none.

The kernel delivers a signal to any thread that does not block it. A background thread would
thus receive the signals that the program blocks for ``sigwait`` or a critical section.
"""

import signal
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_SYNCHRONOUS_NAMES: Final = frozenset(
    {"SIGABRT", "SIGBUS", "SIGFPE", "SIGILL", "SIGPROF", "SIGSEGV", "SIGSYS", "SIGTRAP"}
)
"""Signals that crash reporters and profilers must handle on the thread that causes them."""

_ASYNCHRONOUS: Final = signal.valid_signals() - {
    number for number in signal.Signals if number.name in _SYNCHRONOUS_NAMES
}


def block_asynchronous() -> None:
    """Leave the signals that are sent to the process to its other threads."""
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_BLOCK, _ASYNCHRONOUS)


@contextmanager
def asynchronous_blocked() -> Iterator[None]:
    """Apply `block_asynchronous` temporarily; a new thread inherits it permanently."""
    if sys.platform == "win32":
        yield
    else:
        # Read separately, because the call that blocks may run a handler that raises.
        previous = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        try:
            block_asynchronous()
            yield
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, previous)


def unblock(number: int) -> None:
    if sys.platform != "win32":
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [number])
