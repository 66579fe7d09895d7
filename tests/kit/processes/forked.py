"""Subprocesses forked from a server that has preloaded ZeroState.

Importing ZeroState takes 3 s of CPU, so a fork server does it once per test session. Each
child is a real process, with its own file descriptors, signals and exit code.
"""

import multiprocessing
import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache
from multiprocessing import forkserver
from multiprocessing.connection import Connection
from pathlib import Path
from typing import IO, Final, NoReturn, Self

import pytest

from kit import costs
from zerostate.node.process import die_with_parent

Main = Callable[[], int | None]
"""Entry point of a process; it reads its arguments from ``sys.argv``."""

_CONTEXT: Final = multiprocessing.get_context("forkserver")
_CONTEXT.set_forkserver_preload(["kit.processes.preloaded"])

# Otherwise each child would import the main module, which is pytest.
sys.modules["__main__"].__file__ = None


@cache
def start_loading() -> None:
    """Start the fork server, which this process and its forks share."""
    with pytest.MonkeyPatch.context() as patch:
        # The server silently skips preload modules that it cannot import.
        patch.setenv("PYTHONPATH", str(Path(__file__).parents[2]), prepend=os.pathsep)
        forkserver.ensure_running()
    # Forks cannot poll the server, because it is not their child.
    forkserver._forkserver.ensure_running = lambda: None


class ForkedProcess:
    """A forked process that runs `main`, with the subset of `subprocess.Popen` that tests use.

    It is killed on leaving the block, and at the end of the test session at the latest.
    `cwd` and `env` default to the caller's. `communicate` returns standard error unless
    `stderr` redirects it.
    """

    def __init__(
        self,
        main: Main,
        *words: str | Path,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
        stderr: IO[bytes] | None = None,
    ) -> None:
        start_loading()
        self._errors = tempfile.TemporaryFile()  # noqa: SIM115  # closed by __exit__
        stderr_fd = os.dup((stderr or self._errors).fileno())
        reader, writer = _CONTEXT.Pipe(duplex=False)
        with reader, writer, Connection(stderr_fd, readable=False) as errors:
            arguments = [str(word) for word in words]
            context = str(cwd or Path.cwd()), dict(os.environ if env is None else env)
            self._process = _CONTEXT.Process(
                target=_run,
                args=(main, arguments, context, writer, errors),
                daemon=True,
            )
            self._process.start()
            costs.watch(self.pid)
            self.stdout = os.fdopen(os.dup(reader.fileno()))

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.kill()
        self.wait()
        self.stdout.close()
        self._errors.close()

    @property
    def pid(self) -> int:
        assert self._process.pid is not None
        return self._process.pid

    @property
    def returncode(self) -> int | None:
        return self._process.exitcode

    def stderr_tail(self, max_bytes: int = 16_000) -> str:
        """Return the end of standard error, without moving the offset that the process shares."""
        descriptor = self._errors.fileno()
        offset = max(0, os.fstat(descriptor).st_size - max_bytes)
        return os.pread(descriptor, max_bytes, offset).decode(errors="replace")

    def poll(self) -> int | None:
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            costs.sample_watched()
            # The fork server may have reaped the process already.
            with suppress(ProcessLookupError):
                os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def wait(self, timeout: float | None = None) -> int:
        self._process.join(timeout)
        if self._process.exitcode is None:
            raise subprocess.TimeoutExpired(self._process.name, timeout or 0)
        return self._process.exitcode

    def communicate(self, timeout: float | None = None) -> tuple[str, str]:
        """Return the remaining stdout and all of stderr; kill the process on timeout."""
        with ThreadPoolExecutor(1) as executor:
            remaining = executor.submit(self.stdout.read)
            try:
                self.wait(timeout)
            except subprocess.TimeoutExpired:
                self.kill()
                raise
        self._errors.seek(0)
        return remaining.result(), self._errors.read().decode()


def _run(
    main: Main,
    arguments: Sequence[str],
    context: tuple[str, Mapping[str, str]],
    output: Connection,
    errors: Connection,
) -> NoReturn:
    # The server exits when the last copy of this descriptor closes; exit with it.
    os.close(forkserver._forkserver._forkserver_alive_fd)
    die_with_parent(os.getppid())
    os.dup2(output.fileno(), 1)
    os.dup2(errors.fileno(), 2)
    output.close()
    errors.close()
    # Recreate the streams as interpreter start-up does.
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(
        2, "w", buffering=1, errors="backslashreplace", closefd=False
    )
    directory, environment = context
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    # The cached value came from the fork server's environment.
    tempfile.tempdir = None
    sys.argv = [main.__module__, *arguments]
    sys.exit(main())
