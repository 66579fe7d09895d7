"""Retry, batch and queue settings, and the errors shared by the OTLP exporters."""

from collections.abc import Iterator
from dataclasses import dataclass, fields
from typing import Final, Literal, Protocol

from zerostate._base.backoff import Backoff
from zerostate.stack.pipelines.settings import Duration
from zerostate.units import NS_PER_S

_INITIAL_INTERVAL: Final = Duration(5 * NS_PER_S)
_MAX_INTERVAL: Final = Duration(30 * NS_PER_S)
_MAX_ELAPSED_TIME: Final = Duration(300 * NS_PER_S)
_FLUSH_TIMEOUT: Final = Duration(NS_PER_S // 5)


class Sender(Protocol):
    async def send(self, request: bytes) -> tuple[int, str]:
        """Send a serialized export request; return the rejected count and the reason.

        A reason without rejected items is a warning from the destination.

        Raises:
            RetryableError: The request failed and can be retried.
            PermanentError: The request failed permanently.
        """

    async def aclose(self) -> None:
        """Close connections."""


class PermanentError(Exception):
    """A permanent export failure."""


class TooLargeError(PermanentError):
    """A rejection of a request's size. Its items may be accepted in smaller requests."""


class RetryableError(Exception):
    """A transient export failure. Wait at least `after_s` before retrying."""

    def __init__(self, problem: str, after_s: float = 0) -> None:
        super().__init__(problem)
        self.after_s = after_s


@dataclass(frozen=True, slots=True)
class RetrySettings:
    """The ``retry_on_failure`` settings: exponential backoff with jitter.

    Attributes:
        enabled: Whether to retry.
        initial_interval: Delay after the first failure.
        randomization_factor: Relative jitter applied to each delay.
        multiplier: Growth factor of the delay.
        max_interval: Maximum delay before jitter.
        max_elapsed_time: Time after which a request is dropped; 0 retries forever.
    """

    enabled: bool = True
    initial_interval: Duration = _INITIAL_INTERVAL
    randomization_factor: float = 0.5
    multiplier: float = 1.5
    max_interval: Duration = _MAX_INTERVAL
    max_elapsed_time: Duration = _MAX_ELAPSED_TIME

    def backoff(self) -> Backoff:
        return Backoff(
            self.initial_interval / NS_PER_S,
            self.max_interval / NS_PER_S,
            self.multiplier,
            jitter=(1 - self.randomization_factor, 1 + self.randomization_factor),
        )


@dataclass(frozen=True, slots=True)
class BatchSettings:
    """The ``batch`` settings, which control how queued requests are merged.

    Attributes:
        flush_timeout: Maximum time to wait for `min_size`.
        min_size: Size at which a batch is sent immediately.
        max_size: Maximum batch size; 0 for no limit.
        sizer: Unit of `min_size` and `max_size`.
    """

    flush_timeout: Duration = _FLUSH_TIMEOUT
    min_size: int = 8192
    max_size: int = 0
    sizer: Literal["items", "bytes"] = "items"


@dataclass(frozen=True, slots=True)
class QueueSettings:
    """The ``sending_queue`` settings.

    Attributes:
        enabled: Whether to queue requests instead of sending them synchronously.
        num_consumers: Number of concurrent sends of spans or log records.
        queue_size: Capacity of the queue.
        sizer: Unit of `queue_size`.
        block_on_overflow: Whether to block instead of dropping when the queue is full.
        storage: Id of the storage extension; empty for the stack's data directory.
        batch: Batching settings.
    """

    enabled: bool = True
    num_consumers: int = 10
    queue_size: int = 1000
    sizer: Literal["requests", "items", "bytes"] = "requests"
    block_on_overflow: bool = False
    storage: str = ""
    batch: BatchSettings | None = None

    def __post_init__(self) -> None:
        for name in ("num_consumers", "queue_size"):
            if (value := getattr(self, name)) < 1:
                raise ValueError(
                    f"sending_queue.{name}: must be at least 1, got {value}"
                )

    def ineffective(self) -> Iterator[tuple[str, str]]:
        """Yield ``(setting, reason)`` for the settings that are ignored if the queue is disabled."""
        for setting in () if self.enabled else fields(self)[1:]:
            yield setting.name, "the queue is disabled"


def ineffective_retries(
    queue: QueueSettings, retry: RetrySettings
) -> Iterator[tuple[str, str]]:
    """Report ``retry_on_failure`` as ineffective if the sending queue is disabled."""
    if retry.enabled and not queue.enabled:
        yield "retry_on_failure", "without sending_queue, the client retries"
