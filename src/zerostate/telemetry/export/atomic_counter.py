"""Lock-free thread-safe counter."""

from itertools import count
from typing import TYPE_CHECKING, final

if TYPE_CHECKING:
    from collections.abc import Callable


@final
class AtomicCounter:
    """Exact counter whose increment costs one C call.

    `add` is the atomic ``__next__`` of `itertools.count`. Reading also increments it,
    so the number of reads is subtracted.
    """

    __slots__ = ("_base", "_readings", "_step", "add")

    def __init__(self) -> None:
        step = count().__next__
        self.add: Callable[[], int] = step
        """Increment the counter; ignore the result. Callers may store this callable."""
        self._step = step
        self._readings = 0
        self._base = 0

    def value(self) -> int:
        """Return the number of `add` calls. The caller must serialise reads."""
        total = self._step() - self._readings
        self._readings += 1
        return total - self._base

    def reset(self, value: int = 0) -> None:
        """Set the counter to `value`. The caller must serialise this with reads."""
        self._base += self.value() - value
