"""One process of the noisy neighbour, which competes for the CPU or the disk.

It ends by itself, so a recorder that is killed leaves no load behind.
"""

import os
import sys
import tempfile
import time
from collections.abc import Callable

PERIOD_S = 2
BLOCK_BYTES = 4 << 20


def work_periodically(
    work: Callable[[], object],
    duration_s: float,
    busy_ratio: float,
    *,
    clock: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> None:
    """Repeat `work` in the first part of each period, which all processes share."""
    end_s = clock() + duration_s
    while (now_s := clock()) < end_s:
        phase_s = now_s % PERIOD_S
        if phase_s < busy_ratio * PERIOD_S:
            work()
        else:
            sleep(min(PERIOD_S - phase_s, end_s - now_s))


def main(resource: str, duration_s: float, busy_ratio: float) -> None:
    block = os.urandom(BLOCK_BYTES)
    with tempfile.TemporaryFile() as file:

        def write() -> None:
            os.pwrite(file.fileno(), block, 0)
            os.fsync(file.fileno())

        def compute() -> None:
            block.count(0)

        work = write if resource == "disk" else compute
        work_periodically(work, duration_s, busy_ratio)


if __name__ == "__main__":
    main(sys.argv[1], float(sys.argv[2]), float(sys.argv[3]))
