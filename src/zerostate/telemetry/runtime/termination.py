"""A callback before a signal ends the process, which the program does not notice."""

import faulthandler
import functools
import os
import signal
import sys
from collections.abc import Callable
from contextlib import nullcontext, suppress
from types import SimpleNamespace
from typing import Any, Final, TypeAlias, final

from zerostate._base.platform import signal_masks
from zerostate._base.platform.signal_watcher import (
    SignalDetector,
    SignalWatcher,
    has_native_handler,
    restore_default,
)
from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, replace_built_in

_FATAL_SIGNALS: Final = [n for n in signal.Signals if n.name in {"SIGTERM", "SIGHUP"}]

_BUILT_IN: Final = vars(signal)["_signal"]
"""The module behind `signal`, whose actions are plain integers."""

_Callback: TypeAlias = Callable[[str, Callable[[], None]], None]


def before_termination(callback: _Callback, timeout_s: float) -> None:
    """Call `callback` for a SIGTERM or SIGHUP that would be fatal, instead of an earlier one.

    It receives the name of the signal, and must eventually call the function that ends
    the process. That happens anyway after `timeout_s`, because the signal may interrupt the
    holder of a lock. It runs on another thread if native code keeps the main thread from
    handling the signal.

    To the program, the handler appears as ``SIG_DFL``, which also restores it: uvicorn,
    for one, resets the signal and raises it again after its shutdown. Only the main
    thread can set a handler, so a call from another takes effect with such a reset.
    """
    _termination().start(callback, timeout_s)


def cancel() -> None:
    """Undo `before_termination`."""
    _termination().stop()


@final
class _Termination:
    """The handler of fatal signals, and the thread that stands in for it.

    Its wrappers are permanent, because others may have wrapped them in turn.
    """

    def __init__(self) -> None:
        self._callback: _Callback | None = None
        self._timeout_s = 0.0
        self._set, self._get = _BUILT_IN.signal, _BUILT_IN.getsignal
        self._detectors = [SignalDetector(number) for number in _FATAL_SIGNALS]
        self._watcher = SignalWatcher(self._detectors, self._terminate_if_unhandled)
        self._pid = os.getpid()
        self._handler = self._handle  # bound once, to be compared by identity
        self._wrap_signal()
        if sys.platform == "linux":
            self._wrap_faulthandler("register")
            self._wrap_faulthandler("unregister")
        if hasattr(os, "register_at_fork"):
            os.register_at_fork(after_in_child=self._after_fork)

    def start(self, callback: _Callback, timeout_s: float) -> None:
        is_started = self._callback is not None
        self._callback, self._timeout_s = callback, timeout_s
        if not is_started:
            native.OTHER_THREADS[:] = self._watcher.start()
        for number in _FATAL_SIGNALS:
            is_default = self._disguised(self._get(number)) is _BUILT_IN.SIG_DFL
            if is_default and not has_native_handler(number):
                with suppress(ValueError):  # not the main thread
                    self._install(number, self._handler)

    def stop(self) -> None:
        self._callback = None
        handled = [
            detector.number
            for detector in self._detectors
            if self._get(detector.number) is self._handler and not detector.is_displaced
        ]
        self._watcher.stop()
        native.OTHER_THREADS.clear()
        for number in handled:
            try:
                self._install(number, _BUILT_IN.SIG_DFL)
            except ValueError:  # not the main thread
                restore_default(number)

    def _disguised(self, handler: object) -> object:
        return _BUILT_IN.SIG_DFL if handler is self._handler else handler

    def _wrap_signal(self) -> None:
        def set_disguised(signalnum: int, handler: Any) -> object:  # noqa: ANN401  # passed on
            is_fatal = signalnum in _FATAL_SIGNALS and handler is _BUILT_IN.SIG_DFL
            if is_fatal and self._callback is not None:
                handler = self._handler
            with HIDDEN_FRAME:
                return self._disguised(self._install(signalnum, handler))

        def get_disguised(signalnum: int) -> object:
            with HIDDEN_FRAME:
                return self._disguised(self._get(signalnum))

        # Below the public functions, which the program may have imported by name already.
        disguised = {"signal": set_disguised, "getsignal": get_disguised}
        vars(signal)["_signal"] = SimpleNamespace(**vars(_BUILT_IN) | disguised)

    def _install(self, number: int, handler: Any) -> object:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            previous = self._set(number, handler)
        if detector := self._detector(number):
            if self._get(number) is self._handler:
                detector.enable()
            else:
                detector.disable()
        return previous

    def _wrap_faulthandler(self, name: str) -> None:
        """Keep the program's calls of the function `name` from disabling a detector."""
        original = getattr(faulthandler, name)

        def call_released(*args: object, **kwargs: object) -> object:
            detector = self._detector(args[0] if args else kwargs.get("signum"))
            with HIDDEN_FRAME, detector.released() if detector else nullcontext():
                return original(*args, **kwargs)

        replace_built_in(faulthandler, name, call_released)

    def _detector(self, number: object) -> SignalDetector | None:
        return next((d for d in self._detectors if d.number == number), None)

    def _after_fork(self) -> None:
        """Resume watching, as the tracer's last hook in a forked child."""
        self._pid = os.getpid()
        if self._callback is None:
            return
        for detector in self._detectors:
            if detector.has_received():
                # Python has discarded the signal. Or the parent received it before the
                # fork, in which case this child would not exist without the tracer.
                _die(detector.number)
        caller = sys._getframe().f_back  # noqa: SLF001  # documented
        # A `preexec_fn` may need to be the only thread, and ``exec`` follows it.
        if caller is None or caller.f_globals.get("__name__") != "subprocess":
            native.OTHER_THREADS[:] = self._watcher.start()

    def _handle(self, number: int, _frame: object) -> None:
        # Restored first, so that a second signal ends the process at once.
        self._install(number, _BUILT_IN.SIG_DFL)
        if os.getpid() != self._pid:
            _die(number)  # this new child still has the parent's spans and locks
        self._terminate(number)

    def _terminate_if_unhandled(self, number: int) -> None:
        if self._get(number) is self._handler:
            restore_default(number)
            self._terminate(number)

    def _terminate(self, number: int) -> None:
        with suppress(RuntimeError):  # thread limit or interpreter shutdown
            native.Thread(_die_after, number, self._timeout_s)
        if callback := self._callback:
            callback(signal.Signals(number).name, functools.partial(_die, number))
        else:
            _die(number)


_termination: Final = functools.cache(_Termination)


def _die_after(number: int, delay_s: float) -> None:
    native.Event().wait(delay_s)
    _die(number)


def _die(number: int) -> None:
    restore_default(number)  # `faulthandler` may have reinstalled its handler since
    signal_masks.unblock(number)
    os.kill(os.getpid(), number)
    os._exit(128 + number)  # process 1 of a container ignores the signal
