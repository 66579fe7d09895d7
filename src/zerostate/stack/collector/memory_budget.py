"""Memory budget for in-flight request bodies."""

from asyncio import CancelledError
from typing import Final, Self, final

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.collector.content_coding import MalformedBodyError, TooLargeError

MAX_BUFFERED_BYTES: Final = 80 * 1024 * 1024
"""Memory budget for request bodies, shared by both receivers: five maximum-size bodies.
"""


class BusyError(Exception):
    """The collector is temporarily overloaded. Internal to the collector."""


_INVALID: Final = (MalformedBodyError, OtlpDecodeError, TooLargeError)
_REJECTIONS: Final = (*_INVALID, BusyError, CancelledError, StoreUnavailableError)


@final
class MemoryBudget:
    """Byte budget shared by all requests on one event loop."""

    def __init__(self, max_bytes: int = MAX_BUFFERED_BYTES) -> None:
        self.total_bytes = 0
        self._max_bytes = max_bytes

    def share(self) -> "Reservation":
        """Return an empty reservation for one request, to be used as a context manager."""
        return Reservation(self)

    def allow(self, body_bytes: int) -> None:
        """Enlarge the budget, if necessary, to decompress a body of `body_bytes`."""
        self._max_bytes = max(self._max_bytes, 2 * body_bytes)

    def change(self, delta_bytes: int) -> None:
        """Add `delta_bytes`, which may be negative, to the total.

        Raises:
            BusyError: The total would exceed the budget. It is left unchanged.
        """
        if delta_bytes > 0 and self.total_bytes + delta_bytes > self._max_bytes:
            raise BusyError("too many spans in flight; retry later")
        self.total_bytes += delta_bytes


@final
class Reservation:
    """Memory reserved for one request's compressed body, decompressed body, or briefly both."""

    def __init__(self, budget: MemoryBudget) -> None:
        self.count_bytes = 0
        self._budget = budget

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _tb: object) -> None:
        self.hold(0)
        # A traceback refers to the body, and often to a future that holds the error.
        # That cycle would keep the body until the next full garbage collection.
        while error and not isinstance(error, _REJECTIONS):
            error = error.__context__
        while error:
            error.__traceback__, error = None, error.__context__

    def hold(self, count_bytes: int) -> None:
        """Resize the reservation to `count_bytes`. Shrinking always succeeds.

        Raises:
            BusyError: The budget is exhausted. The reservation is unchanged.
        """
        self._budget.change(count_bytes - self.count_bytes)
        self.count_bytes = count_bytes
