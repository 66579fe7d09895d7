"""End-to-end latency of ``zerostate demo --once``.

    python -m benchmarks.network.demo [RUNS]

After one warm-up, each run starts the stack and the peers, executes and pays for a task,
queries its trace and shuts down. Prints the wall time of each run and the duration of its
``task.run`` span. Takes about 20 s.
"""

import json
import statistics
import subprocess
import sys
import time
from pathlib import Path

TARGET_S = 8.0
"""Target duration of a warm run on 2 cores, in seconds."""

RUNS = 3
RUN_TIMEOUT_S = 60


def main() -> None:
    runs = int(sys.argv[1]) if len(sys.argv) > 1 else RUNS
    command = [str(Path(sys.executable).parent / "zerostate")]
    command += ["demo", "--once", "--json"]
    _run(command)
    print("zerostate demo --once, warm")
    print(f"{'run':>5} {'wall s':>8} {'task.run ms':>12} {'spans':>6}")
    walls_s = []
    for number in range(1, runs + 1):
        wall_s, report = _run(command)
        walls_s.append(wall_s)
        root = next(span for span in report["spans"] if span["name"] == "task.run")
        task_ms = root["duration_ns"] / 1e6
        print(f"{number:>5} {wall_s:>8.2f} {task_ms:>12.0f} {len(report['spans']):>6}")
    median_s = statistics.median(walls_s)
    print(f"median {median_s:.2f} s; target: at most {TARGET_S:.0f} s")


def _run(command: list[str]) -> tuple[float, dict]:
    started = time.perf_counter()
    result = subprocess.run(
        command, capture_output=True, check=True, timeout=RUN_TIMEOUT_S
    )
    return time.perf_counter() - started, json.loads(result.stdout)


if __name__ == "__main__":
    main()
