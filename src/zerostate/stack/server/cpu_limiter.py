"""Keeps threads that compute for long from holding up whoever answers senders.

Python runs one thread at a time. Threads that compute are not done any sooner side by
side, but the event loop waits for each of them whenever it has something to do.
"""

import sys
from threading import Semaphore
from typing import Final

LONG_WORK: Final = Semaphore(2)
"""Held by threads while they compute for long: two at a time, so that a small answer need
not wait for a large one. Never to be asked for on an event loop."""

_TURN_S: Final = 0.0005
"""How long a thread may go on while others wait; Python's own choice is ten times that."""


def take_short_turns() -> None:
    """Let threads of this process wait for each other for as short as is reasonable."""
    sys.setswitchinterval(_TURN_S)
