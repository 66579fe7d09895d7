"""Lookup and validation of the demo's module and input, before any process starts."""

import asyncio
import os
import re
import select
import stat
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from typing import Final

from zerostate._base.backoff import Backoff
from zerostate.cli.demo.scenario import TASK_DEADLINE_S
from zerostate.errors import InputFileError

# The validators are imported lazily: the bundled files need no validation.
# ruff: noqa: PLC0415


SAMPLE_TEXT: Final = """\
A person submits a task to a network of strangers' machines. Peers find each other,
form a guild, and one of them runs the task, signs a receipt and is paid.

Afterwards that person opens one page and sees the whole story as one trace: who was
asked, over which path, what ran, how long, how much it used, what was signed, what was
paid, and what went wrong where.
"""
"""Fallback input, which gives every example module something to count or hash."""

MAX_COPY_BYTES: Final = (15 << 20) + 1
"""One byte above the task size limit, so that the requester rejects an oversized copy."""

IDLE_TIMEOUT_S: Final = 10.0
"""Idle timeout when reading from a terminal or a pipe."""

MAX_LINKS: Final = 40
"""Maximum number of symlinks to follow, as in the kernel."""

_READ_BYTES: Final = 64 << 10
_INITIAL_BACKOFF_S: Final = 0.001
_MAX_BACKOFF_S: Final = 0.05

_FD_PATH: Final = re.compile(r"/(?:dev|proc/self|proc/thread-self)/fd/(\d{1,6})\Z")


async def prepare_task(
    run_dir: Path, *, module: Path | None, task_input: Path | None, members: int
) -> Mapping[str, object]:
    """Return the parameters of the requester's ``submit`` call.

    Args:
        run_dir: Directory for bundled files and for copies of streams.
        module: User-supplied module, or None for the SHA-256 example.
        task_input: User-supplied input, or None for `default_input`.
        members: Number of peers that the guild waits for.

    Raises:
        InputFileError: A user-supplied file is unreadable or too large.
        ModuleError: The user-supplied module is invalid.
    """
    module_path, input_path = (
        await shareable_path(
            module or default_module(run_dir), run_dir / "module.wasm"
        ),
        await shareable_path(task_input or default_input(run_dir), run_dir / "input"),
    )
    if module or task_input:
        is_user_module = module is not None
        await asyncio.to_thread(_check, module_path, input_path, is_user_module)
    return {
        "module_path": str(module_path),
        "input_path": str(input_path),
        "manifest": None,
        "members": members,
        "output_path": None,
        "deadline_s": TASK_DEADLINE_S,
    }


def default_input(run_dir: Path, *, cwd: Path | None = None) -> Path:
    """Return the project's README, or a sample file written to `run_dir`.

    The README is looked up in the checkout that this package runs from, then in the
    working directory.
    """
    source_tree = Path(__file__).parents[4]
    for folder in (source_tree, cwd or Path.cwd()):
        readme = folder / "README.md"
        if (folder / "src" / "zerostate" / "cli").is_dir() and readme.is_file():
            return readme
    sample = run_dir / "sample.txt"
    sample.write_text(SAMPLE_TEXT, encoding="utf-8")
    return sample


def default_module(run_dir: Path) -> Path:
    module = run_dir / "sha256.wasm"
    # Importing the execution package would load the whole WebAssembly runtime.
    shipped = (
        resources.files("zerostate") / "execution" / "tasks" / "sha256_phases.wasm"
    )
    module.write_bytes(shipped.read_bytes())
    return module


async def shareable_path(
    path: Path, copy_to: Path, *, idle_timeout_s: float = IDLE_TIMEOUT_S
) -> Path:
    """Return a path from which another process can read the contents of `path`.

    Pipes, character devices and paths to this process's descriptors are copied to
    `copy_to`. Any other path, even a missing one or a directory, is returned in
    absolute form for the requester to validate.

    Raises:
        InputFileError: A stream was idle for `idle_timeout_s`, or `path` refers to a
            closed descriptor.
    """
    path, source = _locate(path)
    if source is None:
        return path
    try:
        data = await _read(source, idle_timeout_s)
    except TimeoutError:
        problem = f"{path}: no data received for {idle_timeout_s:g} s"
        raise InputFileError(problem) from None
    except OSError as exc:
        raise InputFileError(f"{path}: {exc.strerror}") from exc
    finally:
        os.close(source)
    _write(copy_to, data)
    return copy_to


def _check(module_path: Path, input_path: Path, is_user_module: bool) -> None:
    from zerostate.execution.module_check import check_module
    from zerostate.node.submission import TaskSubmission, load_files

    # Load the files the way the requester does.
    submission = TaskSubmission(
        module_path, input_path, manifest={}, members=1, deadline_s=TASK_DEADLINE_S
    )
    files = load_files(submission)
    if is_user_module:
        check_module(files.module)


def _locate(path: Path) -> tuple[Path, int | None]:
    absolute = path.absolute()
    return absolute, _open_to_copy(absolute)


def _open_to_copy(path: Path) -> int | None:
    """Open `path` for copying; return None if a child process can open the path directly."""
    own = _own_descriptor(path)
    try:
        if own is not None:
            # A socket cannot be reopened by path.
            return os.dup(own)
        mode = path.stat().st_mode
        if not stat.S_ISFIFO(mode) and not stat.S_ISCHR(mode):
            return None
        # Without O_NONBLOCK, opening a FIFO blocks until it has a writer.
        return os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except OSError as exc:
        if own is None:
            return None
        raise InputFileError(f"{path}: {exc.strerror}") from exc


def _write(path: Path, data: bytes) -> None:
    try:
        path.write_bytes(data)
    except OSError as exc:
        raise InputFileError(f"{path}: cannot write a temporary copy: {exc}") from exc


def _own_descriptor(path: Path) -> int | None:
    """Return the descriptor of this process that `path` refers to, if any.

    `Path.resolve` is unsuitable because it follows the descriptor to its target.
    """
    for _ in range(MAX_LINKS):
        if match := _FD_PATH.match(
            str(path).replace(f"/proc/{os.getpid()}/", "/proc/self/")
        ):
            return int(match.group(1))
        try:
            path = path.parent / path.readlink()
        except OSError:
            return None
    return None


async def _read(source: int, idle_timeout_s: float) -> bytes:
    """Read until EOF or `MAX_COPY_BYTES`; raise TimeoutError if the source stays idle.

    This polls because event loop readers reject regular files and some devices, and a
    blocked thread cannot be cancelled.
    """
    loop = asyncio.get_running_loop()
    poll = select.poll()
    poll.register(source, select.POLLIN)
    data = bytearray()
    last_read_s, backoff = loop.time(), Backoff(_INITIAL_BACKOFF_S, _MAX_BACKOFF_S)
    while len(data) < MAX_COPY_BYTES:
        if poll.poll(0):
            chunk = os.read(source, min(_READ_BYTES, MAX_COPY_BYTES - len(data)))
            if not chunk:
                break
            data += chunk
            last_read_s = loop.time()
            backoff.reset()
            await asyncio.sleep(0)
        elif loop.time() - last_read_s > idle_timeout_s:
            raise TimeoutError
        else:
            await asyncio.sleep(backoff.next_s())
    return bytes(data)
