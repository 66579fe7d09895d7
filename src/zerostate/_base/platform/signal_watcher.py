"""Detection of a signal whose Python handler does not run.

Python runs a handler only when the main thread returns from native code, and it discards
the signals that a child receives before ``fork`` returns.

The C handler of `faulthandler` passes a signal on to Python's, and then reinstalls itself
with an empty signal mask. We put a mark into that mask, so its absence shows that some
thread has received the signal. The alternatives lose signals or disturb the program:

- `faulthandler` writes nothing on a thread without a Python thread state, such as one that
  is still starting. With ``all_threads``, it reads running frames, which can crash.
- A process has only one ``signal.set_wakeup_fd``, which event loops need.
- Both write to a descriptor, which a daemon closes and may reuse.

`faulthandler` drops a signal that arrives while it adds or removes a registration. Ours
therefore stays while the program has its own handler, and only the kernel's action changes.
"""

import atexit
import os
import signal
import sys
import weakref
from _thread import allocate_lock, start_new_thread  # bound before gevent patches them
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from time import sleep
from typing import Final, NamedTuple, final

from zerostate._base.platform import signal_masks

POLL_INTERVAL_S: Final = 0.25
"""Interval between checks: short beside a supervisor's grace period, and cheap when idle."""

GRACE_S: Final = 0.1
"""Time for the main thread to run the handler, which it does immediately in Python code."""

STOP_TIMEOUT_S: Final = 1.0
"""Maximum wait for the thread at exit. Unless it is in the callback, it only needs the GIL."""

_INVALID_DESCRIPTOR: Final = 2**31 - 2
"""The largest number that `faulthandler` accepts, which exceeds the kernel's limit."""

_is_supported = False
if sys.platform == "linux":
    from faulthandler import register, unregister  # bound before they are wrapped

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
    handler_address: int
    unmarked_action: object
    install_marked: Callable[[], object]
    file: weakref.ref[_NullFile] | None
    """Dead once `faulthandler` has dropped our registration; None if it is the program's."""

    @property
    def is_ours(self) -> bool:
        return self.file is not None and self.file() is not None


@final
class SignalDetector:
    """A record of the arrival of one signal. It detects nothing except on Linux."""

    def __init__(self, number: int) -> None:
        self.number: Final = number
        self._registration: _Registration | None = None
        self._is_enabled = False

    def enable(self) -> None:
        """Watch the signal, whose Python handler must be set and stay so until `disable`."""
        if sys.platform == "linux" and _is_supported:
            if self._registration and self._registration.is_ours:
                self._registration.install_marked()
            else:
                # `faulthandler` installs no handler while it has an earlier registration.
                self._unregister()
                file = _NullFile()
                register(self.number, file, all_threads=False, chain=True)
                self._mark(file)
            self._is_enabled = True

    def disable(self) -> None:
        """Stop watching the signal, whose Python handler has changed."""
        self._is_enabled = False

    def release(self) -> None:
        """Stop watching the signal, and remove our registration."""
        self.disable()
        if self._registration and self._registration.is_ours:
            self._unregister()

    @contextmanager
    def released(self) -> Iterator[None]:
        """Let the program register or unregister the signal with `faulthandler`."""
        # Native code may have replaced the handler without Python's knowledge.
        was_watching = self._is_enabled and self._is_installed()
        self.release()
        try:
            yield
        finally:
            if was_watching and self._is_installed():
                # Without `chain`, the signal is not fatal and does not erase the mark.
                self._mark(None)
                self._is_enabled = True
            elif was_watching:
                self.enable()

    def has_received(self) -> bool:
        """Return whether the signal has arrived since `enable`; a forked child inherits this."""
        if sys.platform == "linux" and (registration := self._registration):
            # The action is read first, because a newer registration also starts unmarked.
            return (
                signal_actions.read(self.number) == registration.unmarked_action
                and self._is_enabled
                and self._registration is registration
                and (registration.file is None or registration.is_ours)
            )
        return False

    @property
    def is_displaced(self) -> bool:
        """Whether native code or `faulthandler` has taken over the watched signal."""
        if not (self._is_enabled and self._registration):
            return False
        return not (self._registration.is_ours and self._is_installed())

    def _is_installed(self) -> bool:
        """Return whether the kernel calls the handler of `faulthandler`."""
        if sys.platform == "linux" and self._registration:
            address = signal_actions.read(self.number).handler_address
            return address == self._registration.handler_address
        return False

    def _mark(self, file: _NullFile | None) -> None:
        if sys.platform == "linux":
            unmarked = signal_actions.read(self.number)._replace(mask=0)
            if file is not None:
                signal.siginterrupt(self.number, True)  # as Python sets it
            # Any signal would do as the mark: it is only delayed while the handler runs.
            signal_actions.set_mask_if_empty(self.number, signal.SIGURG)
            is_marked = signal_actions.read(self.number).mask != 0
            self._registration = _Registration(
                unmarked.handler_address,
                unmarked if is_marked else None,
                signal_actions.save(self.number),
                None if file is None else weakref.ref(file),
            )

    def _unregister(self) -> None:
        """Remove the registration, but keep a handler that has been set since."""
        if sys.platform == "linux":
            is_replaced = not self._is_installed()
            restore = signal_actions.save(self.number)
            unregister(self.number)
            if is_replaced:
                restore()


@final
class SignalWatcher:
    """A thread that calls `callback` with the number of a detected signal."""

    def __init__(
        self, detectors: Collection[SignalDetector], callback: Callable[[int], None]
    ) -> None:
        self._detectors, self._callback = detectors, callback
        self._thread_pid = 0
        # Locks that serve as events, because gevent patches those of `threading`.
        self._stop_requested, self._stopped = allocate_lock(), allocate_lock()
        # Python ends a thread that wakes during finalization with ``pthread_exit``, which
        # aborts the process if glibc cannot load libgcc.
        atexit.register(self.stop)

    def start(self) -> list[int]:
        """Start the thread, also in a forked child, and list its id unless that fails."""
        if _is_supported:
            self._stop_requested, self._stopped = allocate_lock(), allocate_lock()
            self._stop_requested.acquire()
            self._stopped.acquire()
            with signal_masks.asynchronous_blocked(), suppress(RuntimeError):
                thread_id = start_new_thread(self._watch, ())
                self._thread_pid = os.getpid()
                return [thread_id]
        return []

    def stop(self) -> None:
        """End the thread and release the detectors. Idempotent."""
        if self._thread_pid == os.getpid():
            self._thread_pid = 0
            self._stop_requested.release()
            self._stopped.acquire(timeout=STOP_TIMEOUT_S)
        # Otherwise `faulthandler` reinstalls Python's handler late in finalization, and
        # that handler crashes without an interpreter.
        for detector in self._detectors:
            detector.release()

    def _watch(self) -> None:
        try:
            while not self._stop_requested.acquire(timeout=POLL_INTERVAL_S):
                for detector in self._detectors:
                    if detector.has_received():
                        sleep(GRACE_S)
                        self._callback(detector.number)
        finally:
            self._stopped.release()


def has_native_handler(number: int) -> bool:
    """Return whether the kernel's action is not ``SIG_DFL``. Always false except on Linux.

    `signal.getsignal` does not know what native code has set since Python started.
    """
    if sys.platform == "linux" and _is_supported:
        return bool(signal_actions.read(number).handler_address)
    return False


def restore_default(number: int) -> None:
    """Set ``SIG_DFL`` from any thread on Linux, which `signal.signal` does not allow."""
    if sys.platform == "linux" and _is_supported:
        signal_actions.reset(number)
