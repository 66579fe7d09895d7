"""Trace query latency on a large store: `python -m benchmarks.stack.trace_store MILLIONS`.

Generates MILLIONS million spans with 8 attributes (two of them unique per trace), one
million per hour, and runs typical queries. Times include building the result objects,
and are the median and maximum of up to `ROUNDS` rounds with different values. Process CPU
time is the better guide on a busy machine.

`--keep DIR` keeps the store for reuse. `--keys N` adds two attributes per span, drawn
from N distinct keys. `--days N` spreads the spans over N days.
"""

import argparse
import asyncio
import resource
import tempfile
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import numpy as np
import pyarrow as pa

from zerostate.stack.otlp import (
    Resource,
    ResourceSpans,
    Scope,
    ScopeSpans,
    Span,
    encode_protobuf,
)
from zerostate.stack.store import (
    DurableStore,
    MetricsQuery,
    SeriesQuery,
    TagCondition,
    TraceQuery,
)
from zerostate.stack.store.segments.format.parquet import to_parquet
from zerostate.stack.store.segments.format.segment import Segment
from zerostate.stack.store.segments.format.segment_files import SegmentFiles
from zerostate.stack.store.segments.format.table import SpanTable
from zerostate.stack.store.segments.rollups.rollup_codec import EncodedRollups
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Memtable
from zerostate.stack.store.segments.write.retention_clock import (
    BootTimeClock,
    RetentionClock,
)
from zerostate.stack.store.segments.write.segment_set import (
    SegmentSet,
    SegmentSetVersion,
)
from zerostate.stack.store.segments.write.service_graph_finalise import (
    ServiceGraphFinaliser,
)
from zerostate.stack.traceql import parse

SEGMENT_SPANS = 65_536
TRACE_SPANS = 11
HOUR_NS = 3_600_000_000_000
SERVICES = ("web", "shop", "stock", "bank", "mail")
ROUNDS = 15
MAX_QUERY_MS = 10_000
"""A query gets no further round once its rounds have taken this long."""

MAINTENANCE_SEGMENTS = 24
"""Segments between two rounds of the maintenance that a running stack performs."""

Query = Callable[[int], Awaitable[object]]


def now() -> np.ndarray:
    """Return wall clock and CPU time in ms."""
    return np.array([time.perf_counter(), time.process_time()]) * 1e3


def first_segment(last_ns: int, keys: int, segment_ns: int) -> Segment:
    """Return one segment of spans, decoded by the store's own code."""
    memtable = Memtable()
    random = np.random.default_rng(1)
    step_ns = segment_ns // SEGMENT_SPANS
    bodies = []
    for first in range(0, SEGMENT_SPANS, 512):
        spans: dict[str, list[Span]] = {}
        for number in range(first, first + 512):
            trace = number // TRACE_SPANS
            position = number % TRACE_SPANS
            start_ns = last_ns - (SEGMENT_SPANS - number) * step_ns
            length_ns = int(random.lognormal(16, 1))
            spans.setdefault(SERVICES[position % 5], []).append(
                Span(
                    trace_id=((trace + 1) * 0x9E3779B97F4A7C15 % 2**128).to_bytes(
                        16, "little"
                    ),
                    span_id=(number + 1).to_bytes(8, "big"),
                    parent_span_id=number.to_bytes(8, "big") if position else b"",
                    name=f"operation {position * 7 % 19}",
                    kind=1 + position % 5,
                    start_ns=start_ns,
                    end_ns=start_ns + length_ns,
                    attributes=(
                        ("order.id", f"{trace:08x}"),
                        ("session.id", f"s-{trace:08x}"),
                        ("user.id", f"user-{number * 7919 % 10_000}"),
                        ("network.peer.port", 1024 + number * 31 % 28_000),
                        ("http.request.method", "GET"),
                        (
                            "http.response.status_code",
                            500 if number % 997 == 0 else 200,
                        ),
                        ("url.path", f"/api/v1/{position}"),
                        ("cache.hit", number % 2 == 0),
                        *(
                            (f"rare.{(number * 2 + more) % keys}", f"v{number % 999}")
                            for more in range(2 if keys else 0)
                        ),
                    ),
                )
            )
        bodies.append(
            encode_protobuf(
                ResourceSpans(
                    Resource((("service.name", service),)),
                    (ScopeSpans(Scope("bench", "1"), tuple(service_spans)),),
                )
                for service, service_spans in spans.items()
            )
        )
    memtable.decode(bodies)
    memtable.publish(bodies, range(1, 2))
    return memtable.to_segment()


def shifted_copy(segment: Segment, earlier_ns: int, number: int) -> Segment:
    """Copy a segment `earlier_ns` into the past, with distinct ids."""
    table, labels = segment.table, segment.labels

    def replace_column(name: str, values: pa.Array) -> None:
        nonlocal table
        index = table.column_names.index(name)
        table = table.set_column(index, table.schema.field(name), values)

    ids = np.frombuffer(table["trace_id"].combine_chunks().buffers()[1], np.uint32)
    ids = ids.reshape(-1, 4).copy()
    # Keep the last bytes distinct, as they are in random ids.
    ids[:, 3] ^= np.uint32(number * 2_654_435_761 % 2**32)
    ids[:, 1] ^= np.uint32(number)
    buffers = [None, pa.py_buffer(ids.tobytes())]
    replace_column("trace_id", pa.Array.from_buffers(pa.binary(16), len(ids), buffers))
    starts = table["start_ns"].to_numpy() - np.uint64(earlier_ns)
    replace_column("start_ns", pa.array(starts))
    for name in ("order.id:s", "session.id:s"):
        column = table[name].combine_chunks()
        strings = [f"{text}-{number}" for text in column.dictionary.to_pylist()]
        replace_column(name, pa.DictionaryArray.from_arrays(column.indices, strings))
    keys = (labels.rest_keys, labels.event_keys, labels.link_keys)
    return Segment.of(SpanTable(table, *(key_set.values for key_set in keys)))


def fill(path: Path, segments: int, keys: int, segment_ns: int) -> None:
    """Generate a store of full segments, oldest first."""
    path.mkdir(parents=True, exist_ok=True)
    catalog, files = Catalog(path / "catalog.db"), SegmentFiles(path)
    clock = RetentionClock(BootTimeClock(), None)
    newest = first_segment(time.time_ns(), keys, segment_ns)
    segment_set = SegmentSet(SegmentSetVersion((), ()))
    finaliser = ServiceGraphFinaliser(catalog, segment_set)
    for number in range(1, segments + 1):
        part = shifted_copy(newest, (segments - number) * segment_ns, number)
        contents = to_parquet(part.table)
        segment = part.on_disk(number, clock.now().store_ns, contents)
        files.write(segment, contents)
        catalog.replace(clock.now(), segment, sums=EncodedRollups.of_spans(part.table))
        stored = (*segment_set.current.segments, segment)
        segment_set.current = SegmentSetVersion(stored, ())
        if number % MAINTENANCE_SEGMENTS == 0 or number == segments:
            finaliser.finalise(clock.now().store_ns)
        print(f"\r{number} of {segments} segments", end="", flush=True)
    print()
    catalog.close()


def queries(
    store: DurableStore, segments: int, keys: int, last_ns: int
) -> Iterator[tuple[str, Query]]:
    """Yield labelled queries; each takes the round number."""
    reader = store.reader
    step = max(1, segments // ROUNDS)

    def segment_of(n: int) -> int:
        # Wraps around in a store with fewer segments than rounds.
        return n * step % segments + 1

    def tag(key: str, text: str) -> TraceQuery:
        return TraceQuery(tags=(TagCondition.from_text(key, text),), limit=20)

    async def by_id(n: int) -> object:
        order_id = f"{n + 7:08x}-{segment_of(n)}"
        traces = await reader.find_traces(tag("order.id", order_id))
        started = now()
        await reader.trace(traces[0].trace_id)
        return now() - started

    def newest(n: int) -> Awaitable[object]:
        position = n % TRACE_SPANS
        query = TraceQuery(
            service=SERVICES[position % 5],
            operation=f"operation {position * 7 % 19}",
            limit=20,
        )
        return reader.find_traces(query)

    yield "trace by id", by_id
    yield "newest 20 by service and operation", newest
    yield (
        "rare tag, all time",
        lambda n: reader.find_traces(
            tag("session.id", f"s-{n + 99:08x}-{segment_of(n)}")
        ),
    )
    yield (
        "absent tag",
        lambda n: reader.find_traces(tag("order.id", f"no {n}")),
    )
    yield (
        "newest 20 errors by status code",
        lambda _: reader.find_traces(tag("http.response.status_code", "500")),
    )

    def quantiles(n: int, step_minutes: int | None) -> Awaitable[object]:
        async def run_query() -> object:
            query = MetricsQuery(service=SERVICES[n % 5], step_minutes=step_minutes)
            return [
                row.durations.quantiles_ns((0.5, 0.95, 0.99))
                for row in await reader.operation_metrics(query)
            ]

        return run_query()

    yield "percentiles by operation, all time", lambda n: quantiles(n, None)
    yield "percentiles by operation and hour", lambda n: quantiles(n, 60)

    def search(query: str) -> Awaitable[object]:
        start_ns = last_ns - HOUR_NS
        traceql = parse(query).root
        return reader.find_traces(
            TraceQuery(traceql=traceql, start_min_ns=start_ns, limit=20)
        )

    def series(query: str, steps: int) -> Awaitable[object]:
        return reader.series(
            SeriesQuery(
                metrics=parse(query).root,
                start_ns=last_ns - HOUR_NS,
                end_ns=last_ns,
                step_ns=HOUR_NS // steps,
            )
        )

    descendant_query = (
        "{ resource.service.name = `web` } >> { span.http.response.status_code = %d }"
    )
    yield "structural search, last hour", lambda _: search(descendant_query % 500)
    yield (
        "structural search, no span matches",
        lambda n: search(descendant_query % (700 + n)),
    )
    yield (
        "structural search, no trace matches",
        lambda _: search("{ duration > 1ms } !~ { duration > 1ms } | count() > 99"),
    )
    by = "{ } | rate() by (span.%s)"
    span_keys = ["http.request.method", "http.response.status_code", "url.path"]
    yield (
        "rate by an attribute, last hour",
        lambda n: series(by % span_keys[n % len(span_keys)], 60),
    )
    yield (
        "percentiles by service, last hour",
        lambda _: series(
            "{ } | quantile_over_time(duration, .5, .95) by (resource.service.name)", 60
        ),
    )
    yield (
        "comparison, last hour",
        lambda _: series("{ } | compare({ span.http.response.status_code = 500 })", 1),
    )
    if keys:
        yield "rare key", lambda n: reader.find_traces(tag(f"rare.{n + 50}", f"v{n}"))
        yield (
            "rare key, no value",
            lambda n: reader.find_traces(tag("rare.250", f"{n}")),
        )


async def measure(path: Path, segments: int, keys: int) -> None:
    """Open the store, run the queries and print their latencies."""
    started = time.perf_counter()
    store = DurableStore.open(path)
    [newest] = await store.reader.find_traces(TraceQuery(limit=1))
    print(f"time to first result: {time.perf_counter() - started:.2f} s")
    last_ns = newest.spans[-1].span.start_ns + 1
    counters = store.counters
    size = counters.segment_bytes / counters.spans
    print(f"{counters.spans:,} spans, {size:.1f} bytes each on disk")
    print(f"{'':36} {'median ms':>9} {'slowest':>8} {'CPU ms':>8}")
    for name, run_query in queries(store, segments, keys, last_ns):
        samples = []
        for number in range(ROUNDS):
            started = now()
            result = await run_query(number)
            elapsed = now() - started
            samples.append(result if isinstance(result, np.ndarray) else elapsed)
            if sum(wall_ms for wall_ms, _ in samples) > MAX_QUERY_MS:
                break
        (wall_ms, cpu_ms), slowest_ms = (
            np.median(samples, axis=0),
            np.max(samples, axis=0),
        )
        print(f"{name:36} {wall_ms:9.1f} {slowest_ms[0]:8.1f} {cpu_ms:8.1f}")
    memory_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
    print(f"peak memory: {memory_mb:.0f} MB")
    await store.aclose()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("millions", type=float, nargs="?", default=1)
    parser.add_argument("--keys", type=int, default=0)
    parser.add_argument("--days", type=float)
    parser.add_argument("--keep", type=Path, metavar="DIR")
    options = parser.parse_args()
    segments = max(1, round(options.millions * 10**6 / SEGMENT_SPANS))
    hours = options.days * 24 if options.days else options.millions
    segment_ns = round(hours * HOUR_NS / segments)
    with tempfile.TemporaryDirectory() as scratch:
        path = options.keep or Path(scratch)
        if not (path / "catalog.db").exists():
            fill(path, segments, options.keys, segment_ns)
        asyncio.run(measure(path, segments, options.keys))


if __name__ == "__main__":
    main()
