"""Log records of our threads, which the program's thread writes under eventlet.

eventlet makes the lock of every log handler green. If another thread releases it while a
greenlet waits, that greenlet and all later ones wait forever.
"""

import functools
import logging
import os
from collections import deque
from contextlib import suppress
from typing import Any, Final

from zerostate.telemetry.runtime import native
from zerostate.telemetry.runtime.import_hooks import when_imported

MAX_RECORDS: Final = 100
"""Records that may wait for the program's next span; the oldest are dropped."""

PENDING: Final[deque[tuple[logging.Logger, logging.LogRecord]]] = deque(
    maxlen=MAX_RECORDS
)


@functools.cache
def install() -> None:
    when_imported("eventlet.patcher", lambda _: _wrap_filter())


def write_pending() -> None:
    """Pass the deferred records to their handlers, unless the caller is our thread."""
    while PENDING and not native.is_own_thread():
        with suppress(Exception):  # the program's handlers, called while a span ends
            logger, record = PENDING.popleft()
            logger.callHandlers(record)


def _wrap_filter() -> None:
    # Of every logger, because a custom exporter and its libraries log on our threads too.
    original: Any = logging.Logger.filter

    @functools.wraps(original)
    def filter_and_defer(self: logging.Logger, record: logging.LogRecord) -> object:
        result = original(self, record)
        if result and native.is_under_eventlet() and native.is_own_thread():
            PENDING.append((self, record))
            return False
        return result

    logging.Logger.filter = filter_and_defer  # type: ignore[assignment]  # the only hook before the locks
    if hasattr(os, "register_at_fork"):
        os.register_at_fork(after_in_child=PENDING.clear)
