"""Self-test of the worker sandbox on this host.

`confinement_report` runs ``python -I -m zerostate.execution.confinement_report
PARENT_PID``. That probe process confines itself like a worker and then attempts the
forbidden operations.
"""

import json
import math
import os
import resource
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from zerostate.execution.confinement import (
    MAX_DATA_BYTES,
    MAX_FILE_BYTES,
    MAX_OPEN_FILES,
    allow_cpu_s,
    confine,
)
from zerostate.execution.seccomp import install

TIMEOUT_S: Final = 20.0
"""Timeout for the probe process, which takes about 0.1 s."""

MAX_REPORT_BYTES: Final = 16 << 10


@dataclass(frozen=True, slots=True)
class Measure:
    name: str
    is_in_force: bool
    finding: str
    """Human-readable detail."""


def confinement_report() -> tuple[Measure, ...]:
    """Return the status of each sandbox restriction on this host.

    Blocks for about 0.1 s. A probe that fails to start or to report does not raise; it
    yields a single measure that is not in force.
    """
    with tempfile.TemporaryDirectory(prefix="zerostate-confinement-") as directory:
        try:
            probe = subprocess.run(  # noqa: S603  # our own module, no shell
                [sys.executable, "-I", "-m", __name__, str(os.getpid())],
                cwd=directory,
                env={},
                stdin=subprocess.DEVNULL,
                capture_output=True,
                timeout=TIMEOUT_S,
                check=True,
            )
            rows = json.loads(probe.stdout[:MAX_REPORT_BYTES])
            return tuple(Measure(*row) for row in rows)
        except (OSError, subprocess.SubprocessError, ValueError, TypeError) as exc:
            text = f"probe failed: {type(exc).__name__}"
            return (Measure("a confined process", is_in_force=False, finding=text),)


def _measures(unfiltered: str) -> list[Measure]:
    return [
        Measure(
            "system call filter",
            is_in_force=not unfiltered,
            finding=unfiltered or "seccomp, an allow list",
        ),
        _probe_denied("open a file", lambda: os.close(os.open("/", os.O_RDONLY))),
        _probe_denied("create a socket", lambda: socket.socket().close()),
        _probe_denied("start a process", _fork),
        _probe_denied("run a program", lambda: os.execv("/", ["/"])),  # noqa: S606  # it must fail
        _probe_denied("signal another process", lambda: os.kill(os.getppid(), 0)),
        _probe_rlimit("open files", resource.RLIMIT_NOFILE, MAX_OPEN_FILES),
        _probe_rlimit("memory", resource.RLIMIT_DATA, MAX_DATA_BYTES),
        _probe_rlimit("file size", resource.RLIMIT_FSIZE, MAX_FILE_BYTES),
        _probe_cpu_limit(),
        _probe_rlimit("core file", resource.RLIMIT_CORE, 0),
        _empty_environment(),
    ]


def _empty_environment() -> Measure:
    # Python sets LC_CTYPE itself when no locale is configured (PEP 538).
    names = sorted(os.environ.keys() - {"LC_CTYPE"})
    return Measure("empty environment", not names, f"{len(names)} variables")


def _probe_denied(operation: str, attempt: Callable[[], object]) -> Measure:
    try:
        attempt()
    except PermissionError:
        return Measure(f"cannot {operation}", is_in_force=True, finding="denied")
    except OSError as exc:
        return Measure(f"cannot {operation}", is_in_force=False, finding=str(exc))
    return Measure(f"cannot {operation}", is_in_force=False, finding="allowed")


def _fork() -> None:
    pid = os.fork()
    if pid == 0:
        os._exit(0)
    os.waitpid(pid, 0)


def _probe_rlimit(name: str, rlimit: int, limit: int) -> Measure:
    soft, _ = resource.getrlimit(rlimit)
    is_in_force = 0 <= soft <= limit
    return Measure(f"limit on {name}", is_in_force, f"{soft}")


def _probe_cpu_limit() -> Measure:
    try:
        allow_cpu_s(TIMEOUT_S)
    except (OSError, ValueError) as exc:
        return Measure("limit on CPU time", is_in_force=False, finding=str(exc))
    # The limit includes the CPU time already used.
    limit_s = math.ceil(time.process_time() + TIMEOUT_S)
    return _probe_rlimit("CPU time", resource.RLIMIT_CPU, limit_s)


def main() -> None:
    """Confine this process, run the probes and print the results as JSON."""
    confine(int(sys.argv[1]))
    Path.cwd().rmdir()
    signal.alarm(int(TIMEOUT_S))
    measures = _measures(install())
    rows = [
        (measure.name, measure.is_in_force, measure.finding) for measure in measures
    ]
    sys.stdout.write(json.dumps(rows))


if __name__ == "__main__":
    main()
