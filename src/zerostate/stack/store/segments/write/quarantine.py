"""Files that recovery cannot use, and must not delete."""

import re
from pathlib import Path
from typing import Final, final

from zerostate.errors import StoreUnavailableError

_NAME: Final = re.compile(r"([0-9]+)-.+")
_PRIVATE_DIRECTORY: Final = 0o700


@final
class Quarantine:
    """The directory ``quarantine``. A file's name begins with the store time of its move."""

    def __init__(self, data_directory: Path) -> None:
        self.directory: Final = data_directory / "quarantine"

    def add(self, path: Path, now_ns: int, suffix: str = "") -> Path:
        """Move a file here and return its new path. With a `suffix` it is not `pending`.

        Raises:
            StoreUnavailableError: It cannot be moved.
        """
        try:
            self.directory.mkdir(_PRIVATE_DIRECTORY, exist_ok=True)
            while (target := self.directory / f"{now_ns}-{path.name}{suffix}").exists():
                now_ns += 1
            return path.rename(target)
        except OSError as error:
            raise StoreUnavailableError(
                f"{path} cannot be moved to {self.directory}: {error.strerror}"
            ) from error

    def pending(self) -> list[Path]:
        """Return the segments that may hold acknowledged data and await a repair."""
        return sorted(self.directory.glob("*.parquet"))

    def expire(self, oldest_ns: int) -> None:
        """Delete the files moved here before `oldest_ns`: their data is older still.

        Raises:
            StoreUnavailableError: A file cannot be deleted.
        """
        try:
            for path in self.directory.glob("*"):
                if (name := _NAME.fullmatch(path.name)) and int(name[1]) < oldest_ns:
                    path.unlink()
        except OSError as error:
            raise StoreUnavailableError(
                f"{error.filename} cannot be removed: {error.strerror}"
            ) from error
