"""Concealment of the tracer's threads from a program that inspects its own."""

import functools
import os
import re
import sys
import threading
import warnings
from _thread import get_ident  # bound before gevent patches it
from typing import Any, Final

from zerostate._base.platform import signal_masks
from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.hidden_frame import HIDDEN_FRAME

_FORK_WARNING: Final = (
    "ignore",
    re.compile(r"This process \(pid=\d+\) is multi-threaded"),
    DeprecationWarning,
    None,
    0,
)

_all_threads: Final = threading.enumerate


def _is_ours(thread: threading.Thread) -> bool:
    # A log call on one of our native threads makes `threading` list a placeholder.
    native_id = getattr(thread, "native_id", None) or 0  # eventlet's threads lack it
    return thread.name.startswith("zerostate-") or any(
        native_id == own.native_id for own in native.running_threads()
    )


def block_signals_in_our_threads() -> None:
    """Keep the threads that we start from receiving a signal that the program blocks."""
    native.blocks_signals = True
    start = threading.Thread.start

    @functools.wraps(start)
    def start_masked(self: Any) -> None:  # noqa: ANN401  # has a private method
        if _is_ours(self):
            # Unlike `run`, this method is called before `start` returns.
            bootstrap, starter_id = self._bootstrap, get_ident()

            def bootstrap_masked() -> None:
                del self._bootstrap  # a reference cycle
                if get_ident() != starter_id:  # a greenlet shares the program's mask
                    signal_masks.block_asynchronous()
                bootstrap()

            self._bootstrap = bootstrap_masked
        with HIDDEN_FRAME:
            start(self)

    threading.Thread.start = start_masked  # type: ignore[method-assign]  # the only hook


def hide_threads() -> None:
    """Omit our threads from `threading.enumerate`, its count and the warning about fork.

    A program that joins every thread, or waits until only one is left, would never end.
    gevent also patches less if it finds a second thread.
    """

    @functools.wraps(_all_threads)
    def program_threads() -> list[threading.Thread]:
        return [thread for thread in _all_threads() if not _is_ours(thread)]

    @functools.wraps(threading.active_count)
    def count() -> int:
        return len(program_threads())

    vars(threading).update(enumerate=program_threads, active_count=count)
    if sys.version_info >= (3, 12) and hasattr(os, "register_at_fork"):
        os.register_at_fork(before=_filter_fork_warning)


def _filter_fork_warning() -> None:
    """Suppress the warning if only our threads cause it. The child replaces their locks."""
    # Not `filterwarnings`, which makes Python repeat warnings that it shows only once.
    filters: Any = getattr(warnings, "_get_filters", lambda: warnings.filters)()
    if _FORK_WARNING in filters:
        filters.remove(_FORK_WARNING)
    ours = {thread.ident for thread in _all_threads() if _is_ours(thread)}
    ours.update(native.OTHER_THREADS, (own.ident for own in native.running_threads()))
    if ours and len(sys._current_frames().keys() - ours) == 1:  # noqa: SLF001  # includes threads of `_thread`
        filters.insert(0, _FORK_WARNING)
