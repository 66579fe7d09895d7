"""The results of a job in order, with a bounded number of inputs read ahead of them.

Inputs are read in the caller's thread, because a generator may use objects that are bound
to it, such as a database cursor.
"""

import logging
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Iterable, Iterator
from concurrent.futures import CancelledError, Future, wait
from pathlib import Path
from typing import Final, Generic, NamedTuple, TypeVar, final

from zerostate.errors import ZeroStateError

MAX_INPUTS: Final = 256
"""Four inputs for each worker that a job can use, so that one slow task rarely idles others."""

MAX_BYTES: Final = 256 * 10**6

MAX_FIRST_INPUTS: Final = 10_000
MAX_FIRST_BYTES: Final = 64 * 10**6
"""Jobs up to this size are read at once, so that a generator's file may be closed afterwards."""

_logger: Final = logging.getLogger("zerostate.client")

_Result = TypeVar("_Result")


class Input(NamedTuple):
    label: str
    source: Path | bytes

    @property
    def memory_bytes(self) -> int:
        return len(self.source) if isinstance(self.source, bytes) else 0


def first_inputs(inputs: Iterator[Input]) -> tuple[list[Input], bool]:
    """Return the inputs that are read before a job starts, and whether there are no others."""
    first, size_bytes = [], 0
    for each in inputs:
        first.append(each)
        size_bytes += each.memory_bytes
        if len(first) > MAX_FIRST_INPUTS or size_bytes > MAX_FIRST_BYTES:
            return first, False
    return first, True


@final
class ReadAhead(Generic[_Result]):
    """Schedules further inputs as results are consumed. Thread-safe.

    Args:
        scheduled: The futures of the inputs that have been started.
        inputs: The other inputs.
        schedule: Starts the task for an input.
        on_end: Called once, when no more inputs will be scheduled.
        until_s: The deadline of the results, on the monotonic clock.
        returned_error: Returns a task's error if it is to be yielded instead of raised.
    """

    def __init__(
        self,
        scheduled: Iterable[Future[_Result]],
        inputs: Iterator[Input],
        schedule: Callable[[Input], Future[_Result]],
        on_end: Callable[[], object],
        until_s: float | None,
        *,
        returned_error: Callable[[BaseException | None], ZeroStateError | None],
    ) -> None:
        self._returned_error: Final = returned_error
        self._until_s: Final = until_s
        self._inputs: Final = inputs
        self._schedule: Final = schedule
        self._on_end: Final = on_end
        self._unconsumed: Final = deque(scheduled)
        self._ahead_bytes: Final[dict[Future[_Result], int]] = {}
        self._has_ended = False
        self._error: BaseException | None = None
        self._lock: Final = threading.RLock()
        # A separate lock, so that a blocked generator does not delay a cancellation.
        self._reading: Final = threading.RLock()

    def end(self, error: BaseException | None = None) -> None:
        """Read no more inputs. `results` raises `error` after the scheduled ones."""
        with self._lock:
            if not self._has_ended:
                self._has_ended, self._error = True, error
                self._on_end()

    def fill(self) -> None:
        """Read inputs up to the limit."""
        while not self._has_ended and self._blocking_future() is None:
            self._read()

    def drain(self, *, waits: bool) -> Exception | None:
        """Schedule the remaining inputs, and return the error that reading them raised, if any.

        If it `waits`, it keeps to the limit, and stops at the first failure that `results`
        would raise.
        """
        if not self._has_ended:
            _logger.warning(
                "running a job's unread inputs; call Client.cancel() to skip them"
            )
        while not self._has_ended:
            if waits and (oldest := self._blocking_future()):
                wait([oldest])
                self._release(oldest)
                failure = (
                    CancelledError("cancelled")
                    if oldest.cancelled()
                    else oldest.exception()
                )
                if failure and not self._returned_error(failure):
                    _logger.warning("a job's remaining inputs are skipped: %s", failure)
                    self.end(CancelledError())
            elif error := self._read():
                return error
        return None

    def results(self) -> Generator[_Result | ZeroStateError, None, None]:
        """Yield the results. Raising a failure, or closing the generator, cancels the rest."""
        futures, until_s = self._unconsumed, self._until_s
        try:
            while True:
                self.fill()
                if not futures:
                    break
                remaining_s = None if until_s is None else until_s - time.monotonic()
                error = self._returned_error(futures[0].exception(remaining_s))
                self._release(futures[0])
                oldest = futures.popleft()
                yield error or oldest.result()
            if self._error is not None:
                raise self._error
        finally:
            # At exit, the thread that would confirm a cancellation no longer runs.
            if not sys.is_finalizing():
                self.end(CancelledError())
                for future in reversed(futures):
                    future.cancel()

    def _read(self) -> Exception | None:
        """Schedule one input, or return the error that the iterator raised."""
        with self._reading:
            try:
                following = None if self._has_ended else next(self._inputs, None)
            except Exception as error:  # noqa: BLE001  # raised after the earlier results
                self.end(error)
                return error
            if following is None:
                self.end()
            elif self._until_s is not None and time.monotonic() >= self._until_s:
                self.end(TimeoutError())
            else:
                self._add(following)
        return None

    def _add(self, task_input: Input) -> None:
        with self._lock:
            if not self._has_ended:
                future = self._schedule(task_input)
                self._unconsumed.append(future)
                self._ahead_bytes[future] = task_input.memory_bytes

    def _blocking_future(self) -> Future[_Result] | None:
        """Return the oldest future that counts towards the limit, if that has been reached."""
        with self._lock:
            ahead = self._ahead_bytes
            is_full = len(ahead) >= MAX_INPUTS or sum(ahead.values()) >= MAX_BYTES
            return next(iter(ahead)) if is_full else None

    def _release(self, future: Future[_Result]) -> None:
        with self._lock:
            self._ahead_bytes.pop(future, None)
