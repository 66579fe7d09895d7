"""File exporter that writes OTLP JSON Lines (OTLP file exporter specification)."""

import os
from dataclasses import dataclass
from pathlib import Path
from typing import Final, final

from typing_extensions import override

from zerostate._base.platform.files import lock, open_file, remove, replace
from zerostate.errors import ConfigError
from zerostate.telemetry.export.batch import (
    ExportSuccess,
    Outcome,
    RetryableFailure,
    Target,
    Transport,
)
from zerostate.telemetry.export.otlp_json import json_line

COMPONENT_TYPE: Final = "otlp_file_span_exporter"
"""Value of ``otel.component.type``, modelled on those in the semantic conventions."""

_MAX_FILES: Final = 1000

_LOCKS_TO_APPEND: Final = os.name == "nt"
"""The C library of Windows appends by seeking and then writing, which processes can interleave."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileTarget(Target):
    """Target that appends to a file with size-based rotation.

    Processes can share a file only if it is never rotated: rotation is not coordinated.
    """

    path: str
    """Path of the current file; rotated files are ``path.1``, ``path.2`` and so on."""

    max_bytes: int = 64 * 1024 * 1024
    """The file is rotated before a line would make it exceed this size."""

    max_files: int = 4
    """Total number of files to retain, including the current one."""

    def __post_init__(self) -> None:
        problems = []
        if not self.path:
            problems.append("path: must not be empty")
        if self.max_bytes < 1:
            problems.append(f"max_bytes: must be >= 1, got {self.max_bytes}")
        if not 1 <= self.max_files <= _MAX_FILES:
            problems.append(
                f"max_files: {self.max_files} is not between 1 and {_MAX_FILES}"
            )
        if problems:
            raise ConfigError(*problems)

    @property
    @override
    def component_type(self) -> str:
        return COMPONENT_TYPE

    @property
    @override
    def server(self) -> tuple[str, int]:
        return "", 0

    @override
    def open(self) -> Transport:
        """Create a transport that opens the file lazily."""
        parent = Path(self.path).parent
        if not parent.is_dir():
            raise ConfigError(f"path: {parent} is not a directory; create it first")
        return _FileTransport(self)


@final
class _FileTransport(Transport):
    def __init__(self, target: FileTarget) -> None:
        self._target = target
        self._path = Path(target.path)
        self._descriptor: int | None = None
        self._size_bytes = 0

    @override
    def prepare(self, payload: bytes) -> bytes:
        return json_line(payload)

    @override
    def send(self, body: bytes, timeout_s: float) -> Outcome:
        try:
            self._write(body)
        except OSError as error:
            self.close()
            return RetryableFailure("file", f"{self._path}: {error.strerror}")
        return ExportSuccess()

    def _write(self, line: bytes) -> None:
        descriptor = self._open()
        if self._size_bytes and self._size_bytes + len(line) > self._target.max_bytes:
            self._rotate()
            descriptor = self._open()
        if _LOCKS_TO_APPEND:
            lock(descriptor, wait=True)
        written = os.write(descriptor, line)
        if written < len(line):
            # Disk full: remove the partial line, which would corrupt the next one.
            os.ftruncate(descriptor, os.lseek(descriptor, 0, os.SEEK_CUR) - written)
            raise OSError(28, os.strerror(28))
        self._size_bytes += written
        if _LOCKS_TO_APPEND:
            self.close()  # releases the lock

    def _open(self) -> int:
        if self._descriptor is None:
            flags = os.O_RDWR if _LOCKS_TO_APPEND else os.O_WRONLY
            flags |= os.O_CREAT | os.O_APPEND
            self._descriptor = open_file(self._path, flags)
            self._size_bytes = os.fstat(self._descriptor).st_size
        return self._descriptor

    def _rotate(self) -> None:
        self.close()
        names = [self._path]
        names += [
            self._path.with_name(f"{self._path.name}.{number}")
            for number in range(1, self._target.max_files)
        ]
        # Only up to the first gap, so that a retry deletes no further file. On Windows, a
        # reader can prevent the renaming of a file.
        end = next((i for i, n in enumerate(names) if not n.exists()), len(names) - 1)
        remove(names[end])
        for index in reversed(range(end)):
            replace(names[index], names[index + 1])

    @override
    def abort(self) -> None:
        """Do nothing: a write to a file cannot be interrupted."""

    @override
    def close(self) -> None:
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            os.close(descriptor)

    @override
    def detach_after_fork(self) -> None:
        self.close()
