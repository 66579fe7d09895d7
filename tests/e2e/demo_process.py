"""Harness that runs ``zerostate demo`` as a process and detects leaked children."""

import os
import re
import signal
import subprocess
import sys
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, Any, NoReturn

from e2e import demo_of_stubs
from kit.processes.forked import ForkedProcess, Main
from zerostate.cli import entry_point

REPOSITORY = Path(__file__).parents[2]
TASKS = REPOSITORY / "examples" / "tasks"

LIMIT_S = 60.0
"""Timeout for one demo run, generous enough for a loaded machine."""


class Demo:
    """A running demo."""

    def __init__(
        self, process: ForkedProcess | subprocess.Popen[str], errors: IO[str]
    ) -> None:
        self.process = process
        self.progress: list[str] = []
        self._errors = errors

    def wait_for(self, text: str) -> str:
        """Read progress lines until one contains `text`, and return it."""
        for line in self._errors:
            self.progress.append(line)
            if text in line:
                return line
        raise AssertionError(f"no {text!r} in:\n{''.join(self.progress)}")

    def signal(self, number: signal.Signals) -> None:
        self.process.send_signal(number)

    def finish(self) -> tuple[int, str]:
        """Wait for the demo to exit and return its exit code and stdout."""
        # communicate() would lose the data that `wait_for` has buffered.
        with ThreadPoolExecutor(1) as pool:
            errors = pool.submit(self._errors.read)
            out = "" if self.process.stdout.closed else self.process.stdout.read()
            self.progress.append(errors.result(LIMIT_S))
        return self.process.wait(LIMIT_S), out

    def pid_of(self, service: str) -> int:
        """Return the last pid reported for `service`; the demo restarts on port conflicts."""
        for line in reversed(self.progress):
            if match := re.search(rf" {service} is ready \(pid (\d+)", line):
                return int(match.group(1))
        raise AssertionError(f"{service} was not ready:\n{''.join(self.progress)}")

    def ui(self) -> str:
        """Return the last reported URL of the web UI; see `pid_of`."""
        lines = [line for line in self.progress if " stack is ready " in line]
        return lines[-1].split()[-1].rstrip(")")

    def processes_left(self) -> list[str]:
        """Return the command lines of the processes remaining in the demo's session."""
        left = []
        for folder in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if os.getsid(int(folder.name)) == self.process.pid:
                    left.append((folder / "cmdline").read_text().replace("\0", " "))
        # Zombies have an empty command line.
        return list(filter(None, left))


@contextmanager
def demo(data_home: Path, *options: str) -> Iterator[Demo]:
    """Start ``zerostate demo`` with traces below `data_home`; kill it at the end."""
    with _forked(_demo, ["demo", *options], _environment(data_home)) as running:
        yield running


@contextmanager
def stub_demo(data_home: Path, *options: str, task: str = "") -> Iterator[Demo]:
    """Start a demo with stub peers and chain, and a real supervisor and stack.

    `task` selects the task's outcome; see ``stub_peer.py``.
    """
    environ = _environment(data_home) | {"STUB_TASK": task}
    with _forked(_demo_of_stubs, options, environ) as running:
        yield running


@contextmanager
def demo_program(data_home: Path, *options: str) -> Iterator[Demo]:
    """Like `demo`, but in a fresh interpreter instead of a fork."""
    with subprocess.Popen(
        [
            *(sys.executable, "-c"),
            *("from zerostate.cli import entry_point; entry_point()", "demo", *options),
        ],
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        cwd=REPOSITORY,
        env=_environment(data_home),
        start_new_session=True,
    ) as process:
        try:
            yield Demo(process, process.stderr)
        finally:
            process.kill()


@contextmanager
def _forked(
    main: Main, arguments: Sequence[str], environ: Mapping[str, str]
) -> Iterator[Demo]:
    reader, writer = os.pipe()
    with os.fdopen(reader) as errors, ExitStack() as cleanup:
        with os.fdopen(writer, "wb") as stderr:
            process = cleanup.enter_context(
                ForkedProcess(
                    main, *arguments, cwd=REPOSITORY, env=environ, stderr=stderr
                )
            )
        yield Demo(process, errors)


def _demo() -> NoReturn:
    os.setsid()
    entry_point()


def _demo_of_stubs() -> int:
    os.setsid()
    return demo_of_stubs.main()


def _environment(data_home: Path) -> dict[str, str]:
    return {
        **os.environ,
        "XDG_DATA_HOME": str(data_home),
        # Keep the leftovers of a killed demo inside the test's directory.
        "TMPDIR": str(data_home),
    }


def span_named(report: dict[str, Any], name: str) -> dict[str, Any]:
    """Return the only span with that name."""
    [span] = [span for span in report["spans"] if span["name"] == name]
    return span
