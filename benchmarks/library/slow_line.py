"""Accuracy of stack sampling on ten programs whose slow line is known.

    python -m benchmarks.library.slow_line [SECONDS [PROGRAM...]]

Each program runs for SECONDS (default 4) and measures the wall time of its line marked
``# slow`` itself, so the truth comes from the same run as the profile. Exits with 1
unless that line ranks first in each, with a share within 10 points of the truth.
"""

import asyncio
import logging
import re
import sys
import threading
import time

import numpy as np

from zerostate.telemetry.export import SpanLedger
from zerostate.telemetry.profiling import StackSampler
from zerostate.telemetry.recorder import RecorderProvider
from zerostate.telemetry.recorder.limits import SpanLimits
from zerostate.telemetry.sampling import AlwaysOn
from zerostate.trace_analysis.timing.profiles import decode_profile

MAX_ERROR_RATIO = 0.1

KNOWN = list(range(1_500_000))
PATTERN = re.compile(r"(a+)+$")


class Stopwatch:
    def __init__(self, seconds):
        self.tracer = None
        self.until_s = time.perf_counter() + seconds
        self.total_s = self.started_s = 0.0

    def start(self):
        self.started_s = time.perf_counter()
        return self.started_s < self.until_s

    def stop(self):
        self.total_s += time.perf_counter() - self.started_s


def list_search(watch):
    count = 0
    while watch.start():
        is_known = -1 in KNOWN  # slow
        count += 1
        watch.stop()
    return is_known, count


def integer_power(watch):
    base, exponent = 7, 300_000
    while watch.start():
        power = base**exponent  # slow
        watch.total_s += time.perf_counter() - watch.started_s
        time.sleep(0.01)
    return power


def is_listed(items, item):
    return item in items  # slow


def operator_before_return(watch):
    items = KNOWN[:20_000]
    while watch.start():
        is_listed(items, -1)
        watch.stop()


def list_concatenation(watch):
    rows, extra = KNOWN[:500_000], [0]
    while watch.start():
        merged = rows + extra  # slow
        watch.stop()
        time.sleep(0.001)
    return merged


def regular_expression(watch):
    length = 19
    while watch.start():
        text = "a" * length + "b"
        match = PATTERN.match(text)  # slow
        watch.stop()
        sum(range(200_000))
    return match


def numpy_operator(watch):
    matrix = np.ones((300, 300), dtype=np.int64)
    while watch.start():
        product = matrix @ matrix  # slow
        watch.stop()
        np.sort(np.arange(200_000)[::-1], kind="heapsort")
    return product


def numpy_objects(watch):
    values = np.array(KNOWN[:500_000], dtype=object)
    while watch.start():
        squares = values * values  # slow
        watch.stop()
    return squares


def blocked_event_loop(watch):
    async def handler():
        while watch.start():
            is_known = -1 in KNOWN  # slow
            watch.total_s += time.perf_counter() - watch.started_s
            await asyncio.sleep(0.004)
        return is_known

    asyncio.run(handler())


def threads(watch):
    stop = threading.Event()

    def compete():
        with watch.tracer.start_as_current_span("other"):
            while not stop.wait(0.02):
                sorted(KNOWN[:100_000], reverse=True)

    thread = threading.Thread(target=compete)
    thread.start()
    while watch.start():
        is_known = -1 in KNOWN  # slow
        watch.stop()
    stop.set()
    thread.join()
    return is_known


def sleep_after_operator(watch):
    while watch.start():
        time.sleep(0.15)  # slow
        watch.stop()
        is_known = -1 in KNOWN
    return is_known


PROGRAMS = (
    list_search,
    integer_power,
    operator_before_return,
    list_concatenation,
    regular_expression,
    numpy_operator,
    numpy_objects,
    blocked_event_loop,
    threads,
    sleep_after_operator,
)


def measure(program, seconds):
    """Return the rank of the slow line, its estimated and true shares, and the samples."""
    provider = RecorderProvider(
        resource={},
        sampler=AlwaysOn(),
        sink=None,
        ledger=SpanLedger(),
        limits=SpanLimits(),
    )
    sampler = StackSampler(logging.getLogger("benchmark"))
    sampler.watch(provider.open_spans)
    watch = Stopwatch(seconds)
    watch.tracer = provider.get_tracer("benchmark")
    with watch.tracer.start_as_current_span(program.__name__) as span:
        program(watch)
    sampler.shutdown()
    sampler.annotate_ended([span])
    profile = decode_profile(span.detail.events[0].attributes)
    truth = watch.total_s * 1e9 / (span.end_time - span.start_time)
    for rank, line in enumerate(profile.hot_lines(), 1):
        if line.frame.source.endswith("# slow"):
            share = line.times.wall_ns / profile.total.wall_ns
            return rank, share, truth, profile.samples
    return None, 0.0, truth, profile.samples


def main():
    seconds = float(sys.argv[1]) if sys.argv[1:] else 4.0
    print(f"{'program':24}rank  estimate  truth  samples")
    is_accurate = True
    for program in PROGRAMS:
        if program.__name__ in sys.argv[2:] or not sys.argv[2:]:
            rank, share, truth, samples = measure(program, seconds)
            is_accurate &= rank == 1 and abs(share - truth) <= MAX_ERROR_RATIO
            row = f"{program.__name__:24}{rank or '-':>4}{share:10.0%}{truth:7.0%}"
            print(f"{row}{samples:9}", flush=True)
    return 0 if is_accurate else 1


if __name__ == "__main__":
    sys.exit(main())
