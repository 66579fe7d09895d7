"""Detection of a SIGTERM whose Python handler does not run.

Python runs a handler only when the main thread returns from native code, and it discards
the signals that a child receives before ``fork`` returns.

The C handler of `faulthandler` passes a signal on to Python's, and then reinstalls itself
with an empty signal mask. We put a mark into that mask, so its absence shows that some
thread has received the signal. The alternatives lose signals or disturb the program:

- `faulthandler` writes nothing on a thread without a Python thread state, such as one that
  is still starting. With ``all_threads``, it reads running frames, which can crash.
- A process has only one ``signal.set_wakeup_fd``, which event loops need.
- Both write to a descriptor, which a daemon closes and may reuse.

`faulthandler` itself drops a signal that arrives during the one system call with which
`SignalWatcher.enable` or `SignalWatcher.disable` changes the handler.
"""

import faulthandler
import signal
import sys
import weakref
from _thread import start_new_thread
from collections.abc import Callable
from contextlib import suppress
from time import sleep
from typing import Final, NamedTuple, final

POLL_INTERVAL_S: Final = 0.25
"""Interval between checks: short beside a supervisor's grace period, and cheap when idle."""

GRACE_S: Final = 0.1
"""Time for the main thread to run the handler, which it does immediately in Python code."""

_INVALID_DESCRIPTOR: Final = 2**31 - 2
"""The largest number that `faulthandler` accepts, which exceeds the kernel's limit."""

_is_supported = False
if sys.platform == "linux":
    with suppress(ImportError, AttributeError, OSError):  # an unusual build of Python
        from zerostate._base.platform import signal_actions

        _is_supported = True


@final
class _NullFile:
    """A file for `faulthandler` that discards the traceback and needs no descriptor."""

    def fileno(self) -> int:
        return _INVALID_DESCRIPTOR

    def flush(self) -> None:
        """Do nothing, because no data is buffered."""


class _Registration(NamedTuple):
    unmarked_action: object
    file: weakref.ref[_NullFile]
    """Dead once the registration is removed or replaced, which the program may also do."""


@final
class SignalWatcher:
    """A thread that calls `callback` after a SIGTERM. It does nothing except on Linux."""

    def __init__(self, callback: Callable[[], None]) -> None:
        self._callback = callback
        self._registration: _Registration | None = None

    def start(self) -> list[int]:
        """Start the thread, also in a forked child, and list its id unless that fails."""
        if _is_supported:
            with suppress(RuntimeError):
                return [start_new_thread(self._watch, ())]
        return []

    def enable(self) -> None:
        """Watch the signal, whose Python handler must be set and stay so until `disable`."""
        if sys.platform == "linux" and _is_supported:
            file = _NullFile()
            faulthandler.register(signal.SIGTERM, file, all_threads=False, chain=True)
            unmarked = signal_actions.read(signal.SIGTERM)
            signal.siginterrupt(signal.SIGTERM, True)  # as Python sets it
            # Any signal would do as the mark: it is only delayed while the handler runs.
            signal_actions.set_mask_if_empty(signal.SIGTERM, signal.SIGURG)
            if signal_actions.read(signal.SIGTERM).mask != unmarked.mask:
                self._registration = _Registration(unmarked, weakref.ref(file))

    def disable(self) -> None:
        """Remove any registration for the signal, also the program's, before its handler changes.

        `faulthandler` does not install its handler while it has an earlier registration.
        """
        if sys.platform == "linux":
            self._registration = None
            faulthandler.unregister(signal.SIGTERM)

    def has_received(self) -> bool:
        """Return whether SIGTERM has arrived since `enable`; a forked child inherits this."""
        if sys.platform == "linux" and (registration := self._registration):
            action = signal_actions.read(signal.SIGTERM)
            # Checked last, because a newer registration also starts without the mark.
            is_current = registration.file() is not None
            return is_current and action == registration.unmarked_action
        return False

    def _watch(self) -> None:
        while True:
            sleep(POLL_INTERVAL_S)
            if self.has_received():
                sleep(GRACE_S)
                self._callback()


def restore_default(number: int) -> None:
    """Set ``SIG_DFL`` from any thread on Linux, which `signal.signal` does not allow."""
    if sys.platform == "linux" and _is_supported:
        signal_actions.reset(number)
