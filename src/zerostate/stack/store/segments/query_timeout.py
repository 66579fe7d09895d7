"""Ends work that takes too long, from a thread of its own."""

import math
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Condition, Thread
from time import monotonic
from typing import Final, final

from zerostate.errors import QueryDeadlineError, StoreUnavailableError
from zerostate.stack.store.cancellation import Asker, present_asker

_AGAIN_S: Final = 0.05
"""Pause before work is interrupted again: it may not have begun the first time."""


@final
class TimeLimits:
    """Interrupts what runs beyond its deadline, beyond `end`, or for nobody."""

    def __init__(self) -> None:
        self._deadlines_s: dict[Callable[[], None], float] = {}
        self._askers: dict[Callable[[], None], Asker] = {}
        self._changed = Condition()
        self.has_ended = False
        self._thread = Thread(target=self._watch, name="zerostate-limits", daemon=True)
        self._thread.start()

    @contextmanager
    def limited(
        self, interrupt: Callable[[], None], deadline_s: float
    ) -> Iterator[None]:
        """Call `interrupt` until the block ends, from `deadline_s` on the monotonic clock.

        Raises:
            QueryDeadlineError: It was over before the block, or the asker had left.
            StoreUnavailableError: `end` was called before.
        """
        asker = present_asker()
        asker.on_leaving = self._wake
        with self._changed:
            if self.has_ended:
                raise StoreUnavailableError("the store is closed")
            if asker.has_left or deadline_s <= monotonic():
                raise QueryDeadlineError("the query took too long")
            self._deadlines_s[interrupt] = deadline_s
            self._askers[interrupt] = asker
            if deadline_s < math.inf:
                self._changed.notify()
        try:
            yield
        finally:
            with self._changed:
                del self._deadlines_s[interrupt], self._askers[interrupt]

    def end(self) -> None:
        """Interrupt all that runs, and refuse what comes."""
        with self._changed:
            self.has_ended = True
            self._changed.notify()

    def _wake(self) -> None:
        with self._changed:
            self._changed.notify()

    def _watch(self) -> None:
        with self._changed:
            while self._deadlines_s or not self.has_ended:
                now_s = monotonic()
                late = [
                    interrupt
                    for interrupt, deadline_s in self._deadlines_s.items()
                    if self.has_ended
                    or deadline_s <= now_s
                    or self._askers[interrupt].has_left
                ]
                for interrupt in late:
                    interrupt()
                next_s = min(self._deadlines_s.values(), default=math.inf) - now_s
                if late:
                    self._changed.wait(_AGAIN_S)
                else:
                    self._changed.wait(None if next_s == math.inf else next_s)
