"""The memory limit of a queue whose items are measured only during a burst."""

from collections import deque
from collections.abc import Callable
from typing import Final, Generic, TypeVar, final

UNMEASURED_ITEMS: Final = 2048
"""Queue length up to which items are not measured; the default capacity in OpenTelemetry."""

_Item = TypeVar("_Item")


@final
class BurstBudget(Generic[_Item]):
    """The estimated memory of the items beyond the unmeasured start of a queue.

    It takes no lock, so each concurrent caller may exceed the limit by one item.
    """

    def __init__(self, size_of: Callable[[_Item], int], max_bytes: int) -> None:
        self._size_of, self._max_bytes = size_of, max_bytes
        self._sizes_bytes: deque[int] = deque()
        self._total_bytes = 0

    def admit(self, item: _Item) -> bool:
        """Charge `item` to the budget, unless that is used up."""
        if self._total_bytes >= self._max_bytes:
            return False
        size_bytes = self._size_of(item)
        self._total_bytes += size_bytes
        self._sizes_bytes.append(size_bytes)
        return True

    def keep_newest(self, count: int) -> None:
        """Release all but `count` items. Only one thread may call this."""
        while len(self._sizes_bytes) > max(count, 0):
            # Not in one statement, because threads can switch at a call.
            size_bytes = self._sizes_bytes.popleft()
            self._total_bytes -= size_bytes
