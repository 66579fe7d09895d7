"""The files of segments: written durably, and told from damaged ones."""

import errno
import math
import os
import re
import time
import zlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, final
from weakref import WeakKeyDictionary

import pyarrow as pa

from zerostate.errors import StoreCorruptError, StoreUnavailableError
from zerostate.stack.store.segments.format.segment import Segment

_NAME: Final = re.compile(r"([0-9]{12})\.parquet")
_MARKER_SUFFIX: Final = ".disposable"
_PRIVATE_FILE: Final = 0o600


@final
class SegmentFiles:
    """The segments' files in a data directory."""

    def __init__(
        self, directory: Path, clock_ns: Callable[[], int] = time.monotonic_ns
    ) -> None:
        self._clock_ns = clock_ns
        self._verified_ns: WeakKeyDictionary[Segment, int] = WeakKeyDictionary()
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
        contents = self.read_unverified(path)
        if zlib.crc32(contents) != segment.checksum:
            raise StoreCorruptError(f"{path} is damaged")
        self._verified_ns[segment] = self._clock_ns()
        return contents

    def read_unverified(self, path: Path) -> bytes:
        """Return a file's contents; raises what `read` does."""
        try:
            return path.read_bytes()
        except OSError as error:
            if error.errno in (errno.ENOENT, errno.EIO):
                raise StoreCorruptError(f"{path}: {error.strerror}") from error
            raise _refused(path, "read", error) from error

    def unverified_ns(self, segment: Segment) -> float:
        """Return the time since `read` last verified a segment; infinite if it never did."""
        return self._clock_ns() - self._verified_ns.get(segment, -math.inf)

    def mark_disposable(self, number: int) -> None:
        """Allow recovery to delete a segment's file if the catalog does not list it.

        Best effort: without the marker, such a file is quarantined.
        """
        with suppress(OSError):
            self._marker(number).touch(_PRIVATE_FILE)

    def keep(self, number: int) -> None:
        """Undo `mark_disposable`."""
        with suppress(OSError):
            self._marker(number).unlink()

    def disposable(self) -> set[int]:
        """Return the numbers given to `mark_disposable`."""
        markers = self.directory.glob("[0-9]" * 12 + _MARKER_SUFFIX)
        return {int(marker.stem) for marker in markers}

    def _marker(self, number: int) -> Path:
        return self.path(number).with_suffix(_MARKER_SUFFIX)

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
        self.keep(number)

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
