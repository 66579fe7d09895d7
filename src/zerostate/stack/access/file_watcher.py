"""Detection of file changes by polling."""

from pathlib import Path
from typing import Final, final

from zerostate._base.files import FileStamp, file_stamp
from zerostate.clock import Clock, SystemClock
from zerostate.units import NS_PER_S

POLL_INTERVAL_S: Final = 1.0


@final
class FileWatcher:
    def __init__(
        self,
        *paths: Path,
        every_s: float = POLL_INTERVAL_S,
        clock: Clock | None = None,
    ) -> None:
        """Snapshot the files' state. Create the watcher before reading them, to miss no change."""
        self._paths = paths
        self._interval_ns = round(every_s * NS_PER_S)
        self._clock = clock or SystemClock()
        self._due_ns = self._clock.monotonic_ns() + self._interval_ns
        self._stamps = self._poll()

    def have_changed(self) -> bool:
        """Return whether any file was created, deleted or modified since the last poll."""
        now_ns = self._clock.monotonic_ns()
        if now_ns < self._due_ns:
            return False
        self._due_ns = now_ns + self._interval_ns
        before, self._stamps = self._stamps, self._poll()
        return self._stamps != before

    def _poll(self) -> tuple[FileStamp, ...]:
        return tuple(map(file_stamp, self._paths))
