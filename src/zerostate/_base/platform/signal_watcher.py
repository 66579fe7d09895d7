"""Notice of a SIGTERM whose Python handler cannot run, because native code is running.

`faulthandler` writes to a socket from its C handler, and then passes the signal on. This
leaves ``signal.set_wakeup_fd``, of which a process has only one, to event loops.
"""

import os
import signal
import sys
from _thread import start_new_thread
from collections.abc import Callable
from contextlib import suppress
from time import sleep
from typing import Final

GRACE_S: Final = 0.1
"""Time for the main thread to run the handler, which it does at once in Python code."""

FIRST_DESCRIPTOR: Final = 200
"""Lowest descriptor to use: a program that closes all of them will hardly reuse it."""

_READ_BYTES: Final = 4096

if sys.platform == "linux":
    import _socket  # gevent patches only `socket`
    import faulthandler
    import fcntl

    class _Reader(_socket.socket):
        def __del__(self) -> None:
            """Leave the descriptor open, because a forked child may have reused it."""


class SignalWatcher:
    """A thread that calls `callback` after a SIGTERM. It does nothing except on Linux."""

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._writer: int | None = None
        self._is_enabled = False

    def start(self) -> list[int]:
        """Start the thread, also in a forked child, and list its id unless that fails."""
        if sys.platform == "linux":
            with suppress(OSError, RuntimeError):
                ends = [end.detach() for end in _socket.socketpair()]
                try:
                    reading, self._writer = (
                        fcntl.fcntl(end, fcntl.F_DUPFD_CLOEXEC, FIRST_DESCRIPTOR)
                        for end in ends
                    )
                finally:
                    for end in ends:
                        os.close(end)
                reader = _Reader(fileno=reading)
                reader.setblocking(True)
                reader.setsockopt(_socket.SOL_SOCKET, _socket.SO_PASSCRED, 1)
                os.set_blocking(self._writer, False)
                if self._is_enabled:
                    self.enable()
                return [start_new_thread(self._watch, (reader,))]
        return []

    def enable(self) -> None:
        """Watch the signal, whose Python handler must be set and stay so until `disable`."""
        if sys.platform == "linux" and self._writer is not None:
            self._is_enabled = True
            faulthandler.register(
                signal.SIGTERM, self._writer, all_threads=False, chain=True
            )
            signal.siginterrupt(signal.SIGTERM, True)  # as Python sets it

    def disable(self) -> None:
        if sys.platform == "linux" and self._is_enabled:
            self._is_enabled = False
            faulthandler.unregister(signal.SIGTERM)

    if sys.platform == "linux":

        def _watch(self, reader: _Reader) -> None:
            own_pid = os.getpid().to_bytes(4, sys.byteorder)
            with suppress(OSError):  # the program has closed the descriptor
                while (message := reader.recvmsg(_READ_BYTES, _READ_BYTES))[0]:
                    # A child writes here too, until it has its own watcher.
                    if any(sender.startswith(own_pid) for _, _, sender in message[1]):
                        sleep(GRACE_S)
                        self._callback()


def restore_default(number: int) -> None:
    """Set ``SIG_DFL`` from any thread, which `signal.signal` does not allow."""
    with suppress(ImportError, AttributeError):  # an unusual build of Python
        import ctypes  # noqa: PLC0415  # slow to import

        ctypes.CDLL(None).signal(number, None)
