"""Rate limiting for warnings that would otherwise repeat with every batch."""

from logging import Logger
from typing import Final, final

from zerostate.clock import Clock
from zerostate.units import NS_PER_S

REPEAT_AFTER_S: Final = 60


@final
class RateLimitedLog:
    """Logger wrapper that emits each kind of warning at most once per `REPEAT_AFTER_S`."""

    def __init__(self, logger: Logger, clock: Clock) -> None:
        self._logger = logger
        self._clock = clock
        self._not_before_ns: dict[str, int] = {}

    def warning(self, kind: str, message: str, *args: object) -> None:
        """Log a warning unless one with the same low-cardinality `kind` was logged recently."""
        now_ns = self._clock.monotonic_ns()
        if now_ns < self._not_before_ns.get(kind, now_ns):
            return
        self._not_before_ns[kind] = now_ns + REPEAT_AFTER_S * NS_PER_S
        self._logger.warning(message, *args)
