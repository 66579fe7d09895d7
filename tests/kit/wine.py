"""Workarounds for defects of Wine 8. Importing this module applies them."""

import _winapi
from asyncio.proactor_events import BaseProactorEventLoop
from threading import RLock

# Wine aborts in this function. Without it, shutil copies files by reading them.
vars(_winapi).pop("CopyFile2", None)

_wake_up = BaseProactorEventLoop._write_to_self
_wake_up_lock = RLock()


def _wake_up_in_turn(loop):
    """Wake `loop` from one thread at a time.

    Wine fails a non-blocking send with WSAEWOULDBLOCK while another thread is sending on the
    socket. asyncio takes that to mean that the buffer is full of wake-ups. If the loop has
    already read the other thread's byte, the callback therefore waits for the next event.
    """
    with _wake_up_lock:
        _wake_up(loop)


BaseProactorEventLoop._write_to_self = _wake_up_in_turn
