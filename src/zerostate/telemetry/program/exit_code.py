"""The code of the `SystemExit` that ends the program, which exit handlers cannot see."""

import gc
import sys
from collections.abc import Callable
from typing import Any

from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME, replace_built_in


def observe_exit(on_exit: Callable[[int], None]) -> None:
    """Call `on_exit` before the exit handlers, if a `SystemExit` ends the program.

    Python has no hook for this, and a wrapper of `sys.exit` would miss ``raise
    SystemExit``. But the interpreter reads the exception's ``code`` after the last frame
    has returned, so that attribute is replaced with a property that detects such a read.
    """
    if sys.implementation.name != "cpython":
        return
    # The dictionary behind the read-only view of a built-in type.
    (attributes,) = gc.get_referents(vars(SystemExit))
    member = attributes["code"]
    get_frame = sys._getframe  # noqa: SLF001  # documented

    def read(error: SystemExit) -> object:
        code: Any = member.__get__(error)
        try:
            get_frame(1)
        except ValueError:
            on_exit(int(code or 0) if code is None or isinstance(code, int) else 1)
        return code

    attributes["code"] = property(read, member.__set__, member.__delete__)
    # The interpreter caches attribute lookups. Python 3.13 renamed the function.
    (getattr(sys, "_clear_internal_caches", None) or sys._clear_type_cache)()  # noqa: SLF001  # documented
    if sys.version_info < (3, 12):
        _instantiate_on_exit()


def _instantiate_on_exit() -> None:
    # `sys.exit` creates the exception object only if a handler needs it.
    original = sys.exit

    def handled_exit(status: Any = None, /) -> Any:  # noqa: ANN401  # passed on
        with HIDDEN_FRAME:
            original(status)

    replace_built_in(sys, "exit", handled_exit)
