"""Files that a running stack reads again when they change."""

import os
from pathlib import Path
from typing import Final, final

from zerostate.clock import Clock, SystemClock
from zerostate.units import NS_PER_S

LOOK_EVERY_S: Final = 1.0
"""Shortest time between two looks at the same files, in seconds."""

_Stamp = tuple[int, int, int] | None


@final
class ChangedFiles:
    """Tells whether files are others than before. Costs nothing between two looks."""

    def __init__(
        self,
        *paths: Path,
        every_s: float = LOOK_EVERY_S,
        clock: Clock | None = None,
    ) -> None:
        """Begin with the files as they are now; read them after this."""
        self._paths = paths
        self._every_ns = round(every_s * NS_PER_S)
        self._clock = clock or SystemClock()
        self._due_ns = self._clock.monotonic_ns() + self._every_ns
        self._stamps = self._look()

    def have_changed(self) -> bool:
        """Return whether any file is new, gone or different since the last look."""
        now_ns = self._clock.monotonic_ns()
        if now_ns < self._due_ns:
            return False
        self._due_ns = now_ns + self._every_ns
        before, self._stamps = self._stamps, self._look()
        return self._stamps != before

    def _look(self) -> tuple[_Stamp, ...]:
        return tuple(map(_stamp, self._paths))


def _stamp(path: Path) -> _Stamp:
    try:
        found = os.stat(path)  # noqa: PTH116  # follows links, as mounted secrets have them
    except OSError:
        return None
    return found.st_ino, found.st_mtime_ns, found.st_size
