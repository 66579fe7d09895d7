"""The memory that one request reserves for its body."""

from asyncio import CancelledError
from typing import Final, Self, final

from zerostate.errors import OtlpDecodeError, StoreUnavailableError
from zerostate.stack.collector.content_coding import MalformedBodyError, TooLargeError
from zerostate.stack.server.memory_budget import Pool


class BusyError(Exception):
    """The collector is temporarily overloaded. Internal to the collector."""


_INVALID: Final = (MalformedBodyError, OtlpDecodeError, TooLargeError)
_REJECTIONS: Final = (*_INVALID, BusyError, CancelledError, StoreUnavailableError)


@final
class Reservation:
    """Memory reserved for one request's compressed body, decompressed body, or briefly both."""

    def __init__(self, pool: Pool) -> None:
        self.count_bytes = 0
        self._pool = pool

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
        if not self._pool.change(count_bytes - self.count_bytes):
            raise BusyError("too many spans in flight; retry later")
        self.count_bytes = count_bytes
