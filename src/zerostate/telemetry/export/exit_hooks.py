"""Exit handlers for ``multiprocessing`` workers, which do not run those of `atexit`."""

import sys
from collections.abc import Callable
from typing import Final

_FINALISER_PRIORITY: Final = 100
"""Priority of the multiprocessing finaliser; higher priorities run first."""

is_exit_intercepted = False
"""Set by ``zerostate run``, which stops the pipelines itself, after the root span."""


def register_in_worker(on_exit: Callable[[], None]) -> None:
    process = sys.modules.get("multiprocessing.process")
    util = sys.modules.get("multiprocessing.util")
    if process and util and process.parent_process() and not is_exit_intercepted:
        util.Finalize(None, on_exit, exitpriority=_FINALISER_PRIORITY)
