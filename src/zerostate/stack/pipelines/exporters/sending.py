"""What exporters that send to other hosts have in common: settings, and what may fail."""

import random
from collections.abc import Iterator
from dataclasses import dataclass, fields
from typing import Final, Literal, Protocol

from zerostate.stack.pipelines.settings import Duration
from zerostate.units import NS_PER_S

_FIRST_PAUSE: Final = Duration(5 * NS_PER_S)
_LONGEST_PAUSE: Final = Duration(30 * NS_PER_S)
_PATIENCE: Final = Duration(300 * NS_PER_S)
_FLUSH_TIMEOUT: Final = Duration(NS_PER_S // 5)


class Sender(Protocol):
    """Sends requests to one destination."""

    async def send(self, request: bytes) -> int:
        """Send an ``ExportTraceServiceRequest``; return how many spans were not taken.

        Raises:
            TryAgainError: It may succeed later.
            RejectedError: It will not.
        """

    async def aclose(self) -> None:
        """Close connections."""


class RejectedError(Exception):
    """A destination does not want a request."""


class TryAgainError(Exception):
    """A destination cannot take a request now."""

    def __init__(self, problem: str, after_s: float = 0) -> None:
        """Say what is wrong, and for how long to wait at least."""
        super().__init__(problem)
        self.after_s = after_s


@dataclass(frozen=True, slots=True)
class RetrySettings:
    """``retry_on_failure``: how long to try.

    Attributes:
        enabled: Whether to try more than once.
        initial_interval: The first pause.
        randomization_factor: By which part a pause is longer or shorter, so that not all
            who wait come at once.
        multiplier: How much longer the next one is.
        max_interval: The longest.
        max_elapsed_time: When to give up; 0 for never.
    """

    enabled: bool = True
    initial_interval: Duration = _FIRST_PAUSE
    randomization_factor: float = 0.5
    multiplier: float = 1.5
    max_interval: Duration = _LONGEST_PAUSE
    max_elapsed_time: Duration = _PATIENCE

    def pauses_s(self) -> Iterator[float]:
        """Yield how long to wait after each failure."""
        pause_s = self.initial_interval / NS_PER_S
        while True:
            spread = random.uniform(-1, 1) * self.randomization_factor  # noqa: S311  # no secret
            yield pause_s * (1 + spread)
            pause_s = min(pause_s * self.multiplier, self.max_interval / NS_PER_S)


@dataclass(frozen=True, slots=True)
class BatchSettings:
    """``batch``: how requests are joined.

    Attributes:
        flush_timeout: How long to wait for more.
        min_size: What is worth sending before.
        max_size: The most to send at once; 0 for no limit.
        sizer: What both count.
    """

    flush_timeout: Duration = _FLUSH_TIMEOUT
    min_size: int = 8192
    max_size: int = 0
    sizer: Literal["items", "bytes"] = "items"


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """``sending_queue``: what may wait, and where.

    Attributes:
        enabled: Whether anything may.
        num_consumers: How many requests are sent at the same time.
        queue_size: How much may wait.
        sizer: What this counts: requests, spans or bytes.
        block_on_overflow: Whether senders wait when there is no room.
        storage: The extension that has the directory; empty for the stack's own.
        batch: How requests are joined.
    """

    enabled: bool = True
    num_consumers: int = 10
    queue_size: int = 1000
    sizer: Literal["requests", "items", "bytes"] = "requests"
    block_on_overflow: bool = False
    storage: str = ""
    batch: BatchSettings | None = None

    def __post_init__(self) -> None:
        """Refuse what cannot work."""
        for name in ("num_consumers", "queue_size"):
            if getattr(self, name) < 1:
                raise ValueError(f"sending_queue.{name}: expected 1 or more")

    def ineffective(self) -> Iterator[tuple[str, str]]:
        """Yield the settings of a disabled queue."""
        for setting in () if self.enabled else fields(self)[1:]:
            yield setting.name, "the queue is disabled"


def ineffective_retries(
    queue: QueueSettings, retry: RetrySettings
) -> Iterator[tuple[str, str]]:
    """Yield ``retry_on_failure`` if the exporter has no queue to retry from."""
    if retry.enabled and not queue.enabled:
        yield "retry_on_failure", "without sending_queue, the client retries"
