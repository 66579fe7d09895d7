"""Means to keep a program from noticing that a function has been wrapped."""

import functools
from collections.abc import Callable
from types import TracebackType
from typing import Any, Final, final

from typing_extensions import override


@final
class _HiddenFrame:
    def __enter__(self) -> None:
        pass

    def __exit__(
        self,
        exc_type: type[BaseException] | None,
        exc: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        if exc is not None and traceback is not None:
            # The method, because a frozen dataclass rejects the assignment.
            BaseException.with_traceback(exc, traceback.tb_next)


HIDDEN_FRAME: Final = _HiddenFrame()
"""Removes the frame of the ``with`` statement from an exception that leaves it."""


def hide_frame(error: BaseException) -> None:
    """Remove the frame that has caught `error` from it, before a bare ``raise``.

    Unlike `HIDDEN_FRAME`, this costs nothing while no exception occurs.
    """
    HIDDEN_FRAME.__exit__(type(error), error, error.__traceback__)


@final
class _BuiltIn(staticmethod):  # type: ignore[type-arg]  # any signature
    """Like a built-in function, it is pickled by name and does not become a method."""

    @override
    def __reduce__(self) -> str:
        return self.__name__


def replace_built_in(module: object, name: str, wrapper: Callable[..., object]) -> None:
    replacement: Any = _BuiltIn(functools.update_wrapper(wrapper, vars(module)[name]))
    replacement.__module__ = vars(module)["__name__"]  # `os` instead of `posix`
    setattr(module, name, replacement)
