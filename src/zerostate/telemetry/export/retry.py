"""Retry policy for failed exports."""

import os
from dataclasses import dataclass

from zerostate._base.backoff import Backoff
from zerostate._base.retry_after import MAX_RETRY_AFTER_S as MAX_RETRY_AFTER_S  # noqa: PLC0414  # released here
from zerostate._base.retry_after import parse_retry_after as parse_retry_after  # noqa: PLC0414  # released here
from zerostate.errors import ConfigError
from zerostate.telemetry.export.durations import (
    MAX_WAIT_S,
    is_positive_seconds,
    is_seconds,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryConfig:
    """Exponential backoff with jitter."""

    initial_s: float = 1.0
    """Delay after the first failure."""

    max_s: float = 30.0
    """Maximum delay between attempts, capped at `MAX_WAIT_S`."""

    max_elapsed_s: float | None = None
    """Time after the first attempt at which a batch is spooled or dropped. 0 disables
    retries; infinity retries forever. By default it is 5 minutes, but applies only if there
    is a spool or the queue has overflowed.
    """

    def __post_init__(self) -> None:
        problems = []
        if not is_positive_seconds(self.initial_s):
            problems.append(f"retry.initial_s: must be > 0, got {self.initial_s}")
        if not is_seconds(self.max_s) or (
            is_seconds(self.initial_s) and self.max_s < self.initial_s
        ):
            problems.append(f"retry.max_s: must be >= initial_s, got {self.max_s}")
        if self.max_elapsed_s is not None and not is_seconds(self.max_elapsed_s):
            problems.append(
                f"retry.max_elapsed_s: must be >= 0, got {self.max_elapsed_s}"
            )
        if problems:
            raise ConfigError(*problems)

    def wait_s(self, failures: int, jitter_ratio: float) -> float:
        """Return the backoff after `failures` (at least 1) consecutive failures.

        `jitter_ratio`, from 0 to 1, scales the delay from 50% to 100% so that processes
        do not retry in lockstep.
        """
        backoff = Backoff(min(self.initial_s, MAX_WAIT_S), min(self.max_s, MAX_WAIT_S))
        return backoff.delay_s(failures - 1) * (0.5 + 0.5 * jitter_ratio)


def random_ratio() -> float:
    """Return a random number from 0 to 1 that is unaffected by ``random.seed``."""
    return int.from_bytes(os.urandom(4)) / 0xFFFF_FFFF
