"""Quarantine for files that recovery can neither use nor safely delete."""

import re
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreUnavailableError

_NAME: Final = re.compile(r"([0-9]+)-.+")
_PRIVATE_DIRECTORY: Final = 0o700


@final
class Quarantine:
    """The ``quarantine`` directory. File names start with the store time of the move."""

    def __init__(self, data_directory: Path) -> None:
        self.directory: Final = data_directory / "quarantine"

    def add(self, path: Path, now_ns: int, suffix: str = "") -> Path:
        """Quarantine a file and return its new path. A `suffix` excludes it from `pending`.

        Raises:
            StoreUnavailableError: The file cannot be moved.
        """
        try:
            self.directory.mkdir(_PRIVATE_DIRECTORY, exist_ok=True)
            while (target := self.directory / f"{now_ns}-{path.name}{suffix}").exists():
                now_ns += 1
            return path.rename(target)
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot move {path} to {self.directory}: {error.strerror}"
            ) from error

    def pending(self) -> list[Path]:
        """Return the segments that may hold acknowledged data and await a repair."""
        return sorted(self.directory.glob("*.parquet"))

    def expire(self, oldest_ns: int) -> None:
        """Delete files quarantined before `oldest_ns`, whose data is older still.

        Raises:
            StoreUnavailableError: A file cannot be deleted.
        """
        try:
            for path in self.directory.glob("*"):
                if (name := _NAME.fullmatch(path.name)) and int(name[1]) < oldest_ns:
                    path.unlink()
        except OSError as error:
            raise StoreUnavailableError(
                f"cannot remove {error.filename}: {error.strerror}"
            ) from error
