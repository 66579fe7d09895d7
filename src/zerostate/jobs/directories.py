"""Directories as the files of a task."""

import json
from collections.abc import Iterable, Iterator
from pathlib import Path, PurePosixPath
from typing import Final

from zerostate.errors import ConfigError, InputFileError
from zerostate.execution.bundle import MAX_FILES

MAX_LISTING_BYTES: Final = 900 << 10
"""Maximum size of all names and paths, which must fit in one request to the node."""

_MIN_PATH_CHARS: Final = 48
"""Allowance for the path of a job's temporary copy of a file."""


def expand_directories(named: Iterable[tuple[str, Path]]) -> dict[str, Path]:
    """Return absolute paths by name, with each directory replaced by the files below it.

    Hidden entries and ``__pycache__`` are omitted.

    Raises:
        ConfigError: Two files have the same name.
        InputFileError: A directory is unreadable or empty, or there are too many files.
    """
    files: dict[str, Path] = {}
    for given, root in named:
        count = len(files)
        try:
            for name, path in _walk(given, root.absolute()):
                if name in files:
                    raise ConfigError(f"--file: duplicate name {name}; use NAME=PATH")
                if len(files) == MAX_FILES:
                    raise InputFileError(
                        f"--file: {root}: more than {MAX_FILES:,} files"
                    )
                files[name] = path
        except OSError as exc:
            raise InputFileError(f"--file: {exc.filename}: {exc.strerror}") from exc
        if len(files) == count:
            raise InputFileError(f"--file: {root}: the directory has no files")
    listing = {name: str(path).ljust(_MIN_PATH_CHARS) for name, path in files.items()}
    if len(json.dumps(listing)) > MAX_LISTING_BYTES:
        raise InputFileError(
            f"--file: the paths of {len(files):,} files exceed {MAX_LISTING_BYTES:,} bytes"
        ).with_hint("pass fewer files, or an archive")
    return files


def _walk(name: str, path: Path) -> Iterator[tuple[str, Path]]:
    if not path.is_dir():
        yield name, path
        return
    for child in sorted(path.iterdir()):
        if not child.name.startswith(".") and child.name != "__pycache__":
            yield from _walk(str(PurePosixPath(name, child.name)), child)
