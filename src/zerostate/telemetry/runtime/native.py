"""Threads and locks of the operating system, whether or not gevent or eventlet is active.

Their patches turn the threads of `threading` into greenlets. These run only when the
program yields, cannot be awaited in a signal handler, and continue in a forked child.
The patched locks in turn fail between real threads. eventlet also replaces every existing
``RLock`` and ``Condition``, so this module has no re-entrant lock.
"""

import _thread
import os
import sys
import threading
import weakref
from collections.abc import Callable
from contextlib import nullcontext, suppress
from time import monotonic
from types import ModuleType
from typing import Any, Final, TypeVar, final

from zerostate._base.platform import signal_masks

YIELD_INTERVAL_S: Final = 0.005
"""Time between the checks of a waiting greenlet, which no other thread can wake."""

_T = TypeVar("_T")


def _unpatched(name: str) -> Any:  # noqa: ANN401  # any function of `_thread`
    if patcher := sys.modules.get("eventlet.patcher"):
        return getattr(patcher.original("_thread"), name)
    if monkey := sys.modules.get("gevent.monkey"):
        return monkey.get_original("_thread", name)
    return getattr(_thread, name)


new_lock: Final[Callable[[], threading.Lock]] = _unpatched("allocate_lock")
_start_thread: Final[Callable[..., int]] = _unpatched("start_new_thread")
get_ident: Final[Callable[[], int]] = _unpatched("get_ident")

blocks_signals = False
"""Set by ``zerostate run``, so that new threads leave all signals to the program's."""


def is_under_eventlet() -> bool:
    return bool(getattr(sys.modules.get("eventlet.patcher"), "already_patched", None))


def green_library() -> ModuleType | None:
    """Return gevent or eventlet, if it has patched the standard library."""
    if getattr(sys.modules.get("gevent.monkey"), "saved", None):
        return sys.modules.get("gevent")
    return sys.modules.get("eventlet") if is_under_eventlet() else None


@final
class Notifier:
    """A condition variable without a mutex, so that signal handlers may use it."""

    def __init__(self) -> None:
        self._waiters: set[threading.Lock] = set()

    def notify_all(self) -> None:
        """Make every waiter evaluate its predicate; call this after the change."""
        for waiter in self._waiters.copy():
            with suppress(RuntimeError):  # already notified
                waiter.release()

    def wait_for(self, predicate: Callable[[], bool], timeout_s: float | None) -> bool:
        """Block this thread, with all its greenlets; return False on timeout."""
        started_s = monotonic()
        waiter = new_lock()
        waiter.acquire()
        self._waiters.add(waiter)
        try:
            while not predicate():
                if timeout_s is None:
                    waiter.acquire()
                    continue
                remaining_s = timeout_s - (monotonic() - started_s)
                if remaining_s <= 0 or not waiter.acquire(timeout=remaining_s):
                    return predicate()
            return True
        finally:
            self._waiters.discard(waiter)

    def yield_until(self, predicate: Callable[[], bool], timeout_s: float) -> bool:
        """Like `wait_for`, but let the program's other greenlets run."""
        deadline_s = monotonic() + timeout_s
        if library := green_library():
            # gevent and eventlet raise these if the caller is the event loop itself.
            with suppress(AssertionError, RuntimeError):
                while not predicate() and monotonic() < deadline_s:
                    library.sleep(YIELD_INTERVAL_S)
        return self.wait_for(predicate, deadline_s - monotonic())


@final
class Event:
    """A `threading.Event` whose `wait` blocks the whole thread."""

    def __init__(self) -> None:
        self._is_set = False
        self._changed = Notifier()

    def is_set(self) -> bool:
        return self._is_set

    def set(self) -> None:
        self._is_set = True
        self._changed.notify_all()

    def clear(self) -> None:
        self._is_set = False

    def wait(self, timeout_s: float | None = None) -> bool:
        return self._changed.wait_for(self.is_set, timeout_s)

    def yield_until_set(self, timeout_s: float) -> bool:
        """Like `wait`, for an event that another greenlet of this thread may set."""
        return self._changed.yield_until(self.is_set, timeout_s)


def waking_ref(owner: _T, event: Event) -> "weakref.ref[_T]":
    """Return a weak reference that sets `event` when `owner` is collected."""
    return weakref.ref(owner, lambda _: event.set())


@final
class Thread:
    """A running daemon thread, which `threading` does not list.

    Raises:
        RuntimeError: The thread limit is reached, or the interpreter is shutting down.
    """

    def __init__(self, target: Callable[..., object], *args: object) -> None:
        self.ident: int | None = None
        self.native_id: int | None = None
        self._ended = Event()
        masked = signal_masks.asynchronous_blocked if blocks_signals else nullcontext
        _RUNNING.add(self)
        try:
            with masked():
                self.ident = _start_thread(self._run, (target, args))
        except RuntimeError:
            _RUNNING.discard(self)
            raise

    def _run(self, target: Callable[..., object], args: tuple[object, ...]) -> None:
        self.ident, self.native_id = get_ident(), _thread.get_native_id()
        try:
            target(*args)
        finally:
            # A log call makes `threading` register a placeholder for this thread, which
            # a later thread with the same identifier would inherit.
            vars(threading)["_active"].pop(threading.get_ident(), None)
            _RUNNING.discard(self)
            self._ended.set()

    def join(self, timeout_s: float) -> bool:
        """Wait for the thread, and return whether it has ended."""
        return self._ended.wait(timeout_s)


_RUNNING: Final[set[Thread]] = set()

OTHER_THREADS: Final[list[int]] = []
"""Identifiers of our threads that belong to neither `threading` nor this module."""


def running_threads() -> list[Thread]:
    return list(_RUNNING)


def is_own_thread() -> bool:
    """Return whether the caller runs on a `Thread` of this module."""
    ident = get_ident()
    return any(thread.ident == ident for thread in running_threads())


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_RUNNING.clear)
