"""Cost of stack sampling for CPU-bound programs.

    python -m benchmarks.library.stack_sampling

Takes about 80 s. Each program runs inside one slow span, with sampling on and off
alternately in one process. Each ratio is the median of per-round ratios. On a shared
machine two figures vary far less: "sampler", the CPU time of the other threads, and
"stall", the additional time for which the program's thread does not run (lower quartiles).
"""

import asyncio
import random
import statistics
import time

from zerostate import TelemetryConfig, init_tracer

ROUNDS = 31
DEPTH = 30
WAITING_TASKS = 200


def compute(depth=DEPTH):
    if depth:
        return descend(depth)
    total = 0
    for number in range(11_000_000):
        total += number % 7
    return total


def descend(depth):
    return compute(depth - 1)


def compute_beside_tasks():
    async def main():
        event = asyncio.Event()
        tasks = [asyncio.create_task(event.wait()) for _ in range(WAITING_TASKS)]
        await asyncio.sleep(0)
        compute()
        event.set()
        await asyncio.gather(*tasks)

    asyncio.run(main())


def measure(program, *, is_sampled):
    config = TelemetryConfig(
        service_name="benchmark", exports=False, stack_sampling=is_sampled
    )
    clocks = (time.perf_counter, time.process_time, time.thread_time)
    with init_tracer(config) as telemetry:
        before = [clock() for clock in clocks]
        with telemetry.get_tracer("benchmark").start_as_current_span("program"):
            program()
        return [clock() - start for clock, start in zip(clocks, before, strict=True)]


def main():
    for program in (compute, compute_beside_tasks):
        rows = []
        for number in range(ROUNDS):
            order = (True, False) if number % 2 else (False, True)
            times = {on: measure(program, is_sampled=on) for on in order}
            (wall_s, cpu_s, own_s), base = times[True], times[False]
            stalls = wall_s / own_s - 1, base[0] / base[2] - 1
            rows.append((base[0], wall_s / base[0], cpu_s / own_s - 1, *stalls))
        seconds, wall, sampler, *stalls = zip(*rows, strict=True)
        stall_on, stall_off = (statistics.quantiles(column)[0] for column in stalls)
        medians = sorted(
            statistics.median(random.choices(wall, k=ROUNDS)) for _ in range(1000)
        )
        print(
            f"{program.__name__}: {statistics.median(seconds):.2f} s,"
            f" wall time ratio {statistics.median(wall):.3f}"
            f" (90 % interval {medians[50]:.3f} to {medians[950]:.3f}),"
            f" sampler {statistics.median(sampler):.2%},"
            f" stall {stall_on - stall_off:.2%}",
            flush=True,
        )


if __name__ == "__main__":
    main()
