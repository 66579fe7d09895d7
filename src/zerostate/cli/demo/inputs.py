"""The module and the input of the demo's task, found and checked before any process starts."""

import asyncio
import os
import re
import select
import stat
from collections.abc import Mapping
from importlib import resources
from pathlib import Path
from typing import Final

from zerostate.cli.demo.scenario import TASK_DEADLINE_S
from zerostate.errors import InputFileError

# Nothing heavy is imported above: the demo's own files need no check.
# ruff: noqa: PLC0415


SAMPLE_TEXT: Final = """\
A person submits a task to a network of strangers' machines. Peers find each other,
form a guild, and one of them runs the task, signs a receipt and is paid.

Afterwards that person opens one page and sees the whole story as one trace: who was
asked, over which path, what ran, how long, how much it used, what was signed, what was
paid, and what went wrong where.
"""
"""Plain text, so that each example task has something to count or to hash."""

MAX_COPY_BYTES: Final = (15 << 20) + 1
"""Most that is copied, in bytes: one more than a task may have, so that the requester
sees that it is too large, and says so as of any other file."""

MAX_SILENCE_S: Final = 10.0
"""Longest wait for the next byte, in seconds: somebody who types, or a slow command."""

MAX_LINKS: Final = 40
"""Symbolic links followed in the search for an own descriptor; the kernel's limit."""

_READ_BYTES: Final = 64 << 10
_FIRST_PAUSE_S: Final = 0.001
_MAX_PAUSE_S: Final = 0.05

_OWN: Final = re.compile(r"/(?:dev|proc/self|proc/thread-self)/fd/(\d{1,6})\Z")


async def prepare_task(
    run_dir: Path, *, module: Path | None, task_input: Path | None, members: int
) -> Mapping[str, object]:
    """Return what the requester is to submit.

    Args:
        run_dir: Where files go that only this process can read, or that we ship.
        module: The user's own; None takes SHA-256 of the input.
        task_input: The user's own; None takes our README or a text that we ship.
        members: How many peers the guild waits for.

    Raises:
        InputFileError: A file of the user's cannot be used.
        ModuleError: Their module is none that an executor could run.
    """
    module_path, input_path = (
        await sendable_path(module or default_module(run_dir), run_dir / "module.wasm"),
        await sendable_path(task_input or default_input(run_dir), run_dir / "input"),
    )
    if module or task_input:
        has_own_module = module is not None
        await asyncio.to_thread(_check, module_path, input_path, has_own_module)
    return {
        "module_path": str(module_path),
        "input_path": str(input_path),
        "manifest": None,
        "members": members,
        "output_path": None,
        "deadline_s": TASK_DEADLINE_S,
    }


def default_input(run_dir: Path, *, cwd: Path | None = None) -> Path:
    """Return the demo's input: our README, or a text written into `run_dir`.

    The README is found from a checkout: the one that this package runs from, or the
    one that the user stands in.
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
    """Return the demo's module, SHA-256 of the input, written into `run_dir`."""
    module = run_dir / "sha256.wasm"
    # Not by an import of the execution layer: it would load all that runs tasks.
    shipped = resources.files("zerostate") / "execution" / "tasks" / module.name
    module.write_bytes(shipped.read_bytes())
    return module


async def sendable_path(
    path: Path, copy_to: Path, *, max_silence_s: float = MAX_SILENCE_S
) -> Path:
    """Return a path by which another process reads what `path` is here.

    A pipe, a terminal or another character device, and whatever stands behind one of
    our own descriptors, is copied to `copy_to`. All else (also what is missing or a
    directory) is given back, absolute: the requester reports what is wrong with it.

    Raises:
        InputFileError: `path` is to be copied, and nothing came for `max_silence_s`, or
            it names a descriptor that is not open.
    """
    path, source = _locate(path)
    if source is None:
        return path
    try:
        data = await _read(source, max_silence_s)
    except TimeoutError:
        problem = f"{path}: nothing came for {max_silence_s:g} s"
        raise InputFileError(problem) from None
    except OSError as exc:
        raise InputFileError(f"{path}: {exc.strerror}") from exc
    finally:
        os.close(source)
    _write(copy_to, data)
    return copy_to


def _check(module_path: Path, input_path: Path, has_own_module: bool) -> None:
    from zerostate.execution.module_check import check_module
    from zerostate.node.submission import TaskSubmission, load_files

    # As the requester reads them.
    submission = TaskSubmission(
        module_path, input_path, manifest={}, members=1, deadline_s=TASK_DEADLINE_S
    )
    files = load_files(submission)
    if has_own_module:
        check_module(files.module)


def _locate(path: Path) -> tuple[Path, int | None]:
    absolute = path.absolute()
    return absolute, _open_to_copy(absolute)


def _open_to_copy(path: Path) -> int | None:
    """Return a new descriptor to read `path` from; None if another process can do so."""
    own = _own_descriptor(path)
    try:
        if own is not None:
            # Not by its path, by which a socket cannot be opened.
            return os.dup(own)
        mode = path.stat().st_mode
        if not stat.S_ISFIFO(mode) and not stat.S_ISCHR(mode):
            return None
        # Without O_NONBLOCK, opening a pipe waits for its writer, perhaps forever.
        return os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    except OSError as exc:
        if own is None:
            return None
        raise InputFileError(f"{path}: {exc.strerror}") from exc


def _write(path: Path, data: bytes) -> None:
    try:
        path.write_bytes(data)
    except OSError as exc:
        raise InputFileError(f"{path}: no copy can be made here ({exc})") from exc


def _own_descriptor(path: Path) -> int | None:
    """Return the descriptor of ours that `path` stands for, None if for none.

    Not by resolving it: that would continue to what is behind the descriptor.
    """
    for _ in range(MAX_LINKS):
        if found := _OWN.match(
            str(path).replace(f"/proc/{os.getpid()}/", "/proc/self/")
        ):
            return int(found.group(1))
        try:
            path = path.parent / path.readlink()
        except OSError:
            return None
    return None


async def _read(source: int, max_silence_s: float) -> bytes:
    """Read to the end, or `MAX_COPY_BYTES`; TimeoutError after too long a silence.

    Not by the event loop's readers, which refuse regular files and some devices, nor in
    a thread, which could not be cancelled.
    """
    loop = asyncio.get_running_loop()
    poll = select.poll()
    poll.register(source, select.POLLIN)
    data = bytearray()
    heard_s, pause_s = loop.time(), _FIRST_PAUSE_S
    while len(data) < MAX_COPY_BYTES:
        if poll.poll(0):
            chunk = os.read(source, min(_READ_BYTES, MAX_COPY_BYTES - len(data)))
            if not chunk:
                break
            data += chunk
            heard_s, pause_s = loop.time(), _FIRST_PAUSE_S
            await asyncio.sleep(0)
        elif loop.time() - heard_s > max_silence_s:
            raise TimeoutError
        else:
            await asyncio.sleep(pause_s)
            pause_s = min(2 * pause_s, _MAX_PAUSE_S)
    return bytes(data)
