"""Task submissions: loading the module, input and files, and building the manifest."""

import json
import os
import re
import stat
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, Self

import trio

from zerostate.errors import InputFileError, ManifestError
from zerostate.execution.bundle import pack
from zerostate.execution.contents import (
    HashedBytes,
    find_module,
    intern_module,
    sha256_of,
)
from zerostate.execution.frames import MAX_MODULE_BYTES
from zerostate.execution.manifest import Manifest, load_manifest
from zerostate.node.outputs import check_empty

MAX_TASK_BYTES: Final = 64 << 20
"""Maximum combined size of a task's module, input and files."""

MAX_NAME_CHARS: Final = 64
"""Maximum length of a manifest name derived from a file name."""

DEFAULT_QUEUE_TIMEOUT_S: Final = 1800.0

_INVALID_NAME_CHARS: Final = re.compile(r"[^a-z0-9._-]+")

DEFAULT_PRICE: Final = {"base": 1_000, "per_gigafuel": 1_000_000, "max_total": 10**8}
"""Default price terms of a submission, in minor units."""


SpotCheckBy = Literal["local", "executor"]


@dataclass(frozen=True, slots=True)
class JobPart:
    """A task's position in a job."""

    job_id: str
    label: str = ""
    """Name of the task's input, which is the same in every attempt."""
    attempt: int = 1
    is_budget_limited: bool = False
    """Whether the client lowered the fuel limit to stay within the job's budget."""


@dataclass(frozen=True, slots=True)
class TaskSubmission:
    module_path: Path
    input_path: Path | None
    """Input file; None means empty input."""
    manifest: Mapping[str, object]
    """Manifest overrides. The name and module hash are filled in automatically."""
    members: int
    """Number of peers that must join the task's guild."""
    deadline_s: float
    """Timeout for the result, counted from when an executor accepts the task."""
    output_path: Path | None = None
    """Destination of standard output."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """Input files, keyed by the names under which the module sees them."""
    output_dir: Path | None = None
    """Empty or missing directory for the files that the module writes."""
    queue_s: float = DEFAULT_QUEUE_TIMEOUT_S
    """Timeout for finding a free executor."""
    job: JobPart | None = None
    """If set, the task runs in the guild that jobs share, and `members` is ignored."""
    trace_headers: Mapping[str, str] = field(default_factory=dict)
    """W3C context of the task's parent span; without one, the task starts a trace."""
    waits_for_absent: bool = False
    """Whether to wait `queue_s` for an absent executor even if the node has never used one."""
    spot_check_ratio: float | None = None
    """Probability that the result is re-executed before payment.

    None leaves it to the node's `CheckPolicy`, and 0 also turns that off.
    """
    spot_check_by: SpotCheckBy | None = None
    """Where it is re-executed; None selects the node's setting."""
    failed_on: frozenset[str] = frozenset()
    """Executors that have failed this input. A job's task waits for another, if any."""


@dataclass(frozen=True, slots=True)
class TaskFiles:
    module: bytes
    input: bytes
    manifest: Manifest

    @property
    def size_bytes(self) -> int:
        return len(self.module) + len(self.input)

    @property
    def input_sha256(self) -> bytes:
        return sha256_of(self.input)

    async def load(self) -> Self:
        return self


@dataclass(frozen=True, slots=True)
class StoredFiles:
    """The files of a queued task, which stay on disk until it is offered to an executor."""

    manifest: Manifest
    load: Callable[[], Awaitable[TaskFiles]]


async def read_files(submission: TaskSubmission) -> TaskFiles:
    return await trio.to_thread.run_sync(load_files, submission)


def load_files(submission: TaskSubmission) -> TaskFiles:
    """Read and validate the files of `submission`, and build its manifest.

    Raises:
        InputFileError: A file is missing, unreadable or too large.
        BundleError: A file name is invalid.
        OutputError: The output directory is not empty.
        ManifestError: The manifest is invalid. Lists all problems.
    """
    # A job pins its module by hash, so its tasks need not read the file again.
    pinned = submission.manifest.get("module_sha256") if submission.job else None
    module = find_module(pinned) or intern_module(
        _read(
            "module",
            submission.module_path,
            max_bytes=MAX_MODULE_BYTES,
            advice="; strip debug information, or pass data as files (--file)",
        )
    )
    path = submission.input_path
    task_input = b"" if path is None else _read("input", path)
    has_files = submission.files or submission.output_dir is not None
    overrides = (
        {**submission.manifest, "files": True} if has_files else submission.manifest
    )
    manifest = manifest_of(overrides, module, path=submission.module_path)
    remaining_bytes = MAX_TASK_BYTES - len(module) - len(task_input)
    files: dict[str, bytes] = {}
    for name, path in submission.files.items():
        files[name] = _read("file", path)
        remaining_bytes -= len(files[name])
        if remaining_bytes < 0:
            break
    if remaining_bytes < 0:
        sizes = Counter({"the module": len(module), "the input": len(task_input)})
        for name, data in files.items():
            sizes["/".join(name.split("/")[:2])] += len(data)
        [(largest, size_bytes)] = sizes.most_common(1)
        raise InputFileError(
            f"module, input and files exceed {MAX_TASK_BYTES >> 20} MiB in total;"
            f" {largest} takes at least {size_bytes >> 20} MiB"
        ).with_hint("omit files that the task does not need, or split the work")
    if manifest.files:
        task_input = pack(task_input, files)
    if submission.output_dir is not None:
        check_empty(submission.output_dir)
    if manifest.limits.output_bytes > MAX_TASK_BYTES:
        raise ManifestError(
            f"limits.output_bytes: must be <= {MAX_TASK_BYTES} (the transfer limit),"
            f" got {manifest.limits.output_bytes}"
        )
    return TaskFiles(module, HashedBytes(task_input), manifest)


def _read(
    kind: str, path: Path, *, max_bytes: int = MAX_TASK_BYTES, advice: str = ""
) -> bytes:
    try:
        # Without O_NONBLOCK, opening a FIFO waits for its writer, perhaps forever.
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(descriptor, "rb") as file:
            status = os.fstat(descriptor)
            if not stat.S_ISREG(status.st_mode):
                raise InputFileError(f"{kind} {path}: not a regular file")
            # read() allocates the requested size. Files in /proc report a size of 0.
            data = file.read(min(status.st_size, max_bytes) + 1)
            if status.st_size < len(data) <= max_bytes:
                data += file.read(max_bytes + 1 - len(data))
    except OSError as exc:
        reason = exc.strerror or type(exc).__name__
        raise InputFileError(f"{kind} {path}: {reason}") from exc
    if len(data) > max_bytes:
        raise InputFileError(
            f"{kind} {path}: larger than the limit of {max_bytes:,} bytes{advice}"
        )
    return data


def manifest_of(
    overrides: Mapping[str, object], module: bytes, *, path: Path
) -> Manifest:
    """Build the manifest for `module`, applying `overrides` to the defaults.

    The default name is derived from `path`.

    Raises:
        ManifestError: `overrides` is invalid. Lists all problems.
    """
    fields: dict[str, object] = {
        "name": _name_of(path),
        "version": "1",
        "price": DEFAULT_PRICE,
        "module_sha256": sha256_of(module).hex(),
    }
    if overrides.get("args") or overrides.get("env"):
        fields["seed_version"] = 2
    fields.update(overrides)
    match overrides:
        case {"price": dict(price)}:
            fields["price"] = {**DEFAULT_PRICE, **price}
    match fields:
        case {"capabilities": list(capabilities)}:
            fields["capabilities"] = [
                name.strip() if isinstance(name, str) else name for name in capabilities
            ]
    try:
        data = json.dumps(fields).encode()
    except (TypeError, ValueError) as exc:
        raise ManifestError(f"manifest: not JSON ({exc})") from exc
    return load_manifest(data)


def _name_of(module_path: Path) -> str:
    name = _INVALID_NAME_CHARS.sub("-", module_path.stem.lower()).strip("-_.")
    return name[:MAX_NAME_CHARS] or "module"
