"""What a requester submits: files, and the manifest that names them."""

import hashlib
import json
import os
import re
import stat
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import trio

from zerostate.errors import InputFileError, ManifestError
from zerostate.execution.bundle import pack
from zerostate.execution.frames import MAX_MODULE_BYTES
from zerostate.execution.manifest import Manifest, load_manifest
from zerostate.node.outputs import check_empty

MAX_TASK_BYTES: Final = 64 << 20
"""Largest module and input together, files included, in bytes (64 MiB)."""

MAX_NAME_CHARS: Final = 64
"""Longest name that is made of a file's, in characters."""

LONGEST_IN_QUEUE_S: Final = 1800.0
"""How long a task waits for an executor that is free by default, in seconds."""

_NOT_IN_A_NAME: Final = re.compile(r"[^a-z0-9._-]+")

DEFAULT_PRICE: Final = {"base": 1_000, "per_gigafuel": 1_000_000, "max_total": 10**8}
"""Terms that a submission offers unless it names its own, in the smallest unit."""


@dataclass(frozen=True, slots=True)
class TaskSubmission:
    """One task as its requester names it."""

    module_path: Path
    input_path: Path | None
    """None: the input is empty."""
    manifest: Mapping[str, object]
    """Fields of the manifest to set; name and module hash are filled in."""
    members: int
    """How many peers must join the guild."""
    deadline_s: float
    """Longest wait for the result once the executor has accepted, in seconds."""
    output_path: Path | None = None
    """Where the output goes."""
    files: Mapping[str, Path] = field(default_factory=dict)
    """Files that the module finds, by the names that it knows them by."""
    output_dir: Path | None = None
    """Where the files go that the module writes: a directory that is empty, or not there."""
    queue_s: float = LONGEST_IN_QUEUE_S
    """Longest wait for an executor that is free, in seconds."""


@dataclass(frozen=True, slots=True)
class TaskFiles:
    """A submission's bytes."""

    module: bytes
    input: bytes
    manifest: Manifest

    @property
    def size_bytes(self) -> int:
        """Of module and input together."""
        return len(self.module) + len(self.input)

    @property
    def input_sha256(self) -> bytes:
        """SHA-256 of the input, 32 bytes."""
        return hashlib.sha256(self.input).digest()


async def read_files(submission: TaskSubmission) -> TaskFiles:
    """Read what `submission` names, as `load_files` does, in a thread."""
    return await trio.to_thread.run_sync(load_files, submission)


def load_files(submission: TaskSubmission) -> TaskFiles:
    """Read what `submission` names.

    Raises:
        InputFileError: A file is missing, unreadable or too large.
        BundleError: A file cannot have its name.
        OutputError: The directory for the output is in use.
        ManifestError: With every problem of the manifest.
    """
    module = _read(
        "module",
        submission.module_path,
        max_bytes=MAX_MODULE_BYTES,
        advice="; leave out debugging information, or pass data as files (--file)",
    )
    path = submission.input_path
    task_input = b"" if path is None else _read("input", path)
    has_files = submission.files or submission.output_dir is not None
    chosen = (
        {**submission.manifest, "files": True} if has_files else submission.manifest
    )
    manifest = manifest_of(chosen, module, path=submission.module_path)
    left_bytes = MAX_TASK_BYTES - len(module) - len(task_input)
    files: dict[str, bytes] = {}
    for name, path in submission.files.items():
        files[name] = _read("file", path)
        left_bytes -= len(files[name])
        if left_bytes < 0:
            break
    if left_bytes < 0:
        raise InputFileError(
            f"module, input and files have more than {MAX_TASK_BYTES >> 20} MiB together"
        ).with_hint("that is the limit for one task; split the work into several")
    if manifest.files:
        task_input = pack(task_input, files)
    if submission.output_dir is not None:
        check_empty(submission.output_dir)
    if manifest.limits.output_bytes > MAX_TASK_BYTES:
        raise ManifestError(
            f"limits.output_bytes: {manifest.limits.output_bytes}; peers send each other"
            f" at most {MAX_TASK_BYTES}"
        )
    return TaskFiles(module, task_input, manifest)


def _read(
    what: str, path: Path, *, max_bytes: int = MAX_TASK_BYTES, advice: str = ""
) -> bytes:
    try:
        # Without O_NONBLOCK, opening a FIFO waits for its writer, perhaps forever.
        descriptor = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(descriptor, "rb") as file:
            if not stat.S_ISREG(os.fstat(descriptor).st_mode):
                raise InputFileError(f"{what} {path}: not a regular file")
            data = file.read(max_bytes + 1)
    except OSError as exc:
        reason = exc.strerror or type(exc).__name__
        raise InputFileError(f"{what} {path}: {reason}") from exc
    if len(data) > max_bytes:
        raise InputFileError(
            f"{what} {path}: larger than {max_bytes:,} bytes, which is the limit{advice}"
        )
    return data


def manifest_of(chosen: Mapping[str, object], module: bytes, *, path: Path) -> Manifest:
    """Return the manifest for a module, with the fields that its requester has chosen.

    Args:
        chosen: Fields to set; all others get what a submission has by default.
        module: The module's bytes.
        path: Where they are from, for the name.

    Raises:
        ManifestError: With every problem of `chosen`.
    """
    fields: dict[str, object] = {
        "name": _name_of(path),
        "version": "1",
        "price": DEFAULT_PRICE,
        "module_sha256": hashlib.sha256(module).hexdigest(),
    }
    fields.update(chosen)
    match chosen:
        case {"price": dict(price)}:
            fields["price"] = {**DEFAULT_PRICE, **price}
    match fields:
        case {"capabilities": list(capabilities)}:
            fields["capabilities"] = [
                each.strip() if isinstance(each, str) else each for each in capabilities
            ]
    try:
        data = json.dumps(fields).encode()
    except (TypeError, ValueError) as exc:
        raise ManifestError(f"manifest: not JSON ({exc})") from exc
    return load_manifest(data)


def _name_of(module_path: Path) -> str:
    """Return a manifest's name for a module file, whatever the file is called."""
    name = _NOT_IN_A_NAME.sub("-", module_path.stem.lower()).strip("-_.")
    return name[:MAX_NAME_CHARS] or "module"
