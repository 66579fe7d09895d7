"""Handling of a task's input, files, variables and output options."""

import os
import shlex
import stat
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.cli.output import print_bytes
from zerostate.errors import ConfigError, InputFileError
from zerostate.jobs.reports import archived_output

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

STANDARD: Final = Path("-")
"""Path that means stdin or stdout."""


@dataclass(frozen=True, slots=True)
class OutputTargets:
    output: Path | None = None
    """File for the module's stdout, or `STANDARD`."""
    directory: Path | None = None
    """Directory for the module's output files."""

    def as_options(self) -> str:
        options = (("--output", self.output), ("--output-dir", self.directory))
        return shlex.join(
            word for flag, path in options if path for word in (flag, str(path))
        )

    def check(self, *, as_json: bool) -> None:
        """Validate the destinations before the task runs.

        Raises:
            ConfigError: Both the output and ``--json`` would use stdout.
            OutputError: The directory is not empty.
        """
        from zerostate.node.outputs import check_empty

        if as_json and self.output == STANDARD:
            raise ConfigError(
                "--output - cannot be used with --json, which also writes to stdout"
            )
        if self.directory is not None:
            check_empty(self.directory)


def has_piped_input() -> bool:
    """Return whether stdin is a pipe with unread data."""
    import fcntl
    import termios

    try:
        descriptor = sys.stdin.fileno()
        is_pipe = stat.S_ISFIFO(os.fstat(descriptor).st_mode)
        return is_pipe and any(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))
    except (AttributeError, OSError, ValueError):
        return False


def parse_file_options(values: Iterable[str]) -> dict[str, Path]:
    """Parse ``[NAME=]PATH`` values into absolute paths by name; see `expand_directories`."""
    from zerostate.jobs.directories import expand_directories

    named = []
    for text in values:
        name, equals, path = text.partition("=")
        # The file name itself may contain "=".
        if not equals or os.path.exists(os.path.expanduser(text)):  # noqa: PTH110, PTH111  # these never raise
            name, path = Path(text).name, text
        if not path:  # an unset shell variable must not send the working directory
            raise ConfigError(f"--file: expected [NAME=]PATH, got {text!r}")
        # Shells do not expand a tilde after "=".
        expanded = path if os.path.exists(path) else os.path.expanduser(path)  # noqa: PTH110, PTH111  # as above
        named.append((name, Path(expanded)))
    return expand_directories(named)


def variables(values: Iterable[str]) -> dict[str, str]:
    """Parse ``NAME=VALUE`` options; raise `ConfigError` for an option without ``=``."""
    env: dict[str, str] = {}
    for text in values:
        name, equals, value = text.partition("=")
        if not equals:
            raise ConfigError(f"--env: expected NAME=VALUE, got {text!r}")
        env[name] = value
    return env


@contextmanager
def shareable_input(path: Path | None) -> Iterator[str | None]:
    """Yield a path from which the node can read the input during the block.

    Stdin and pipes are copied to a temporary file.

    Raises:
        InputFileError: Reading or copying the stream failed.
    """
    if path is None or (path != STANDARD and not path.is_fifo()):
        yield None if path is None else str(path.absolute())
        return
    from zerostate.node.submission import MAX_TASK_BYTES

    with tempfile.NamedTemporaryFile(prefix="zerostate-input-") as copy:
        try:
            if path == STANDARD:
                data = sys.stdin.buffer.read(MAX_TASK_BYTES + 1) if sys.stdin else b""
            else:
                with path.open("rb") as pipe:
                    data = pipe.read(MAX_TASK_BYTES + 1)
            copy.write(data)
            copy.flush()
        except OSError as exc:
            raise InputFileError(f"--input: {path}: {exc.strerror}") from exc
        yield copy.name


def copy_archived_output(
    task: Mapping[str, object], *, output: Path | None, directory: Path | None
) -> None:
    """Copy a task's output from the node's archive to the requested destinations.

    Raises:
        OutputError: The output was not archived or cannot be written.
    """
    from zerostate.execution.bundle import unpack
    from zerostate.node.outputs import save_output

    data, has_files = archived_output(task), task.get("files") is not None
    if output == STANDARD:
        print_bytes(bytes(unpack(data).stream) if has_files else data)
        output = None
    save_output(data, has_files=has_files, path=output, directory=directory)
