"""Start-up time of ``zerostate run`` beside ``opentelemetry-instrument``.

    python -m benchmarks.library.run_startup [ENVIRONMENT]

ENVIRONMENT has ``opentelemetry-distro``, instrumentations and their libraries, but not
ZeroState; the default is the one that ``tests/interop/run`` installs. Each figure is the
median CPU time of a complete command, which exports to a local receiver.
"""

import os
import statistics
import subprocess
import sys
from pathlib import Path

from benchmarks.library.span_cost import sink

ROUNDS = 5
DEFAULT_ENVIRONMENT = (
    Path(__file__).parents[2] / "build/run-environments/instrumentations"
)
LAUNCHERS = {
    "untraced": [],
    "zerostate run": [Path(sys.executable).with_name("zerostate"), "run"],
    "opentelemetry-instrument": ["opentelemetry-instrument"],
}
PROGRAMS = ("pass", "import flask, requests")


def cpu_s(command, environ):
    before = os.times()
    subprocess.run(command, env=environ, check=True, capture_output=True)
    after = os.times()
    return sum(after[2:4]) - sum(before[2:4])


def main():
    environment = Path(sys.argv[1] if sys.argv[1:] else DEFAULT_ENVIRONMENT).absolute()
    with sink() as endpoint:
        environ = {
            "PATH": str(environment / "bin"),
            "VIRTUAL_ENV": str(environment),
            "OTEL_EXPORTER_OTLP_ENDPOINT": endpoint,
            "OTEL_EXPORTER_OTLP_PROTOCOL": "http/protobuf",
        }
        for program in PROGRAMS:
            times = {name: [] for name in LAUNCHERS}
            for _ in range(ROUNDS):
                for name, launcher in LAUNCHERS.items():
                    command = [*launcher, "python", "-c", program]
                    times[name].append(cpu_s(command, environ))
            medians = {name: statistics.median(times[name]) for name in times}
            print(program)
            for name, seconds in medians.items():
                ratio = seconds / medians["opentelemetry-instrument"]
                print(f"  {name:26}{seconds:6.2f} s{ratio:6.2f}")


if __name__ == "__main__":
    main()
