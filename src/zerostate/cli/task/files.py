"""What a user names on the command line for a task: its input, files, manifest and outputs."""

import os
import shlex
import stat
import sys
import tempfile
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.cli.output import print_bytes
from zerostate.errors import ConfigError, InputFileError, OutputError

# Nothing heavy is imported above: this is loaded for --help, too.
# ruff: noqa: PLC0415

STANDARD: Final = Path("-")
"""Stands for standard input or output where a file is named."""

OUTPUT_NAME: Final = "output"
"""File with the output, where the node keeps what proves a task."""

MAX_MANIFEST_BYTES: Final = 16 << 10
"""Largest file with fields of a manifest, in bytes; a node takes no larger manifest."""

USUAL_DEADLINE_S: Final = 60.0
"""How long a small module with the default limits may take, in seconds."""

BEYOND_WALL_S: Final = 30.0
"""How much longer than its limit ``wall_s`` a task may take by default, in seconds."""

COMPILE_S_PER_MIB: Final = 4
"""How much longer a task may take for each MiB of its module, in seconds: executors compile
it first, in some 1.5 s of CPU a MiB."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskOptions:
    """A task, as the user names it."""

    module: Path
    args: Sequence[str] = ()
    """Replace those of the manifest, if there are any."""
    input: Path | None
    """None: it is empty."""
    files: Sequence[str] = ()
    """Each as ``PATH`` or ``NAME=PATH``."""
    env: Sequence[str] = ()
    """Each as ``NAME=VALUE``; besides those of the manifest."""
    manifest: Path | None
    """JSON with fields of the manifest to set."""
    members: int = 1
    deadline_s: float | None = None
    """None: see `usual_deadline_s`."""
    queue_s: float = 0.0
    """How long it may wait for an executor that is free, in seconds."""


@dataclass(frozen=True, slots=True)
class OutputPlaces:
    """Where the user wants what the task puts out."""

    output: Path | None = None
    """File for standard output; `STANDARD` is ours."""
    directory: Path | None = None
    """For the files that the module writes."""

    def as_options(self) -> str:
        """Return the options that name these places on a command line."""
        named = (("--output", self.output), ("--output-dir", self.directory))
        return shlex.join(
            word for flag, path in named if path for word in (flag, str(path))
        )

    def check(self, *, as_json: bool) -> None:
        """Find out early what would fail in the end.

        Raises:
            ConfigError: Two things want our standard output.
            OutputError: The directory is in use.
        """
        from zerostate.node.outputs import check_empty

        if as_json and self.output == STANDARD:
            raise ConfigError("--output -: --json writes to standard output, too")
        if self.directory is not None:
            check_empty(self.directory)


def chosen_fields(options: TaskOptions, outputs: OutputPlaces) -> dict[str, object]:
    """Return the fields of the manifest that the user has chosen, in whichever way.

    Raises:
        ConfigError: The file with them, or a variable, is not as it should be.
        InputFileError: The file cannot be read.
    """
    fields = manifest_fields(options.manifest)
    if options.args:
        fields["args"] = list(options.args)
    if options.env:
        given = fields.get("env")
        known = given if isinstance(given, dict) else {}
        fields["env"] = {**known, **variables(options.env)}
    if options.files or outputs.directory is not None:
        fields["files"] = True
    return fields


def usual_deadline_s(module: Path, fields: Mapping[str, object]) -> float:
    """Return how long a task may take to compile its module and use up its time.

    What is wrong with the module or the manifest's `fields` is for the node to say.
    """
    from zerostate.execution.manifest import MAX_WALL_S

    deadline_s = USUAL_DEADLINE_S
    match fields:
        case {"limits": {"wall_s": int(wall_s) | float(wall_s)}} if (
            wall_s <= MAX_WALL_S
        ):
            deadline_s = max(deadline_s, wall_s + BEYOND_WALL_S)
    with suppress(OSError):
        deadline_s += COMPILE_S_PER_MIB * (module.stat().st_size >> 20)
    return deadline_s


def has_piped_input() -> bool:
    """Return whether data waits in a pipe that is standard input."""
    import fcntl
    import termios

    try:
        descriptor = sys.stdin.fileno()
        is_pipe = stat.S_ISFIFO(os.fstat(descriptor).st_mode)
        return is_pipe and any(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)))
    except (AttributeError, OSError, ValueError):
        return False


def manifest_fields(path: Path | None) -> dict[str, object]:
    """Return the fields that a user's file sets in a manifest; none without a file.

    Raises:
        ConfigError: It is no JSON or TOML object.
        InputFileError: It cannot be read, or is larger than any manifest.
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
        raise InputFileError(f"--manifest: {path}: over {MAX_MANIFEST_BYTES} bytes")
    try:
        return parse_settings(data, path)
    except ConfigError as exc:
        raise ConfigError(f"--manifest: {exc}") from exc


def named_files(given: Iterable[str]) -> dict[str, str]:
    """Return the path of each file by its name, of ``PATH`` or ``NAME=PATH`` each.

    Raises:
        ConfigError: Two have the same name.
    """
    files: dict[str, str] = {}
    for text in given:
        name, equals, path = text.partition("=")
        # A file may have "=" in its own name.
        if not equals or Path(text).exists():
            name, path = Path(text).name, text
        if name in files:
            raise ConfigError(f"--file: {name} is named twice; use NAME=PATH")
        files[name] = str(Path(path).absolute())
    return files


def variables(given: Iterable[str]) -> dict[str, str]:
    """Return environment variables, of ``NAME=VALUE`` each.

    Raises:
        ConfigError: One has no value.
    """
    found: dict[str, str] = {}
    for text in given:
        name, equals, value = text.partition("=")
        if not equals:
            raise ConfigError(f"--env: {text}: write NAME=VALUE")
        found[name] = value
    return found


@contextmanager
def readable_by_node(path: Path | None) -> Iterator[str | None]:
    """Return a path under which the node finds the input while the block runs.

    Standard input and pipes are of this process alone, and are copied to a file.

    Raises:
        InputFileError: They cannot be read.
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


def save_kept(
    task: Mapping[str, object], *, output: Path | None, directory: Path | None
) -> None:
    """Copy a task's output from where the node keeps it to where the user wants it.

    Raises:
        OutputError: The node has not kept it, or it cannot be written.
    """
    from zerostate.execution.bundle import unpack
    from zerostate.node.outputs import save_output

    kept_in = task.get("kept_in")
    if not isinstance(kept_in, str):
        raise OutputError("the node has not kept the output; its log says why")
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
