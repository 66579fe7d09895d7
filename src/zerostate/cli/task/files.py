"""Handling of a task's input, files, manifest and output options."""

import os
import shlex
import stat
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zerostate.cli.output import print_bytes
from zerostate.errors import ConfigError, InputFileError, OutputError

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

STANDARD: Final = Path("-")
"""Path that means stdin or stdout."""

OUTPUT_NAME: Final = "output"

MAX_MANIFEST_BYTES: Final = 16 << 10
"""Maximum size of a manifest file, matching the node's limit."""

DEFAULT_DEADLINE_S: Final = 60.0
"""Default deadline for a small module with the default limits."""

WALL_MARGIN_S: Final = 30.0
"""Margin that the default deadline adds to the ``wall_s`` limit."""

COMPILE_S_PER_MIB: Final = 4
"""Extra deadline per MiB of module size. Compiling takes about 1.5 s of CPU time per MiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskOptions:
    module: Path
    args: Sequence[str] = ()
    """Module arguments. If non-empty, they replace those in the manifest."""
    input: Path | None
    """Input file, or None for empty input."""
    files: Sequence[str] = ()
    """Input files, each as ``PATH`` or ``NAME=PATH``."""
    env: Sequence[str] = ()
    """Environment variables as ``NAME=VALUE``, merged with those in the manifest."""
    manifest: Path | None
    """JSON or TOML file with manifest fields."""
    members: int = 1
    deadline_s: float | None = None
    """Task deadline; None selects `default_deadline_s`."""
    queue_s: float | None = None
    """Maximum wait for an executor; None selects the node's default."""
    spot_check_ratio: float = 0.0
    spot_check_by: str | None = None
    defaults: Mapping[str, object] = field(default_factory=dict)
    """Manifest fields that the manifest file overrides; tables are merged key by key."""

    def optional_params(self) -> dict[str, object]:
        """Return the control API parameters that the node otherwise defaults."""
        params = {
            "queue_s": self.queue_s,
            "spot_check_ratio": self.spot_check_ratio or None,
            "spot_check_by": self.spot_check_by,
        }
        return {name: value for name, value in params.items() if value is not None}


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


def build_manifest_fields(
    options: TaskOptions, outputs: OutputTargets
) -> dict[str, object]:
    """Merge the manifest file and the command-line options into manifest fields.

    Raises:
        ConfigError: The manifest file or a variable is invalid.
        InputFileError: The manifest file is unreadable.
    """
    fields = manifest_fields(options.manifest)
    for name, default in options.defaults.items():
        value = fields.setdefault(name, default)
        if isinstance(default, dict) and isinstance(value, dict):
            fields[name] = {**default, **value}
    if options.args:
        fields["args"] = list(options.args)
    if options.env:
        env = fields.get("env")
        base = env if isinstance(env, dict) else {}
        fields["env"] = {**base, **variables(options.env)}
    if options.files or outputs.directory is not None:
        fields["files"] = True
    return fields


def default_deadline_s(module: Path, fields: Mapping[str, object]) -> float:
    """Return a deadline that covers compilation and the wall time limit.

    An invalid module or manifest is left for the node to report.
    """
    from zerostate.execution.manifest import MAX_WALL_S

    deadline_s = DEFAULT_DEADLINE_S
    match fields:
        case {"limits": {"wall_s": int(wall_s) | float(wall_s)}} if (
            wall_s <= MAX_WALL_S
        ):
            deadline_s = max(deadline_s, wall_s + WALL_MARGIN_S)
    with suppress(OSError):
        deadline_s += COMPILE_S_PER_MIB * (module.stat().st_size >> 20)
    return deadline_s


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


def manifest_fields(path: Path | None) -> dict[str, object]:
    """Read manifest fields from `path`, if set.

    Raises:
        ConfigError: The file is not a JSON or TOML object.
        InputFileError: The file is unreadable or too large.
    """
    if path is None:
        return {}
    from zerostate._base.settings_file import parse_settings

    try:
        with path.open("rb") as file:
            data = file.read(MAX_MANIFEST_BYTES + 1)
    except OSError as exc:
        raise InputFileError(f"--manifest: {path}: {exc.strerror}") from exc
    if len(data) > MAX_MANIFEST_BYTES:
        raise InputFileError(f"--manifest: {path}: exceeds {MAX_MANIFEST_BYTES} bytes")
    try:
        return parse_settings(data, path)
    except ConfigError as exc:
        raise ConfigError(f"--manifest: {exc}") from exc


def parse_file_options(values: Iterable[str]) -> dict[str, str]:
    """Parse ``[NAME=]PATH`` values into absolute paths by name; reject duplicate names."""
    files: dict[str, str] = {}
    for text in values:
        name, equals, path = text.partition("=")
        # The file name itself may contain "=".
        if not equals or Path(text).exists():
            name, path = Path(text).name, text
        if name in files:
            raise ConfigError(f"--file: duplicate name {name}; use NAME=PATH")
        files[name] = str(Path(path).absolute())
    return files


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

    kept_in = task.get("kept_in")
    if not isinstance(kept_in, str):
        raise OutputError("the node did not store the output; see its log")
    source = Path(kept_in) / OUTPUT_NAME
    has_files = task.get("files") is not None
    try:
        data = source.read_bytes()
    except OSError as exc:
        raise OutputError(f"{source}: {exc.strerror}") from exc
    if output == STANDARD:
        print_bytes(bytes(unpack(data).stream) if has_files else data)
        output = None
    save_output(data, has_files=has_files, path=output, directory=directory)
