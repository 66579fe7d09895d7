"""The size of the data directory in a simulated week: `python -m benchmarks.stack.disk_limit`.

A small team sends 900,000 wide spans, a log record per trace, and metrics every minute. The
store and the evaluation of derived data run on a virtual clock, in steps of an hour. The
default limits are so low that each signal reaches its own within the week.

Prints the sizes at the end of each day. Exits with 1 if the directory has ever exceeded the sum
of the limits by more than a fifth, also just before a round of maintenance.
"""

import argparse
import asyncio
import logging
import random
import sys
from collections import Counter, defaultdict
from contextlib import aclosing, closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from opentelemetry.proto.logs.v1.logs_pb2 import LogsData
from opentelemetry.proto.metrics.v1.metrics_pb2 import MetricsData

from benchmarks.accuracy.virtual_stack import VirtualClock
from benchmarks.support.workloads import Workload, protobuf_request, protobuf_span
from zerostate.stack.app.stored_analyses import StoredAnalyses
from zerostate.stack.config.retention import store_bounds
from zerostate.stack.config.settings import StackConfig
from zerostate.stack.running import RunningSpans
from zerostate.stack.store import DurableStore
from zerostate.stack.triage.store import TriageStore

MAX_RATIO = 1.2
START_NS = 1_736_121_600 * 10**9
MINUTE_NS = 60 * 10**9
HOUR_NS = 60 * MINUTE_NS
TRACES_PER_HOUR = 536
SERIES = 40
WORKLOAD = Workload(is_wide=True, request_spans=2_000, pods=60)
PARTS = ("spans", "catalog", "WAL", "incidents", "logs", "metrics")


async def send_hour(store: DurableStore, start_ns: int) -> None:
    rng, spans = random.Random(start_ns), defaultdict(list)
    logs, metrics = LogsData(), MetricsData()
    records = logs.resource_logs.add().scope_logs.add().log_records
    for time_ns in range(start_ns, start_ns + HOUR_NS, HOUR_NS // TRACES_PER_HOUR + 1):
        for pod, span in WORKLOAD.trace(rng, time_ns):
            spans[pod].append(protobuf_span(span))
        record = records.add(time_unix_nano=time_ns, trace_id=span.trace_id)
        record.body.string_value = f"order {rng.randbytes(32).hex()} placed"
    scope = metrics.resource_metrics.add().scope_metrics.add()
    for number in range(SERIES):
        points = scope.metrics.add(name=f"stock.{number}").gauge.data_points
        for time_ns in range(start_ns, start_ns + HOUR_NS, MINUTE_NS):
            points.add(time_unix_nano=time_ns, as_double=rng.random())
    for pod, own in spans.items():
        await store.write_protobuf(protobuf_request(WORKLOAD.resource(pod), own))
    await store.logs.write_protobuf(logs.SerializeToString())
    await store.metrics.write_protobuf(metrics.SerializeToString())


def part_of(name: str) -> str:
    if name.startswith("catalog.db-log"):
        return "WAL"
    return next((each for each in PARTS if name.startswith(each)), "spans")


def sizes_bytes(directory: Path) -> Counter[str]:
    sizes = Counter[str]()
    for path in directory.rglob("*"):
        with suppress(FileNotFoundError):
            sizes[part_of(path.relative_to(directory).parts[0])] += path.stat().st_size
    return sizes


async def simulate(config: StackConfig, *, evaluates: bool) -> int:
    """Return the largest size of the directory in bytes."""
    clock, directory, peak_bytes = VirtualClock(START_NS), config.data_dir, 0
    print("day", *(f"{each:>9}" for each in (*PARTS, "total MB", "days kept")))
    store = DurableStore.open(directory, config.bounds, clock=clock)
    derived = StoredAnalyses(config, store, TriageStore(None), RunningSpans(clock))
    async with aclosing(store):
        with closing(derived):
            for hour in range(1, 7 * 24 + 1):
                await send_hour(store, clock.now_ns)
                clock.now_ns += HOUR_NS
                if evaluates:
                    await derived.analyses.evaluator.catch_up()
                    await derived.analyses.scheduler.advance()
                peak_bytes = max(peak_bytes, sizes_bytes(directory).total())
                await store.tidy()
                sizes = sizes_bytes(directory)
                peak_bytes = max(peak_bytes, sizes.total())
                if hour % 24 == 0:
                    row = [sizes[each] / 10**6 for each in PARTS]
                    kept_days = (clock.now_ns - store.counters.oldest_ns) / HOUR_NS / 24
                    cells = (f"{each:9.1f}" for each in (*row, sum(row), kept_days))
                    print(f"{hour // 24:3}", *cells, flush=True)
    return peak_bytes


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--max-disk", default="60MB")
    parser.add_argument("--without-evaluation", action="store_true")
    parser.add_argument("--data", type=Path, help="keep the data in this new directory")
    arguments = parser.parse_args()
    # Each eviction would be logged.
    logging.getLogger("zerostate").setLevel(logging.ERROR)
    with TemporaryDirectory() as temporary:
        directory = arguments.data or Path(temporary)
        bounds = store_bounds(
            directory,
            max_disk=arguments.max_disk,
            max_log_disk="4MB",
            max_metric_disk="3MB",
        )
        config = StackConfig(data_dir=directory, bounds=bounds)
        evaluates = not arguments.without_evaluation
        peak_bytes = asyncio.run(simulate(config, evaluates=evaluates))
    limit_bytes = bounds.max_bytes + bounds.max_log_bytes + bounds.max_metric_bytes
    print(
        f"peak: {peak_bytes / 10**6:.1f} MB, {peak_bytes / limit_bytes:.2f} of the limits"
    )
    return int(peak_bytes > MAX_RATIO * limit_bytes)


if __name__ == "__main__":
    sys.exit(main())
