"""A size-limited JSON Lines file of the audit log."""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

MAX_FILE_BYTES: Final = 16 << 20
"""Size at which a file is rotated: about 50,000 queries."""

BACKUP_COUNT: Final = 7
"""Number of rotated files that are retained for each kind of event."""

_FILE_MODE: Final = 0o640
"""Readable by the group, for a log shipper."""


def append_entry(
    path: Path, entry: Mapping[str, object], *, sync: bool = False
) -> None:
    """Append a line of ASCII JSON, and rotate the file first if it is full.

    The file is opened for each entry, so other tools may move or delete it.

    Raises:
        OSError: The entry was not written. The file has no partial line.
    """
    line = json.dumps(entry, separators=(",", ":")).encode() + b"\n"
    with suppress(FileNotFoundError):
        if path.stat().st_size + len(line) > MAX_FILE_BYTES:
            _rotate(path)
    descriptor = open_for_append(path)
    try:
        size_bytes = os.fstat(descriptor).st_size
        try:
            while line:
                line = line[os.write(descriptor, line) :]
        except OSError:
            os.ftruncate(descriptor, size_bytes)
            raise
        if sync:
            os.fsync(descriptor)
    finally:
        os.close(descriptor)


def open_for_append(path: Path) -> int:
    flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
    return os.open(path, flags, _FILE_MODE)


def _rotate(path: Path) -> None:
    for number in range(BACKUP_COUNT, 0, -1):
        newer = Path(f"{path}.{number - 1}") if number > 1 else path
        with suppress(FileNotFoundError):
            newer.replace(f"{path}.{number}")
