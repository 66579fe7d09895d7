"""One-time warnings, so that misuse on a hot path does not flood the log."""

import logging
from typing import Final, final

MAX_KINDS: Final = 256
"""Maximum number of distinct warning kinds; further kinds are not logged."""


@final
class OnceLogger:
    """Logger wrapper that logs the first warning of each kind and counts all of them."""

    def __init__(self, logger: logging.Logger) -> None:
        self._logger = logger
        self.counts: Final[dict[str, int]] = {}
        """Number of occurrences by kind; approximate under concurrency."""

    def warn(self, kind: str, message: str, *args: object) -> None:
        """Log `message` unless a warning of this `kind` was logged before."""
        if self._is_first(kind):
            self._logger.warning("%s (logged once)", message % args)

    def failed(self, error: Exception, kind: str, message: str, *args: object) -> None:
        """Log once like `warn`, including the traceback of `error`."""
        if self._is_first(kind):
            self._logger.warning("%s (logged once)", message % args, exc_info=error)

    def _is_first(self, kind: str) -> bool:
        seen = self.counts.get(kind, 0)
        if seen == 0 and len(self.counts) >= MAX_KINDS:
            return False
        self.counts[kind] = seen + 1
        return seen == 0
