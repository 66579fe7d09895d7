"""Display of a running task's executor, phase, elapsed time and standard error."""

from typing import Final, final

from msgspec import Struct

from zerostate.cli.failures import one_line
from zerostate.cli.progress import Progress
from zerostate.units import NS_PER_S, format_duration

MAX_STDERR_LINES: Final = 5

MAX_LINE_CHARS: Final = 200
"""Longer lines are shown by their end, which is the newest part."""

LOG_AFTER_S: Final = 3
"""Age from which a task is reported without a terminal, so that short tasks stay quiet."""

LOG_INTERVAL_S: Final = 10
"""Minimum interval between reports of one phase without a terminal."""


class TaskProgress(Struct, frozen=True):
    executor: str
    phase: str
    elapsed_ns: int
    stderr: str | None

    def lines(self) -> list[str]:
        """Return a status line and the last lines of standard error, escaped."""
        status = f"{self.phase} on {self.executor}, {format_elapsed(self.elapsed_ns)}"
        tail = (self.stderr or "").splitlines()[-MAX_STDERR_LINES:]
        return [
            one_line(status),
            *(f"  | {one_line(line.expandtabs()[-MAX_LINE_CHARS:])}" for line in tail),
        ]


@final
class LiveProgress:
    """Redraws a task's progress on a terminal, and otherwise logs its changes."""

    def __init__(self, progress: Progress) -> None:
        self._progress = progress
        self._logged: TaskProgress | None = None

    def show(self, current: TaskProgress) -> None:
        if self._progress.has_spinner:
            self._progress.doing(*current.lines())
        elif self._is_due(current):
            self._logged = current
            self._progress.line("\n".join(current.lines()))

    def _is_due(self, current: TaskProgress) -> bool:
        last = self._logged
        if last is None:
            return current.elapsed_ns >= LOG_AFTER_S * NS_PER_S
        if (last.executor, last.phase) != (current.executor, current.phase):
            return True
        is_old = current.elapsed_ns - last.elapsed_ns >= LOG_INTERVAL_S * NS_PER_S
        return current.stderr != last.stderr and (is_old or last.stderr is None)


def format_elapsed(elapsed_ns: int) -> str:
    """Format a timer, which advances in whole seconds."""
    seconds = elapsed_ns // NS_PER_S
    return format_duration(seconds * NS_PER_S) if seconds > 0 else "0 s"
