"""Fork-safe mutex."""

import os
import weakref
from types import TracebackType
from typing import Final, final

from zerostate.telemetry.runtime import native


@final
class ForkSafeLock:
    """A mutex that is reset in a forked child.

    Another thread may hold the lock during the fork. That thread does not exist in the
    child, so the lock would never be released.
    """

    __slots__ = ("__weakref__", "_lock")

    def __init__(self) -> None:
        self._lock = native.new_lock()
        _alive.add(self)

    def renew(self) -> None:
        self._lock = native.new_lock()

    def __enter__(self) -> None:
        self._lock.acquire()

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        self._lock.release()


_alive: Final[weakref.WeakSet[ForkSafeLock]] = weakref.WeakSet()


def _renew_all() -> None:
    for lock in list(_alive):
        lock.renew()


if hasattr(os, "register_at_fork"):  # not on Windows, which does not fork
    os.register_at_fork(after_in_child=_renew_all)
