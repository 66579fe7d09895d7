"""When to try again."""

import os
from dataclasses import dataclass
from typing import Final

from zerostate._base.retry_after import MAX_RETRY_AFTER_S as MAX_RETRY_AFTER_S  # noqa: PLC0414  # released here
from zerostate._base.retry_after import parse_retry_after as parse_retry_after  # noqa: PLC0414  # released here
from zerostate.errors import ConfigError
from zerostate.telemetry.export.seconds import (
    MAX_WAIT_S,
    is_seconds,
    is_some_seconds,
)

_MAX_DOUBLINGS: Final = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class RetryConfig:
    """How a failed export is tried again: exponentially later, with jitter."""

    initial_s: float = 1.0
    """Wait after the first failure, in seconds."""

    max_s: float = 30.0
    """Longest wait between two attempts, in seconds; it is never more than
    `MAX_WAIT_S`."""

    max_elapsed_s: float = 300.0
    """A batch is given up (to the spool, or lost and counted) this many seconds after
    its first attempt; 0 tries once, infinity for ever."""

    def __post_init__(self) -> None:
        """Check the values.

        Raises:
            ConfigError: With every problem at once.
        """
        problems = []
        if not is_some_seconds(self.initial_s):
            problems.append(f"retry.initial_s: {self.initial_s} is not above 0")
        if not is_seconds(self.max_s) or (
            is_seconds(self.initial_s) and self.max_s < self.initial_s
        ):
            problems.append(f"retry.max_s: {self.max_s} is not initial_s or above")
        if not is_seconds(self.max_elapsed_s):
            problems.append(
                f"retry.max_elapsed_s: {self.max_elapsed_s} is not 0 or above"
            )
        if problems:
            raise ConfigError(*problems)

    def wait_s(self, failures: int, jitter_ratio: float) -> float:
        """Return the seconds to wait after `failures` failures in a row.

        Args:
            failures: At least 1.
            jitter_ratio: From 0 to 1; spreads the wait from half of it to all of it,
                so that many processes do not come back at once.
        """
        doublings = min(max(failures - 1, 0), _MAX_DOUBLINGS)
        first_s = min(self.initial_s, MAX_WAIT_S)
        longest = min(first_s * 2.0**doublings, self.max_s, MAX_WAIT_S)
        return longest * (0.5 + 0.5 * jitter_ratio)


def random_ratio() -> float:
    """Return a number from 0 to 1 that ``random.seed`` has no say in."""
    return int.from_bytes(os.urandom(4)) / 0xFFFF_FFFF
