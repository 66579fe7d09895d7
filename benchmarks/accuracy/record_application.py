"""A recording of a real application with injected faults.

    python -m benchmarks.accuracy.record_application wagtail DIRECTORY --seed 1

It needs root, iproute2, micromamba, Debian's PostgreSQL 15 and, for Directus, Node 20.
After the installation, everything runs in a network namespace that has only loopback.
Ten faults take 45 minutes. `make accuracy` scores the result.
"""

import argparse
import importlib
import os
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

from benchmarks.accuracy.real_applications.installation import install
from benchmarks.accuracy.real_applications.recording import record
from benchmarks.accuracy.real_applications.schedule import GAP_S, plan, regular_plan

APPLICATIONS = ("wagtail", "directus", "kinto", "ihatemoney", "superset")
BUILD_DIR = Path(__file__).parents[2] / "build/real-applications"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("application", choices=APPLICATIONS)
    parser.add_argument("directory", type=Path)
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--faults", type=int, default=10)
    parser.add_argument(
        "--neighbour",
        type=float,
        default=0,
        metavar="RATIO",
        help="add a noisy neighbour with this average share of all cores, such as 0.1",
    )
    parser.add_argument(
        "--pace",
        type=int,
        nargs=3,
        metavar=("BASELINE", "FAULT", "GAP"),
        help="use these durations in seconds, and omit the harmless events",
    )
    parser.add_argument(
        "--sampling-rate",
        type=float,
        help="trace with `zerostate run`, and sample at this rate",
    )
    parser.add_argument("--build-dir", type=Path, default=BUILD_DIR)
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not 0 <= arguments.neighbour <= 1:
        parser.error("--neighbour must be between 0 and 1")
    name, seed = arguments.application, arguments.seed
    module = importlib.import_module(
        f"benchmarks.accuracy.real_applications.{name}.definition"
    )
    application, build_dir = module.APPLICATION, arguments.build_dir.resolve()
    if (rate := arguments.sampling_rate) is not None:
        application = replace(application, tracer_command=None, sampling_rate=rate)

    if not arguments.isolated:
        install(application, build_dir)
        command = ["unshare", "--net", sys.executable, *sys.orig_argv[1:], "--isolated"]
        os.execvp(command[0], command)

    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    selection, pace_s = (application.faults, arguments.faults, seed), arguments.pace
    record(
        application,
        regular_plan(*selection, pace_s) if pace_s else plan(*selection),
        gap_s=pace_s[-1] if pace_s else GAP_S,
        seed=seed,
        neighbour_cpu_ratio=arguments.neighbour,
        build_dir=build_dir,
        prefix=arguments.directory.resolve() / f"{name}-{seed}",
    )


if __name__ == "__main__":
    main()
