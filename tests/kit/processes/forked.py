"""Runs our commands in processes that need not load our code first.

Loading it takes 3 s of a core. So one process does that, once in a run of the tests, and
forks those that are to run a command. Each of them is a real process, with files, signals
and an end of its own.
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

from zerostate.node.process import die_with_parent

Main = Callable[[], int | None]
"""What a process runs; it finds its arguments in ``sys.argv``."""

_FORKING: Final = multiprocessing.get_context("forkserver")
_FORKING.set_forkserver_preload(["kit.processes.preloaded"])

# Each process would load our main program first, which is pytest.
sys.modules["__main__"].__file__ = None


@cache
def start_loading() -> None:
    """Load our code now, once for this process and all its forks."""
    with pytest.MonkeyPatch.context() as patch:
        # It passes over what it does not find, which would be the kit.
        patch.setenv("PYTHONPATH", str(Path(__file__).parents[2]))
        forkserver.ensure_running()
    # Forks cannot ask whether it still runs: it is not their child.
    forkserver._forkserver.ensure_running = lambda: None


class ForkedProcess:
    """A process that runs a function of ours; what tests use of `subprocess.Popen`.

    It ends with the run of the tests. Leaving the block kills it, if need be.

    Args:
        main: What it runs.
        words: Its arguments.
        cwd: Its directory, if it is not ours.
        env: Its environment, if it is not ours.
        stderr: Where its standard error goes, if `communicate` is not to return it.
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
        told = os.dup((stderr or self._errors).fileno())
        reader, writer = _FORKING.Pipe(duplex=False)
        with reader, writer, Connection(told, readable=False) as errors:
            arguments = [str(word) for word in words]
            place = str(cwd or Path.cwd()), dict(os.environ if env is None else env)
            self._process = _FORKING.Process(
                target=_run, args=(main, arguments, place, writer, errors), daemon=True
            )
            self._process.start()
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

    def poll(self) -> int | None:
        return self._process.exitcode

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            # Who forks the processes learns of their ends before we do.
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
        """Return what it still says, and all its errors; killed if it is too late."""
        with ThreadPoolExecutor(1) as reading:
            rest = reading.submit(self.stdout.read)
            try:
                self.wait(timeout)
            except subprocess.TimeoutExpired:
                self.kill()
                raise
        self._errors.seek(0)
        return rest.result(), self._errors.read().decode()


def _run(
    main: Main,
    arguments: Sequence[str],
    place: tuple[str, Mapping[str, str]],
    output: Connection,
    errors: Connection,
) -> NoReturn:
    # The server ends when nobody holds this any more, and we end with the server.
    os.close(forkserver._forkserver._forkserver_alive_fd)
    die_with_parent(os.getppid())
    os.dup2(output.fileno(), 1)
    os.dup2(errors.fileno(), 2)
    output.close()
    errors.close()
    # As a starting interpreter makes them.
    sys.stdout = os.fdopen(1, "w", closefd=False)
    sys.stderr = os.fdopen(
        2, "w", buffering=1, errors="backslashreplace", closefd=False
    )
    directory, environment = place
    os.chdir(directory)
    os.environ.clear()
    os.environ.update(environment)
    # It was chosen by the environment of who loaded our code.
    tempfile.tempdir = None
    sys.argv = [main.__module__, *arguments]
    sys.exit(main())
