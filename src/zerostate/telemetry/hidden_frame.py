"""Context manager that keeps a wrapper out of the tracebacks that a program prints."""

from types import TracebackType
from typing import Final, final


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
