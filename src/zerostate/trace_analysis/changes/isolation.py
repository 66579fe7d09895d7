"""The containment of bugs, so that one series or explanation cannot stop the others."""

import logging
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, final

from zerostate.errors import ZeroStateError

_REPORTED_S: Final = 3_600
"""A failed step is not repeated, so its problem must outlast the round in which it occurred."""

_log: Final = logging.getLogger(__name__)


@final
class Problems:
    """The parts of the evaluation that have recently raised an unexpected exception."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self._failed_s: dict[str, float] = {}

    @contextmanager
    def isolate(self, part: str) -> Iterator[None]:
        """Record and swallow a bug. `part` is shown to users, and has no text from telemetry."""
        try:
            yield
        except ZeroStateError:
            raise
        except Exception:  # noqa: BLE001  # the other parts must continue
            if part not in self.recent():
                _log.exception("%s failed", part)
            self._failed_s[part] = self.now_s

    def recent(self) -> list[str]:
        oldest_s = self.now_s - _REPORTED_S
        return sorted(part for part, at_s in self._failed_s.items() if at_s > oldest_s)
