"""The chain's time, by which the deadlines of channels pass."""

from typing import Final, final

from zerostate.clock import Clock
from zerostate.payment.chain.model import Head
from zerostate.units import NS_PER_S


@final
class ChainClock:
    """The timestamp of the chain head, plus the monotonic time since it was first seen.

    Setting the local clock does not affect it, and it advances on a chain that mines only
    on demand. It is never ahead of the next block, but lags by the age that the head had
    when it was first seen.
    """

    def __init__(self, local: Clock) -> None:
        self._local: Final = local
        self._head: Head | None = None
        self._seen_ns = 0

    @property
    def is_set(self) -> bool:
        return self._head is not None

    def observe(self, head: Head) -> None:
        if head != self._head:
            self._head, self._seen_ns = head, self._local.monotonic_ns()

    def now_unix_s(self) -> int:
        """Return the chain's time, or the local time until a head has been observed."""
        if self._head is None:
            return self._local.wall_ns() // NS_PER_S
        elapsed_ns = self._local.monotonic_ns() - self._seen_ns
        return self._head.timestamp_s + elapsed_ns // NS_PER_S

    def latest_unix_s(self) -> int:
        """Return the later of the chain's and the local time, to choose or open a channel.

        The head of an idle chain can be older than a whole lifetime.
        """
        return max(self.now_unix_s(), self._local.wall_ns() // NS_PER_S)
