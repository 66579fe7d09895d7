"""Linux's ``sigaction``, for the state of a signal that Python does not expose."""

import ctypes
from collections.abc import Callable
from typing import Final, NamedTuple

_MASK_WORDS: Final = 128 // ctypes.sizeof(ctypes.c_ulong)

_sigaction: Final = ctypes.CDLL(None).sigaction


class _Action(ctypes.Structure):
    """The ``struct sigaction`` of glibc and musl."""

    _fields_ = (  # type: ignore[mutable-override]  # never reassigned
        ("handler", ctypes.c_size_t),
        ("mask", ctypes.c_ulong * _MASK_WORDS),
        ("flags", ctypes.c_int),
        ("restorer", ctypes.c_size_t),
    )


class Disposition(NamedTuple):
    handler_address: int
    mask: int
    """The first word, which covers the standard signals; glibc leaves most others undefined."""

    flags: int


def read(number: int) -> Disposition:
    action = _current_action(number)
    return Disposition(action.handler, action.mask[0], action.flags)


def set_mask_if_empty(number: int, blocked: int) -> None:
    """Block the standard signal `blocked` while the handler of `number` runs."""
    action = _current_action(number)
    # On an architecture with another layout, this word holds the handler or the flags.
    if not action.mask[0]:
        action.mask[0] = 1 << (blocked - 1)
        _sigaction(number, ctypes.byref(action), None)


def save(number: int) -> Callable[[], object]:
    """Return a function that restores the current action with one system call."""
    action = _current_action(number)
    return lambda: _sigaction(number, ctypes.byref(action), None)


def reset(number: int) -> None:
    """Restore the default action of a signal."""
    _sigaction(number, ctypes.byref(_Action()), None)


def _current_action(number: int) -> _Action:
    action = _Action()
    _sigaction(number, None, ctypes.byref(action))
    return action
