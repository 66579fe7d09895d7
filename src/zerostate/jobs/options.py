"""The options of a task, and their conversion to manifest fields."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from zerostate.errors import ConfigError, InputFileError

# Heavy modules are imported lazily to keep --help fast.
# ruff: noqa: PLC0415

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
    files: Mapping[str, Path] = field(default_factory=dict)
    """Absolute paths of input files, by the names under which the module sees them."""
    env: Mapping[str, str] = field(default_factory=dict)
    """Environment variables, merged with those in the manifest."""
    manifest: Path | None
    """JSON or TOML file with manifest fields."""
    requirements: Path | None = None
    """A script's requirements file, in addition to its inline metadata."""
    limits: Mapping[str, float | None] = field(default_factory=dict)
    """Limits that override those in the manifest, unless they are None."""
    members: int = 1
    deadline_s: float | None = None
    """Task deadline; None selects `default_deadline_s`."""
    queue_s: float | None = None
    """Maximum wait for an executor; None selects the node's default."""
    spot_check_ratio: float | None = None
    spot_check_by: str | None = None
    defaults: Mapping[str, object] = field(default_factory=dict)
    """Manifest fields that the manifest file overrides; tables are merged key by key."""

    def file_params(self) -> dict[str, str]:
        """Return `files` as the control API expects them."""
        return {name: str(path) for name, path in self.files.items()}

    def optional_params(self) -> dict[str, object]:
        """Return the control API parameters that the node otherwise defaults."""
        params = {
            "queue_s": self.queue_s,
            "spot_check_ratio": self.spot_check_ratio,
            "spot_check_by": self.spot_check_by,
        }
        return {name: value for name, value in params.items() if value is not None}


def build_manifest_fields(
    options: TaskOptions, *, wants_files: bool = False
) -> dict[str, object]:
    """Merge the manifest file and the other options into manifest fields.

    `wants_files` is whether the caller expects the module to write files.

    Raises:
        ConfigError: The manifest file is invalid.
        InputFileError: The manifest file is unreadable.
    """
    fields = manifest_fields(options.manifest)
    for name, default in options.defaults.items():
        value = fields.setdefault(name, default)
        if isinstance(default, dict) and isinstance(value, dict):
            fields[name] = {**default, **value}
    overrides = {k: value for k, value in options.limits.items() if value is not None}
    if overrides and isinstance(limits := fields.get("limits", {}), dict):
        fields["limits"] = {**limits, **overrides}
    if options.args:
        fields["args"] = list(options.args)
    if options.env:
        env = fields.get("env")
        base = env if isinstance(env, dict) else {}
        fields["env"] = {**base, **options.env}
    if options.files or wants_files:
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


def manifest_fields(path: Path | None) -> dict[str, object]:
    """Read manifest fields from `path`, if set.

    Raises:
        ConfigError: The file is not a JSON or TOML object.
        InputFileError: The file is unreadable or too large.
    """
    if path is None:
        return {}
    from zerostate._base.settings_file import parse_settings, read_bytes

    try:
        data = read_bytes(path, MAX_MANIFEST_BYTES)
    except ConfigError as exc:
        raise InputFileError(f"--manifest: {exc}") from exc
    try:
        return parse_settings(data, path)
    except ConfigError as exc:
        raise ConfigError(f"--manifest: {exc}") from exc
