"""The files of segments: written durably, and told from damaged ones."""

import errno
import os
import re
import zlib
from contextlib import suppress
from pathlib import Path
from typing import Final, final

import pyarrow as pa

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment

_NAME: Final = re.compile(r"([0-9]{12})\.parquet")
_PRIVATE_FILE: Final = 0o600


@final
class SegmentFiles:
    """The segments' files in a data directory."""

    def __init__(self, directory: Path) -> None:
        self.directory: Final = directory
        self.temporary: Final = directory / "tmp"
        """Where queries may put what does not fit into memory."""

    def path(self, number: int) -> Path:
        """Return the file of a segment."""
        return self.directory / f"{number:012d}.parquet"

    def numbers(self) -> set[int]:
        """Return the numbers of the files that are there.

        Raises:
            StoreUnavailableError: The directory cannot be read.
        """
        try:
            names = [_NAME.fullmatch(one.name) for one in self.directory.iterdir()]
        except OSError as error:
            raise _refused(self.directory, "listed", error) from error
        return {int(name[1]) for name in names if name}

    def write(self, segment: Segment, contents: pa.Buffer | bytes) -> None:
        """Write a segment's file; when this returns, it outlives a power cut.

        Raises:
            StoreUnavailableError: The disk refused; no file is left.
        """
        path = self.path(segment.number)
        try:
            path.touch(_PRIVATE_FILE)
            with path.open("wb") as file:
                file.write(contents)
                file.flush()
                os.fsync(file.fileno())
            self._sync_names()
        except OSError as error:
            with suppress(OSError):
                path.unlink()
            raise _refused(path, "written", error) from error

    def read(self, segment: Segment) -> bytes:
        """Return what was written.

        Raises:
            StoreCorruptError: The file is gone, or holds something else.
            StoreUnavailableError: It cannot be read now.
        """
        path = self.path(segment.number)
        try:
            contents = path.read_bytes()
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.EIO):
                raise StoreCorruptError(f"{path}: {error.strerror}") from error
            raise _refused(path, "read", error) from error
        if zlib.crc32(contents) != segment.checksum:
            raise StoreCorruptError(f"{path} is damaged")
        return contents

    def require_directory(self) -> None:
        """Make sure that the directory is there: an open log survives it, unnoticed.

        Raises:
            StoreUnavailableError: Somebody removed it.
        """
        if not self.directory.is_dir():
            raise StoreUnavailableError(
                f"{self.directory} was removed, and new traces will be lost when the "
                "stack ends: start it again"
            )

    def has_size(self, segment: Segment) -> bool:
        """Return whether the file is there and as long as it was."""
        try:
            return self.path(segment.number).stat().st_size == segment.file_bytes
        except OSError:
            return False

    def remove(self, number: int) -> None:
        """Remove a segment's file; none there is no error.

        Raises:
            StoreUnavailableError: The disk refused.
        """
        path = self.path(number)
        try:
            path.unlink(missing_ok=True)
        except OSError as error:
            raise _refused(path, "removed", error) from error

    def _sync_names(self) -> None:
        # A new name is durable only once its directory is.
        descriptor = os.open(
            self.directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
        )
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def _refused(path: Path, done: str, error: OSError) -> StoreUnavailableError:
    return StoreUnavailableError(f"{path} cannot be {done}: {error.strerror}")
