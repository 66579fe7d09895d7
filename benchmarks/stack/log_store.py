"""Log query latency on a large store: `python -m benchmarks.stack.log_store MILLIONS`.

Generates MILLIONS million records, 65,536 per minute, and runs typical queries. Times
include
building up to 100 result objects, and are the median and maximum of `ROUNDS` rounds.
Process
CPU time is the better guide on a busy machine. `--keep DIR` keeps the store for reuse.
"""

import argparse
import asyncio
import resource
import tempfile
import time
from collections.abc import Awaitable, Callable
from dataclasses import replace
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
from opentelemetry.proto.collector.logs.v1.logs_service_pb2 import (
    ExportLogsServiceRequest,
)

from zerostate.stack.store import DurableStore, LogQuery, TagCondition
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment import Segment, trace_fingerprints
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.retention_clock import (
    BootTimeClock,
    RetentionClock,
)
from zerostate.stack.store.segments.write.signal import LOG_RECORDS

SEGMENT_RECORDS = 65_536
SEGMENT_NS = 60 * 10**9
RECORDS_PER_TRACE = 8
SERVICES = ("web", "shop", "stock", "bank", "mail")
PATHS = ("cart", "checkout", "orders", "users", "search")
ROUNDS = 9
DURATION_RANGE_MS = 900

Query = Callable[[int], Awaitable[object]]


def trace_id(number: int) -> bytes:
    """Return a trace id; `shifted_copy` changes its last bytes for other segments."""
    return ((number + 1) * 0x9E3779B97F4A7C15 % 2**128).to_bytes(16, "little")


def first_segment(last_ns: int) -> Segment:
    """Return one segment of records, decoded by the store's own code."""
    memtable = Memtable(LOG_RECORDS)
    bodies = []
    for first in range(0, SEGMENT_RECORDS, 512):
        request = ExportLogsServiceRequest()
        for index, service in enumerate(SERVICES):
            group = request.resource_logs.add()
            name = group.resource.attributes.add(key="service.name")
            name.value.string_value = service
            records = group.scope_logs.add().log_records
            for number in range(first + index, first + 512, len(SERVICES)):
                record = records.add(
                    time_unix_nano=last_ns
                    - (SEGMENT_RECORDS - number) * SEGMENT_NS // SEGMENT_RECORDS,
                    severity_number=17 if number % 100 == 0 else 9,
                    severity_text="ERROR" if number % 100 == 0 else "INFO",
                    trace_id=trace_id(number // RECORDS_PER_TRACE),
                    span_id=(number + 1).to_bytes(8, "big"),
                )
                path = PATHS[number % 7 % len(PATHS)]
                record.body.string_value = (
                    f"GET /{path}/{number * 7919 % 10**6} answered 200 in "
                    f"{number % DURATION_RANGE_MS} ms for user u{number * 31 % 5000}"
                )
                user = record.attributes.add(key="user.id")
                user.value.string_value = f"u{number * 31 % 5000}"
                line = record.attributes.add(key="code.line.number")
                line.value.int_value = number % 300
        bodies.append(request.SerializeToString())
    memtable.decode(bodies)
    memtable.publish(bodies, range(0))
    return memtable.to_segment()


def shifted_copy(first: Segment, back: int) -> Segment:
    """Copy a segment `back` segments into the past, with distinct trace ids and bodies."""
    table = first.table
    ids = np.frombuffer(b"".join(table["trace_id"].to_pylist()), np.uint8).reshape(
        -1, 16
    )
    ids = ids ^ np.frombuffer(back.to_bytes(16, "big"), np.uint8)
    offset = back * SEGMENT_NS
    columns = {
        "time_ns": pc.subtract(table["time_ns"], pa.scalar(offset, pa.uint64())),
        "trace_id": pa.array(list(map(bytes, ids)), pa.binary(16)),
        "body": pc.binary_join_element_wise(table["body"], f"node{back:05}", " "),
    }
    for name, values in columns.items():
        table = table.set_column(table.column_names.index(name), name, values)
    return replace(
        first,
        first_start_ns=first.first_start_ns - offset,
        last_start_ns=first.last_start_ns - offset,
        traces=trace_fingerprints(table["trace_id"].unique().to_pylist()),
        table=table,
    )


def fill(directory: Path, millions: int, last_ns: int) -> None:
    """Generate a log store in `directory`."""
    directory.mkdir(parents=True)
    catalog, files = Catalog(directory / "catalog.db"), SegmentFiles(directory)
    clock = RetentionClock(BootTimeClock(), None)
    first = first_segment(last_ns)
    for number in range(millions * 10**6 // SEGMENT_RECORDS, 0, -1):
        part = shifted_copy(first, number - 1)
        contents = to_parquet(part.table)
        segment = part.on_disk(number, clock.now().store_ns, contents)
        files.write(segment, contents)
        catalog.replace(clock.now(), segment)
    catalog.close()


async def measure(path: Path, last_ns: int, millions: int) -> None:
    """Run the queries and print their latencies."""
    opened_at = time.perf_counter()
    store = DurableStore.open(path)
    logs = store.logs
    segments = millions * 10**6 // SEGMENT_RECORDS
    queries: dict[str, Query] = {
        "newest records": lambda _: logs.find(LogQuery()),
        "errors of a service": lambda _: logs.find(
            LogQuery(service="bank", severity_min=17)
        ),
        "two common words": lambda n: logs.find(
            LogQuery(words=(PATHS[n % 5], "answered"))
        ),
        "word in one segment": lambda n: logs.find(
            LogQuery(words=(f"node{(n * 37 + 5) % segments:05}",))
        ),
        "absent word": lambda n: logs.find(LogQuery(words=(f"absent{n}",))),
        "absent word, last hour": lambda n: logs.find(
            LogQuery(words=(f"absent{n}",), start_ns=last_ns - 3600 * 10**9)
        ),
        "attribute value": lambda n: logs.find(
            LogQuery(tags=(TagCondition.from_text("user.id", f"u{n * 31}"),))
        ),
        "absent attribute value": lambda n: logs.find(
            LogQuery(tags=(TagCondition.from_text("user.id", f"x{n}"),))
        ),
        "trace id": lambda n: logs.find(
            LogQuery(trace_id=trace_id(n + 50), oldest_first=True)
        ),
        "later page of the newest records": lambda n: logs.find(
            LogQuery(after=(last_ns - 10**9 * (n + 2), 3))
        ),
    }
    for name, query in queries.items():
        times = []
        cpu_s = time.process_time()
        for number in range(ROUNDS):
            start = time.perf_counter()
            result = await query(number)
            times.append((time.perf_counter() - start) * 1e3)
        if name == "newest records":
            print(f"time to first result: {start - opened_at + times[0] / 1e3:.1f} s")
        median = float(np.median(times))
        cpu = (time.process_time() - cpu_s) / ROUNDS * 1e3
        print(
            f"{name:36} {median:7.0f} ms {max(times):7.0f} ms {cpu:7.0f} ms CPU  {len(result.logs)} found"
        )
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    size = sum(file.stat().st_size for file in (path / "logs").iterdir())
    print(
        f"{peak:.0f} MB of memory, {size / millions / 1e6:.0f} bytes per record on disk"
    )
    await store.aclose()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("millions", type=int)
    parser.add_argument("--keep", type=Path)
    options = parser.parse_args()
    last_ns = 1_800_000_000 * 10**9
    with tempfile.TemporaryDirectory() as temporary:
        path = options.keep or Path(temporary)
        if not (path / "logs").exists():
            fill(path / "logs", options.millions, last_ns)
        asyncio.run(measure(path, last_ns, options.millions))


if __name__ == "__main__":
    main()
