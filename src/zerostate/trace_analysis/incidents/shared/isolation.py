"""The containment of bugs, so that one series or explanation cannot stop the others."""

import logging
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from typing import Final, final

from zerostate.errors import ZeroStateError

_REPORTED_S: Final = 3_600
"""A failed step is not repeated, so its problem must outlast the round in which it occurred."""

_log: Final = logging.getLogger(__name__)


@final
@dataclass(frozen=True)
class _Isolation:
    """A context manager that reports and suppresses unexpected exceptions.

    It is a class so that type checkers see the suppression.
    """

    report: Callable[[Exception], None]

    def __enter__(self) -> None:
        return None

    def __exit__(self, kind: object, error: BaseException | None, _: object) -> bool:
        if not isinstance(error, Exception) or isinstance(error, ZeroStateError):
            return False
        self.report(error)
        return True


@final
class Problems:
    """The parts of the evaluation that have recently raised an unexpected exception."""

    def __init__(self) -> None:
        self.now_s = 0.0
        self._failed_s: dict[str, float] = {}

    def isolate(self, part: str) -> AbstractContextManager[None, bool]:
        """Record and swallow a bug. `part` is shown to users, and has no text from telemetry."""
        return _Isolation(partial(self._record, part))

    def _record(self, part: str, error: Exception) -> None:
        if part not in self.recent():
            _log.error("%s failed", part, exc_info=error)
        self._failed_s[part] = self.now_s

    def recent(self) -> list[str]:
        oldest_s = self.now_s - _REPORTED_S
        return sorted(part for part, at_s in self._failed_s.items() if at_s > oldest_s)
