"""A noisy neighbour: seeded, irregular bursts of CPU and disk contention."""

import math
import random
import subprocess
import sys
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace

from benchmarks.accuracy.real_applications import contention

MIN_DURATION_S = 4
MAX_DURATION_S = 130
BUSY_RATIOS = (0.3, 0.6, 1.0)
PROCESSES_PER_CORE = (1, 2, 4)
DISK_PROBABILITY = 0.3


@dataclass(frozen=True)
class Burst:
    start_s: float
    """An offset in a plan, and a Unix time once the burst has started."""
    duration_s: float
    processes: int
    busy_ratio: float
    uses_disk: bool

    @property
    def end_s(self) -> float:
        return self.start_s + self.duration_s

    @property
    def description(self) -> str:
        resources = "the CPU and the disk" if self.uses_disk else "the CPU"
        return (
            f"A noisy neighbour competes for {resources} {self.busy_ratio:.0%}"
            f" of the time, with a CPU load of {self.processes}."
        )


def plan_bursts(total_s: float, cpu_ratio: float, cores: int, seed: int) -> list[Burst]:
    """Return disjoint bursts that use at most `cpu_ratio` of all cores on average."""
    rng = random.Random(f"neighbour {seed}")
    bursts = []
    budget_s, quiet_s = total_s * cpu_ratio, total_s
    while min(budget_s, quiet_s) >= MIN_DURATION_S:
        burst = _draw_burst(cores, rng)
        busy_s = burst.duration_s * burst.busy_ratio
        if busy_s <= budget_s and burst.duration_s <= quiet_s:
            bursts.append(burst)
            budget_s -= busy_s
            quiet_s -= burst.duration_s
    rng.shuffle(bursts)

    quiet_offsets_s = sorted(rng.uniform(0, quiet_s) for _ in bursts)
    placed, noisy_s = [], 0.0
    for burst, quiet_offset_s in zip(bursts, quiet_offsets_s, strict=True):
        placed.append(replace(burst, start_s=quiet_offset_s + noisy_s))
        noisy_s += burst.duration_s
    return placed


class Neighbour:
    def __init__(self, plan: Sequence[Burst]) -> None:
        self.bursts: list[Burst] = []
        """The bursts that have ended, with their actual times."""
        self._plan = plan
        self._stopped = threading.Event()

    @contextmanager
    def running(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as executor:
            outcome = executor.submit(self.follow_plan)
            try:
                yield
            finally:
                self._stopped.set()
            outcome.result()

    def follow_plan(self) -> None:
        origin_s = time.monotonic()
        for burst in self._plan:
            if self._stopped.wait(origin_s + burst.start_s - time.monotonic()):
                return
            start_s = time.time()
            with _contending(burst):
                self._stopped.wait(burst.duration_s)
            duration_s = time.time() - start_s
            self.bursts.append(replace(burst, start_s=start_s, duration_s=duration_s))


def _draw_burst(cores: int, rng: random.Random) -> Burst:
    log_duration = rng.uniform(math.log(MIN_DURATION_S), math.log(MAX_DURATION_S))
    return Burst(
        start_s=0,
        duration_s=round(math.exp(log_duration)),
        processes=cores * rng.choice(PROCESSES_PER_CORE),
        busy_ratio=rng.choice(BUSY_RATIOS),
        uses_disk=rng.random() < DISK_PROBABILITY,
    )


@contextmanager
def _contending(burst: Burst) -> Iterator[None]:
    resources = ["cpu"] * burst.processes
    if burst.uses_disk:
        resources.append("disk")
    timing = [str(burst.duration_s), str(burst.busy_ratio)]
    with ExitStack() as cleanup:
        for resource in resources:
            command = [sys.executable, "-IS", contention.__file__, resource, *timing]
            process = cleanup.enter_context(subprocess.Popen(command))
            cleanup.callback(process.kill)
        yield
