"""Detection of a request to stop, which a program may handle and then exit with code 0."""

import functools
import signal
from collections.abc import Callable
from types import FrameType
from typing import Any, Final, final

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM)


@final
class _Observed:
    def __init__(
        self,
        handler: Callable[[int, FrameType | None], object],
        callback: Callable[[], None],
    ) -> None:
        self.handler, self._callback = handler, callback

    def __call__(self, number: int, frame: FrameType | None) -> None:
        self._callback()
        with HIDDEN_FRAME:
            self.handler(number, frame)


def before_stop_handlers(callback: Callable[[], None]) -> None:
    """Call `callback` before each Python handler of SIGINT or SIGTERM.

    To the program, `signal` still reports the handlers that it has set.
    """
    set_handler, get_handler = signal.signal, signal.getsignal

    @functools.wraps(set_handler)
    def set_observed(signalnum: int, handler: Any) -> object:  # noqa: ANN401  # passed on
        if signalnum in _STOP_SIGNALS and callable(handler):
            handler = _Observed(handler, callback)
        with HIDDEN_FRAME:
            return _original(set_handler(signalnum, handler))

    @functools.wraps(get_handler)
    def get_original(signalnum: int) -> object:
        with HIDDEN_FRAME:
            return _original(get_handler(signalnum))

    vars(signal).update(signal=set_observed, getsignal=get_original)
    if get_handler(signal.SIGINT) is signal.default_int_handler:
        set_observed(signal.SIGINT, signal.default_int_handler)


def _original(handler: object) -> object:
    return handler.handler if type(handler) is _Observed else handler
