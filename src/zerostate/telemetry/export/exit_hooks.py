"""Exit handlers for workers of ``multiprocessing`` and Celery, which skip `atexit`."""

import sys
from collections.abc import Callable
from typing import Final

_FINALISER_PRIORITY: Final = 100
"""Priority of the multiprocessing finaliser; higher priorities run first."""

is_exit_intercepted = False
"""Set by ``zerostate run``, which stops the pipelines itself, after the root span."""


def register_in_worker(on_exit: Callable[[], None]) -> None:
    if is_exit_intercepted:
        return
    # Celery's pool calls ``os._exit`` before the finalisers can run.
    celery_signals = sys.modules.get("celery.signals")
    if shutdown := getattr(celery_signals, "worker_process_shutdown", None):
        shutdown.connect(lambda **_: on_exit(), weak=False)
    process = sys.modules.get("multiprocessing.process")
    util = sys.modules.get("multiprocessing.util")
    if process and util and process.parent_process():
        util.Finalize(None, on_exit, exitpriority=_FINALISER_PRIORITY)
