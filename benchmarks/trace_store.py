"""How fast a full trace store answers: `python benchmarks/trace_store.py 10`.

Fills a store with that many million spans of 8 attributes (two of them unique to each
trace), an hour of time each million, and asks it what its users ask. Times are of the
whole answer, spans as objects included: the median of `ROUNDS`, each with other values,
and the slowest; CPU is the process's, and tells more on a busy machine. With `--keep DIR`
the store is left there, and used again if it is there. With `--keys 300` each span has two
more attributes, and there are that many different keys of them. With `--days 7` the spans are
of that many days instead.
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
from zerostate.stack.store.segments.format.table import Part
from zerostate.stack.store.segments.rollups.rollup_codec import KeptSums
from zerostate.stack.store.segments.write.catalog import Catalog
from zerostate.stack.store.segments.write.memtable import Recent
from zerostate.stack.store.segments.write.retention_clock import MachineClock, StoreTime
from zerostate.stack.traceql import parse

SEGMENT_SPANS = 65_536
TRACE_SPANS = 11
HOUR_NS = 3_600_000_000_000
SERVICES = ("web", "shop", "stock", "bank", "mail")
ROUNDS = 15

Question = Callable[[int], Awaitable[object]]


def now() -> np.ndarray:
    """Return wall clock and CPU time in ms."""
    return np.array([time.perf_counter(), time.process_time()]) * 1e3


def first_segment(last_ns: int, keys: int, segment_ns: int) -> Segment:
    """Return a segment's worth of spans, as the store decodes them."""
    recent = Recent()
    random = np.random.default_rng(1)
    step_ns = segment_ns // SEGMENT_SPANS
    bodies = []
    for first in range(0, SEGMENT_SPANS, 512):
        spans: dict[str, list[Span]] = {}
        for number in range(first, first + 512):
            trace = number // TRACE_SPANS
            place = number % TRACE_SPANS
            start_ns = last_ns - (SEGMENT_SPANS - number) * step_ns
            length_ns = int(random.lognormal(16, 1))
            spans.setdefault(SERVICES[place % 5], []).append(
                Span(
                    trace_id=((trace + 1) * 0x9E3779B97F4A7C15 % 2**128).to_bytes(
                        16, "little"
                    ),
                    span_id=(number + 1).to_bytes(8, "big"),
                    parent_span_id=number.to_bytes(8, "big") if place else b"",
                    name=f"operation {place * 7 % 19}",
                    kind=1 + place % 5,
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
                        ("url.path", f"/api/v1/{place}"),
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
                    (ScopeSpans(Scope("bench", "1"), tuple(of_service)),),
                )
                for service, of_service in spans.items()
            )
        )
    recent.decode(bodies)
    recent.publish(bodies, range(1, 2))
    return recent.whole()


def moved(segment: Segment, earlier_ns: int, number: int) -> Segment:
    """Return the same spans some time earlier, with ids of their own."""
    table, labels = segment.table, segment.labels

    def replaced(name: str, values: pa.Array) -> None:
        nonlocal table
        at = table.column_names.index(name)
        table = table.set_column(at, table.schema.field(name), values)

    ids = np.frombuffer(table["trace_id"].combine_chunks().buffers()[1], np.uint32)
    ids = ids.reshape(-1, 4).copy()
    # The last bytes stay distinct, as those of random ids are.
    ids[:, 3] ^= np.uint32(number * 2_654_435_761 % 2**32)
    ids[:, 1] ^= np.uint32(number)
    buffers = [None, pa.py_buffer(ids.tobytes())]
    replaced("trace_id", pa.Array.from_buffers(pa.binary(16), len(ids), buffers))
    starts = table["start_ns"].to_numpy() - np.uint64(earlier_ns)
    replaced("start_ns", pa.array(starts))
    for name in ("order.id:s", "session.id:s"):
        column = table[name].combine_chunks()
        texts = [f"{text}-{number}" for text in column.dictionary.to_pylist()]
        replaced(name, pa.DictionaryArray.from_arrays(column.indices, texts))
    keys = (labels.rest_keys, labels.event_keys, labels.link_keys)
    return Segment.of(Part(table, *(one.values for one in keys)))


def fill(path: Path, segments: int, keys: int, segment_ns: int) -> None:
    """Write a store of that many full segments, the newest last."""
    path.mkdir(parents=True, exist_ok=True)
    catalog, files = Catalog(path / "catalog.db"), SegmentFiles(path)
    clock = StoreTime(MachineClock(), None)
    newest = first_segment(time.time_ns(), keys, segment_ns)
    for number in range(1, segments + 1):
        part = moved(newest, (segments - number) * segment_ns, number)
        contents = to_parquet(part.table)
        segment = part.on_disk(number, clock.now().store_ns, contents)
        files.write(segment, contents)
        catalog.replace(clock.now(), segment, sums=KeptSums.of_spans(part.table))
        print(f"\r{number} of {segments} segments", end="", flush=True)
    print()
    catalog.close()


def questions(
    store: DurableStore, segments: int, keys: int, last_ns: int
) -> Iterator[tuple[str, Question]]:
    """Yield what is asked; each question takes the number of its round."""
    reader = store.reader
    step = max(1, segments // ROUNDS)

    def tag(key: str, text: str) -> TraceQuery:
        return TraceQuery(tags=(TagCondition.from_text(key, text),), limit=20)

    async def by_id(n: int) -> object:
        found = await reader.find_traces(tag("order.id", f"{n + 7:08x}-{n * step + 1}"))
        began = now()
        await reader.trace(found[0].trace_id)
        return now() - began

    def newest(n: int) -> Awaitable[object]:
        place = n % TRACE_SPANS
        query = TraceQuery(
            service=SERVICES[place % 5],
            operation=f"operation {place * 7 % 19}",
            limit=20,
        )
        return reader.find_traces(query)

    yield "trace by id", by_id
    yield "newest 20 by service and operation", newest
    yield (
        "rare tag, all time",
        lambda n: reader.find_traces(
            tag("session.id", f"s-{n + 99:08x}-{n * step + 1}")
        ),
    )
    yield (
        "tag that nobody has",
        lambda n: reader.find_traces(tag("order.id", f"no {n}")),
    )
    yield (
        "newest 20 errors by status code",
        lambda _: reader.find_traces(tag("http.response.status_code", "500")),
    )

    def quantiles(n: int, step_minutes: int | None) -> Awaitable[object]:
        async def ask() -> object:
            query = MetricsQuery(service=SERVICES[n % 5], step_minutes=step_minutes)
            return [
                one.durations.quantiles_ns((0.5, 0.95, 0.99))
                for one in await reader.operation_metrics(query)
            ]

        return ask()

    yield "percentiles by operation, all time", lambda n: quantiles(n, None)
    yield "the same for each hour", lambda n: quantiles(n, 60)

    def found(query: str) -> Awaitable[object]:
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

    below = (
        "{ resource.service.name = `web` } >> { span.http.response.status_code = %d }"
    )
    yield "structural search, last hour", lambda _: found(below % 500)
    yield "the same, nothing fits", lambda n: found(below % (700 + n))
    yield (
        "the same, nothing is related",
        lambda _: found("{ duration > 1ms } !~ { duration > 1ms } | count() > 99"),
    )
    by = "{ } | rate() by (span.%s)"
    keys_of_spans = ["http.request.method", "http.response.status_code", "url.path"]
    yield (
        "rate by an attribute, last hour",
        lambda n: series(by % keys_of_spans[n % len(keys_of_spans)], 60),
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
    """Open the store, ask, and print a table."""
    began = time.perf_counter()
    store = DurableStore.open(path)
    [newest] = await store.reader.find_traces(TraceQuery(limit=1))
    print(f"start to first answer: {time.perf_counter() - began:.2f} s")
    last_ns = newest.spans[-1].span.start_ns + 1
    counters = store.counters
    size = counters.segment_bytes / counters.spans
    print(f"{counters.spans:,} spans, {size:.1f} bytes each on disk")
    print(f"{'':36} {'median ms':>9} {'slowest':>8} {'CPU ms':>8}")
    for name, ask in questions(store, segments, keys, last_ns):
        taken = []
        for number in range(ROUNDS):
            began = now()
            answer = await ask(number)
            took = now() - began
            taken.append(answer if isinstance(answer, np.ndarray) else took)
        (wall_ms, cpu_ms), slowest_ms = np.median(taken, axis=0), np.max(taken, axis=0)
        print(f"{name:36} {wall_ms:9.1f} {slowest_ms[0]:8.1f} {cpu_ms:8.1f}")
    memory_mb = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
    print(f"memory: {memory_mb:.0f} MB at most")
    await store.aclose()


def main() -> None:
    """Fill a store and measure it."""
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
