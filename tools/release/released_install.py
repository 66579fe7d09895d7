"""Installation of a released commit, driven through its command line."""

import json
import os
import re
import signal
import subprocess
import sys
import sysconfig
import time
import venv
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, Final
from urllib.error import HTTPError
from urllib.request import Request, urlopen

ROOT: Final = Path(__file__).resolve().parents[2]

TIMEOUT_S: Final = 90.0
"""Timeout for a command, a request or a shutdown."""

_CLI: Final = "from zerostate.cli import entry_point; raise SystemExit(entry_point())"


class Installation:
    """The sources of `commit` and a virtual environment for them, under `prefix`.

    Dependencies are borrowed from the running interpreter, except wasmtime, whose C API
    changes between releases. PYTHONPATH would not be enough: task workers run in isolated mode (`-I`)
    and would import the current sources. Commands run in `cwd`. An installation that
    already exists under `prefix` is reused.
    """

    def __init__(self, commit: str, prefix: Path, cwd: Path) -> None:
        self.cwd = cwd
        self.source = prefix / "source"
        self.python = prefix / "venv" / "bin" / "python"
        self.cli = (self.python, "-c", _CLI)
        self.environ = {
            "OTEL_RESOURCE_ATTRIBUTES": "host.name=released",
            "PATH": os.environ["PATH"],
            "LC_ALL": "C.UTF-8",
        }
        if not self.python.exists():
            self._install(commit, prefix)

    def _install(self, commit: str, prefix: Path) -> None:
        self.source.mkdir(parents=True)
        archive = subprocess.check_output(["git", "archive", commit], cwd=ROOT)
        subprocess.run(["tar", "-x"], cwd=self.source, check=True, input=archive)

        venv.create(prefix / "venv", symlinks=True)
        # The link keeps the real path out of the stack traces in recorded spans.
        dependencies = prefix / "dependencies"
        dependencies.symlink_to(sysconfig.get_path("purelib"))
        (site_packages,) = prefix.glob("venv/lib/*/site-packages")
        paths = f"{self.source / 'src'}\n{dependencies}\n"
        (site_packages / "released.pth").write_text(paths)
        project = (self.source / "pyproject.toml").read_text()
        (engine,) = re.findall(r"wasmtime==[\d.]+", project)
        install = sys.executable, "-m", "pip", "install", "--quiet", "--no-deps"
        subprocess.run([*install, "--target", site_packages, engine], check=True)

    def run(self, *command: str | Path) -> str:
        """Run a command to completion and return its standard output."""
        return subprocess.check_output(
            command, cwd=self.cwd, env=self.environ, text=True, timeout=TIMEOUT_S
        )

    def zerostate(self, *arguments: str | Path) -> dict[str, Any]:
        """Run a CLI command with `--json` and return its parsed output."""
        output: dict[str, Any] = json.loads(self.run(*self.cli, *arguments, "--json"))
        return output

    @contextmanager
    def serve(
        self, *command: str | Path, stop: signal.Signals = signal.SIGTERM
    ) -> Iterator[dict[str, Any]]:
        """Start a server, yield its JSON readiness line, and send it the signal `stop`."""
        with subprocess.Popen(
            command, cwd=self.cwd, env=self.environ, stdout=subprocess.PIPE, text=True
        ) as process:
            assert process.stdout is not None  # noqa: S101  # for the type checker
            try:
                yield json.loads(process.stdout.readline())
                process.send_signal(stop)
                process.wait(TIMEOUT_S)
            finally:
                process.kill()

    def write_json(self, name: str, content: object) -> None:
        (self.cwd / name).write_text(json.dumps(content, indent=2) + "\n")


def fetch(url: str, method: str = "GET") -> tuple[int, bytes]:
    """Return the status and the body of an HTTP response."""
    try:
        with urlopen(Request(url, method=method), timeout=TIMEOUT_S) as response:  # noqa: S310  # loopback
            return response.status, response.read()
    except HTTPError as error:
        return error.code, error.read()


def fetch_json(url: str, method: str = "GET") -> Any:  # noqa: ANN401  # arbitrary JSON
    status, body = fetch(url, method)
    if status != 200:  # noqa: PLR2004  # HTTP OK
        raise RuntimeError(f"{method} {url} returned {status}: {body!r}")
    return json.loads(body)


def wait_until(condition: Callable[[], object]) -> None:
    deadline_s = time.monotonic() + TIMEOUT_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise TimeoutError(f"condition still false after {TIMEOUT_S} s")
        time.sleep(0.1)
