"""Detection of a request to stop, which a program may handle and then exit with code 0."""

import functools
import signal
import sys
import traceback
from collections.abc import Callable
from pathlib import Path
from types import FrameType
from typing import Any, Final, final

from zerostate.telemetry.profiling.stacks import is_application_file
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


def before_stop_handlers(
    callback: Callable[[], None], on_library: Callable[[str], None]
) -> None:
    """Call `callback` before each Python handler of SIGINT or SIGTERM.

    To the program, `signal` still reports the handlers that it has set.

    Args:
        on_library: Receives the name of each installed package that sets a handler of SIGTERM.
    """
    set_handler, get_handler = signal.signal, signal.getsignal

    @functools.wraps(set_handler)
    def set_observed(signalnum: int, handler: Any) -> object:  # noqa: ANN401  # passed on
        if signalnum in _STOP_SIGNALS and callable(handler):
            handler = _Observed(handler, callback)
            if signalnum == signal.SIGTERM and (library := _calling_library()):
                on_library(library)
        with HIDDEN_FRAME:
            return _original(set_handler(signalnum, handler))

    @functools.wraps(get_handler)
    def get_original(signalnum: int) -> object:
        with HIDDEN_FRAME:
            return _original(get_handler(signalnum))

    vars(signal).update(signal=set_observed, getsignal=get_original)
    if get_handler(signal.SIGINT) is signal.default_int_handler:
        set_observed(signal.SIGINT, signal.default_int_handler)


def _calling_library() -> str:
    """Return the package of the nearest caller outside Python and ZeroState, if installed."""
    for frame, _ in traceback.walk_stack(sys._getframe()):  # noqa: SLF001  # documented
        spec = frame.f_globals.get("__spec__")
        package = str(getattr(spec, "name", "")).partition(".")[0]
        if package == "zerostate" or package in sys.stdlib_module_names:
            continue
        return package if package and _is_installed(package, frame) else ""
    return ""


def _is_installed(package: str, frame: FrameType) -> bool:
    file = frame.f_code.co_filename
    # ``pip install --target`` leaves only the metadata as a sign.
    return not is_application_file(file) or any(
        any(directory.parent.glob(f"{package}-*.dist-info"))
        for directory in Path(file).parents
        if directory.name == package
    )


def _original(handler: object) -> object:
    return handler.handler if type(handler) is _Observed else handler
