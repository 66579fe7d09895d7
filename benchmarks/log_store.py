"""How fast a full store finds log records: `python benchmarks/log_store.py 10`.

Fills a store with that many million records, a minute of time each 65,536, and asks it what
its users ask. Times are of the whole answer, 100 records as objects included: the median of
`ROUNDS` and the slowest; CPU is the process's, and tells more on a busy machine. With `--keep DIR` the store is left there, and used again if it is
there.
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
from zerostate.stack.store.segments.format.segment import Segment, trace_numbers
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.retention_clock import MachineClock, StoreTime
from zerostate.stack.store.segments.write.signal import LOG_RECORDS

SEGMENT_RECORDS = 65_536
SEGMENT_NS = 60 * 10**9
RECORDS_A_TRACE = 8
SERVICES = ("web", "shop", "stock", "bank", "mail")
PATHS = ("cart", "checkout", "orders", "users", "search")
ROUNDS = 9
DURATION_RANGE_MS = 900

Question = Callable[[int], Awaitable[object]]


def trace_id(number: int) -> bytes:
    """Return the id of a trace; those of other segments differ in their last bytes."""
    return ((number + 1) * 0x9E3779B97F4A7C15 % 2**128).to_bytes(16, "little")


def first_segment(last_ns: int) -> Segment:
    """Return a segment's worth of records, as the store decodes them."""
    recent = Recent(LOG_RECORDS)
    bodies = []
    for first in range(0, SEGMENT_RECORDS, 512):
        request = ExportLogsServiceRequest()
        for place, service in enumerate(SERVICES):
            group = request.resource_logs.add()
            name = group.resource.attributes.add(key="service.name")
            name.value.string_value = service
            records = group.scope_logs.add().log_records
            for number in range(first + place, first + 512, len(SERVICES)):
                record = records.add(
                    time_unix_nano=last_ns
                    - (SEGMENT_RECORDS - number) * SEGMENT_NS // SEGMENT_RECORDS,
                    severity_number=17 if number % 100 == 0 else 9,
                    severity_text="ERROR" if number % 100 == 0 else "INFO",
                    trace_id=trace_id(number // RECORDS_A_TRACE),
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
    recent.decode(bodies)
    recent.publish(bodies, range(0))
    return recent.whole()


def moved(first: Segment, back: int) -> Segment:
    """Return the same records, `back` segments earlier, in other traces and words."""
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
        traces=trace_numbers(table["trace_id"].unique().to_pylist()),
        table=table,
    )


def fill(directory: Path, millions: int, last_ns: int) -> None:
    """Put a log store into `directory`."""
    directory.mkdir(parents=True)
    catalog, files = Catalog(directory / "catalog.db"), SegmentFiles(directory)
    clock = StoreTime(MachineClock(), None)
    first = first_segment(last_ns)
    for number in range(millions * 10**6 // SEGMENT_RECORDS, 0, -1):
        part = moved(first, number - 1)
        contents = to_parquet(part.table)
        segment = part.on_disk(number, clock.now().store_ns, contents)
        files.write(segment, contents)
        catalog.replace(clock.now(), segment)
    catalog.close()


async def ask(path: Path, last_ns: int, millions: int) -> None:
    """Ask questions and print how long they took."""
    began = time.perf_counter()
    store = DurableStore.open(path)
    logs = store.logs
    segments = millions * 10**6 // SEGMENT_RECORDS
    questions: dict[str, Question] = {
        "the newest": lambda _: logs.find(LogQuery()),
        "errors of a service": lambda _: logs.find(
            LogQuery(service="bank", severity_min=17)
        ),
        "two words that many have": lambda n: logs.find(
            LogQuery(words=(PATHS[n % 5], "answered"))
        ),
        "a word that one segment in all has": lambda n: logs.find(
            LogQuery(words=(f"node{(n * 37 + 5) % segments:05}",))
        ),
        "a word that none has": lambda n: logs.find(LogQuery(words=(f"absent{n}",))),
        "the same, in the last hour": lambda n: logs.find(
            LogQuery(words=(f"absent{n}",), start_ns=last_ns - 3600 * 10**9)
        ),
        "an attribute": lambda n: logs.find(
            LogQuery(tags=(TagCondition.from_text("user.id", f"u{n * 31}"),))
        ),
        "an attribute that none has": lambda n: logs.find(
            LogQuery(tags=(TagCondition.from_text("user.id", f"x{n}"),))
        ),
        "a trace": lambda n: logs.find(
            LogQuery(trace_id=trace_id(n + 50), oldest_first=True)
        ),
        "page 20 of the newest": lambda n: logs.find(
            LogQuery(after=(last_ns - 10**9 * (n + 2), 3))
        ),
    }
    for name, question in questions.items():
        times = []
        cpu_s = time.process_time()
        for number in range(ROUNDS):
            start = time.perf_counter()
            found = await question(number)
            times.append((time.perf_counter() - start) * 1e3)
        if name == "the newest":
            print(
                f"start until the first answer: {start - began + times[0] / 1e3:.1f} s"
            )
        median = float(np.median(times))
        cpu = (time.process_time() - cpu_s) / ROUNDS * 1e3
        print(
            f"{name:36} {median:7.0f} ms {max(times):7.0f} ms {cpu:7.0f} ms CPU  {len(found.logs)} found"
        )
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
    size = sum(one.stat().st_size for one in (path / "logs").iterdir())
    print(
        f"{peak:.0f} MB of memory, {size / millions / 1e6:.0f} bytes a record on disk"
    )
    await store.aclose()


def main() -> None:
    """Fill and ask."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("millions", type=int)
    parser.add_argument("--keep", type=Path)
    options = parser.parse_args()
    last_ns = 1_800_000_000 * 10**9
    with tempfile.TemporaryDirectory() as temporary:
        path = options.keep or Path(temporary)
        if not (path / "logs").exists():
            fill(path / "logs", options.millions, last_ns)
        asyncio.run(ask(path, last_ns, options.millions))


if __name__ == "__main__":
    main()
